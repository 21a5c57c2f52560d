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
        let (file, directory) = (format!("/{procedure}.rs"), format!("/{procedure}/"));
        let mut files = all.clone();
        files.retain(|(name, _)| name.ends_with(&file) || name.contains(&directory));
        assert!(!files.is_empty(), "{procedure}");
        for (name, text) in files {
            for way in [".duty=Duty", ".duty.serve(", ".duty.choose"] {
                assert!(!text.contains(way), "{name} has {way}");
            }
        }
    }
}
