//! Generates `docs/reference/conditions.md` from the table of condition codes.

use std::path::Path;

use etcd_conditions::Code;

#[test]
fn the_reference_is_current() {
    let mut page = "# Conditions\n\n\
        <!-- Generated from crates/conditions/src/code.rs: run `UPDATE_EXPECT=1 make test`. -->\n\n\
        `status --json` and `doctor --json` list all that hold in `conditions`, the most urgent first.\n\
        [Monitoring](../operations/monitoring.md#severities-and-verdicts) explains severities and verdicts, and\n\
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
    let file =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/conditions.md");
    expect_test::expect_file![file].assert_eq(&page);
}
