//! The stable codes of waiting reasons and of `doctor`, as views of the table of conditions.

use WaitingKind::{Exceptional, Pending, Queued, Working};
use etcd_conditions::{Category, Code, Progress};

use crate::doctor::Severity;

/// What a waiting reason means during planned work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitingKind {
    /// An expected phase, with its name.
    Working(&'static str),
    /// An expected pause between phases.
    Pending,
    /// Another pod or plan has the reason.
    Queued,
    /// No part of routine work.
    Exceptional,
}

impl WaitingKind {
    /// The code of a later release is exceptional.
    #[must_use]
    pub fn of(code: &str) -> Self {
        WaitingKind::of_code(Code::named(code)).unwrap_or(Exceptional)
    }

    const fn of_code(code: Code) -> Option<Self> {
        match code.category() {
            Category::Waiting(Progress::Working(phase)) => Some(Working(phase)),
            Category::Waiting(Progress::Pending) => Some(Pending),
            Category::Waiting(Progress::Queued) => Some(Queued),
            Category::Waiting(Progress::Exceptional) => Some(Exceptional),
            Category::Health | Category::Notice | Category::Setup => None,
        }
    }
}

/// The rows that `$row` makes of all codes, as a constant.
macro_rules! rows {
    ($row:ident, $type:ty, $empty:expr) => {{
        const FILLED: ([$type; Code::ALL.len()], usize) = {
            let (mut rows, mut count, mut index) = ([$empty; Code::ALL.len()], 0, 0);
            while index < Code::ALL.len() {
                if let Some(row) = $row(Code::ALL[index]) {
                    rows[count] = row;
                    count += 1;
                }
                index += 1;
            }
            (rows, count)
        };
        FILLED.0.split_at(FILLED.1).0
    }};
}

/// Each code with its kind and meaning.
pub const WAITING_CODES: &[(&str, WaitingKind, &str)] =
    rows!(waiting_row, (&str, WaitingKind, &str), ("", Pending, ""));

/// Each code with its severity, if that is fixed, and its meaning.
pub const DOCTOR_CODES: &[(&str, Option<Severity>, &str)] =
    rows!(doctor_row, (&str, Option<Severity>, &str), ("", None, ""));

const fn waiting_row(code: Code) -> Option<(&'static str, WaitingKind, &'static str)> {
    match WaitingKind::of_code(code) {
        Some(kind) => Some((code.name(), kind, code.declaration().meaning)),
        None => None,
    }
}

const fn doctor_row(
    code: Code,
) -> Option<(&'static str, Option<Severity>, &'static str)> {
    let severity = match code.declaration().severity {
        None => None,
        Some(fixed) if Severity::of(fixed).is_some() => Severity::of(fixed),
        Some(_) => return None,
    };
    Some((code.finding_name(), severity, code.declaration().meaning))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_reference_is_current() {
        let mut page = "# Conditions\n\n\
            <!-- Generated from crates/conditions/src/code.rs: run `UPDATE_EXPECT=1 make test`. -->\n\n\
            `status --json` and `doctor --json` list all that hold in `conditions`, the most urgent first.\n\
            [Monitoring](../operations/monitoring.md#conditions) explains severities and verdicts, and\n\
            [Troubleshooting](../recovery/troubleshooting.md#waiting-reasons) says what to do.\n\
            `doctor` shows all but those with the severity `info`, and calls `no_store` `no_state_store`.\n"
            .to_owned();
        for (category, title) in [
            (
                "waiting",
                "Waiting reasons\n\nThese are also in `waiting.code` of the service, a pod or a plan. Past its\n\
                 [deadline](../operations/monitoring.md#deadlines), a wait is `overdue`.",
            ),
            ("health", "Health of the members"),
            ("notice", "Warnings of `status`"),
            ("setup", "Production check"),
        ] {
            let (column, rule) = if category == "waiting" {
                (" Deadline |", "---|")
            } else {
                ("", "")
            };
            page += &format!(
                "\n## {title}\n\n| Code | Severity | Best verdict |{column} Meaning |\n|---|---|---|{rule}---|\n"
            );
            let codes = Code::ALL
                .iter()
                .filter(|code| code.category().name() == category);
            let mut rows: Vec<_> = codes.map(|code| code.declaration()).collect();
            rows.sort_by_key(|row| row.name);
            for row in rows {
                let severity = row.severity.map_or("varies", |severity| severity.name());
                let verdict = format!("{:?}", row.impact).to_lowercase();
                let deadline = row
                    .deadline
                    .map(|deadline| format!(" {deadline} |"))
                    .unwrap_or_default();
                page += &format!(
                    "| `{}` | {severity} | {verdict} |{deadline} {} |\n",
                    row.name, row.meaning
                );
            }
        }
        let file = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../docs/reference/conditions.md");
        expect_test::expect_file![file].assert_eq(&page);
    }

    #[test]
    fn released_codes_stay() {
        let waiting = (
            "stopping",
            Working("stopping"),
            "The member drains and stops",
        );
        assert!(WAITING_CODES.contains(&waiting));
        assert_eq!(WaitingKind::of("of_a_later_release"), Exceptional);
        let severity = |name| {
            DOCTOR_CODES
                .iter()
                .find(|row| row.0 == name)
                .map(|row| row.1)
        };
        assert_eq!(severity("no_state_store"), Some(Some(Severity::Serious)));
        assert_eq!(severity("open_api"), Some(None));
        assert_eq!(severity("stopping"), None);
    }
}
