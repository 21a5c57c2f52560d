//! Checks that every sample file of release 1.7.0 is read by a test.

use std::fs;
use std::path::{Path, PathBuf};

use redb::{Database, ReadableDatabase, ReadableTable};
use serde_json::Value;

use crate::release_1_7_0::{self as release, RECORDS_TABLE, State};

/// The length of the checksum line that precedes each value in the state file.
const CHECKSUM_BYTES: usize = 65;

pub(super) fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(files_below(&path));
        } else {
            files.push(path);
        }
    }
    files
}

#[test]
fn each_entry_of_the_state_file_is_a_sample() {
    let state = State::new();
    let database = Database::open(state.file()).unwrap();
    let table = database
        .begin_read()
        .unwrap()
        .open_table(RECORDS_TABLE)
        .unwrap();
    let mut count = 0;
    for entry in table.iter().unwrap() {
        let (key, value) = entry.unwrap();
        let name = format!("entries/{}.json", key.value());
        let sample: Value = serde_json::from_slice(&release::read(&name)).unwrap();
        let stored: Value =
            serde_json::from_slice(&value.value()[CHECKSUM_BYTES..]).unwrap();
        assert_eq!(sample, stored, "{name}");
        count += 1;
    }
    assert_eq!(count, 13);
}

#[test]
fn a_test_names_each_sample() {
    let scheduler = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut tests =
        fs::read_to_string(scheduler.join("tests/fixtures/release_1_7_0.rs")).unwrap();
    for sources in ["src", "../executor/src", "../crates/backup-service/src"] {
        for file in files_below(&scheduler.join(sources)) {
            if file.to_string_lossy().contains("sample_tests") {
                tests.push_str(&fs::read_to_string(file).unwrap());
            }
        }
    }

    let root = release::path("");
    let mut unread = Vec::new();
    for file in files_below(&root) {
        let name = file.strip_prefix(&root).unwrap().to_str().unwrap();
        // The backup store is read through its listings, and `backup_store.rs` counts its files.
        let is_exempt = name == "README.md" || name.starts_with("backups/");
        if !is_exempt && !tests.contains(&format!("(\"{name}\"")) {
            unread.push(name.to_owned());
        }
    }
    assert!(unread.is_empty(), "no test reads {unread:?}");
}
