//! Finds the snapshot that a leader is sending, so that it can be flushed while it arrives.
//!
//! etcd syncs that file only once it is complete (`SaveDBFrom` in etcd's `snap/db.go`), so the disk
//! would begin its work when the network has finished. An early flush changes nothing for etcd,
//! which still learns of a write error from its own sync.

use std::fs;
use std::path::{Path, PathBuf};

const SNAPSHOT_DIRECTORY: &str = "member/snap";
/// etcd gives the file another name when it is complete.
const UNFINISHED_PREFIX: &str = "tmp";

/// Returns the newest unfinished snapshot in the data directory `data`. A crash during an earlier
/// transfer can have left another one.
pub(crate) fn find(data: &Path) -> Option<PathBuf> {
    let entries = fs::read_dir(data.join(SNAPSHOT_DIRECTORY)).ok()?.flatten();
    entries
        .filter(|entry| {
            entry
                .file_name()
                .to_string_lossy()
                .starts_with(UNFINISHED_PREFIX)
        })
        .max_by_key(|entry| entry.metadata().and_then(|file| file.modified()).ok())
        .map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn only_the_newest_unfinished_snapshot_is_found() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(find(data.path()), None);
        let directory = data.path().join(SNAPSHOT_DIRECTORY);
        fs::create_dir_all(&directory).unwrap();
        let create = |name| fs::File::create(directory.join(name)).unwrap();
        for name in ["db", "db.tmp.1", "0000000000002711.snap.db"] {
            create(name);
        }
        assert_eq!(find(data.path()), None);
        create("tmp9").set_modified(SystemTime::UNIX_EPOCH).unwrap();
        create("tmp2");
        assert_eq!(find(data.path()), Some(directory.join("tmp2")));
    }
}
