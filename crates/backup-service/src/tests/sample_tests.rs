//! Tests that the files which earlier releases wrote to the state directory can still be read.

use std::path::{Path, PathBuf};

use crate::state::stores::Stores;

const FIRST_STORE: &str = "file:///srv/etcd-mesos/backups";
const NEXT_STORE: &str = "file:///srv/etcd-mesos/next-backups";

/// Reads a temporary copy of the sample file `name`, the list of known stores as `release` wrote
/// it.
fn read_stores(name: &str, release: &str) -> Stores {
    let samples: PathBuf = [
        env!("CARGO_MANIFEST_DIR"),
        "../../scheduler/tests/samples",
        release,
    ]
    .iter()
    .collect();
    let directory = tempfile::tempdir().unwrap();
    let copy = directory.path().join(Path::new(name).file_name().unwrap());
    std::fs::copy(samples.join(name), copy).unwrap();
    Stores::read(directory.path())
}

#[test]
fn both_stores_are_remembered() {
    let stores = read_stores("state/backup-stores.json", "1.7.0");
    assert!(stores.has(NEXT_STORE));
    assert_eq!(stores.earlier(NEXT_STORE), [FIRST_STORE]);
}

#[test]
fn the_known_stores_of_2_0_0_open() {
    assert!(read_stores("state/backup-stores.json", "2.0.0").has(FIRST_STORE));
}
