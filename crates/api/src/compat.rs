//! Released items that others have superseded. They keep their paths and their behaviour, and are deprecated so that
//! the compiler stops our own code from using them.

use etcd_conditions::Code;

use crate::codes::WaitingKind::{self, Pending};
use crate::doctor::Severity;

/// Waiting codes of a service that is not healthy, even if all its pods are.
#[deprecated(note = "use `etcd_conditions::Code::RISKS`")]
pub const RISK_CODES: [&str; 3] = [
    Code::RISKS[0].name(),
    Code::RISKS[1].name(),
    Code::RISKS[2].name(),
];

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
#[deprecated(note = "use `etcd_conditions::Code::ALL`")]
pub const WAITING_CODES: &[(&str, WaitingKind, &str)] =
    rows!(waiting_row, (&str, WaitingKind, &str), ("", Pending, ""));

/// Each code with its severity, if that is fixed, and its meaning.
#[deprecated(note = "use `etcd_conditions::Code::ALL`")]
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
#[expect(deprecated, reason = "released items keep their tests")]
mod tests {
    use super::*;
    use crate::codes::WaitingKind::{Exceptional, Working};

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
