//! What `docs/development/design/member-slots.md` promises of the code. These tests read its text.

use std::fs;
use std::path::Path;

/// Each file below a directory of the planner, with its text without white space.
fn sources(directory: &str) -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut found = Vec::new();
    for entry in fs::read_dir(root.join(directory)).unwrap() {
        let name = format!("{directory}/{}", entry.unwrap().file_name().display());
        match fs::read_to_string(root.join(&name)) {
            Ok(text) => found.push((name, text.split_whitespace().collect())),
            Err(_) => found.extend(sources(&name)),
        }
    }
    found.sort();
    found
}

#[test]
fn a_wish_is_ended_only_by_the_procedure_that_it_is_for() {
    let owners = [
        // `seat.rs` begins an update in place of the last one.
        ("updating", "changes/update.rs model/record/seat.rs"),
        ("kept_back", "changes/update.rs members/recipe.rs"),
        // An operator can drop a restart with `force-complete`.
        (
            "restart_asked",
            "changes/restart.rs commands/plan_commands.rs",
        ),
        // The last two end only pauses that they have made.
        (
            "paused",
            "changes/pause.rs changes/planned_maintenance.rs members/newest_data.rs",
        ),
    ];
    let all = sources("src");
    for (field, owners) in owners {
        let ways =
            ["=None", "=false", "&=", ".take"].map(|it| format!("wish.{field}{it}"));
        let enders = all
            .iter()
            .filter(|(_, text)| ways.iter().any(|it| text.contains(it)));
        let enders: Vec<&str> = enders.map(|(name, _)| &name["src/".len()..]).collect();
        assert_eq!(enders.join(" "), owners, "{field}");
    }
}

#[test]
fn no_procedure_for_wishes_writes_a_duty() {
    let for_wishes = [
        "update",
        "restart",
        "rolling",
        "pause",
        "switch_tls",
        "rotate_ca",
    ];
    let all = sources("src");
    for procedure in for_wishes {
        let file = format!("/{procedure}.rs");
        let (name, text) = all.iter().find(|(name, _)| name.ends_with(&file)).unwrap();
        for way in [".duty=Duty", ".duty.serve(", ".duty.choose"] {
            assert!(!text.contains(way), "{name} has {way}");
        }
    }
}
