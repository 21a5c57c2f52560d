//! The planner's rooms: a file uses its own room and those below it. Which room is below
//! which says the table of ARCHITECTURE.md.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::{Path, PathBuf};

/// The rooms from the top.
fn rooms() -> Vec<String> {
    let text = fs::read_to_string("../../ARCHITECTURE.md").unwrap();
    let section = text.split("## The planner's rooms").nth(1).unwrap();
    let section = section.split("\n## ").next().unwrap();
    let rows = section.lines().filter_map(|line| line.strip_prefix("| `"));
    let names = rows.map(|row| row.split(['/', '`']).next().unwrap().to_owned());
    names.collect()
}

fn sources(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, found);
        } else {
            found.push(path);
        }
    }
}

#[test]
fn no_room_uses_one_above_it() {
    let rooms = rooms();
    let height = |name: &str| rooms.iter().position(|room| room == name);
    let mut files = Vec::new();
    sources(Path::new("src"), &mut files);
    assert!(rooms.len() > 5 && files.len() > 40, "{rooms:?} {files:?}");
    for file in files {
        let own = file.strip_prefix("src").unwrap().iter().next().unwrap();
        let own = own.to_str().unwrap().trim_end_matches(".rs");
        let text = fs::read_to_string(&file).unwrap();
        // Files beside the rooms stand above them all: they call the rooms in their order.
        let Some(own) = height(own) else { continue };
        for used in text.split("crate::").skip(1) {
            let used = used.split(|c: char| !c.is_alphanumeric()).next().unwrap();
            let is_below = height(used).is_some_and(|used| used >= own);
            assert!(is_below, "{} uses crate::{used}", file.display());
        }
    }
}
