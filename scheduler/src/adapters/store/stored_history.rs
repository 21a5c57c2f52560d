//! Persists the scheduler's recent events and history samples. They are stored apart from the
//! state, in a separate file or ZooKeeper node, so that damage to them affects nothing else.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::PathBuf;

use super::{Backend, Store, Table, sealed};

/// The size limit of the stored events and samples. A ZooKeeper node must be smaller than 1 MB.
pub(crate) const HISTORY_LIMIT_BYTES: usize = 512 * 1024;

const HISTORY_KEY: &str = "past";

impl Store {
    /// Returns the encoded events and samples that the previous scheduler has stored.
    ///
    /// # Errors
    ///
    /// Fails if they are damaged or cannot be read.
    pub(crate) fn stored_history(&self) -> io::Result<Option<Vec<u8>>> {
        let sealed = match &self.backend {
            Backend::File(_) => read(self.history_file())?,
            Backend::ZooKeeper(zookeeper) => zookeeper
                .read(Table::Records, HISTORY_KEY)
                .map_err(io::Error::other)?,
        };
        let unseal = |sealed: Vec<u8>| {
            let history = sealed::unseal(&sealed).map(<[u8]>::to_vec);
            history.ok_or_else(|| io::Error::other("its checksum does not match"))
        };
        sealed.map(unseal).transpose()
    }

    /// Stores the encoded events and samples for the next scheduler.
    ///
    /// # Errors
    ///
    /// Fails if they cannot be written.
    pub(crate) fn put_history(&self, history: &[u8]) -> io::Result<()> {
        let sealed = sealed::seal(history);
        match &self.backend {
            Backend::File(_) => {
                // The file is not synced to disk. The checksum detects an incomplete write.
                let unfinished = self.path.with_extension("past.unfinished");
                fs::write(&unfinished, sealed)?;
                fs::rename(unfinished, self.history_file())
            }
            Backend::ZooKeeper(zookeeper) => zookeeper
                .write(Table::Records, HISTORY_KEY, &sealed, |_| Ok(()))
                .map_err(io::Error::other),
        }
    }

    /// Returns the path of the file with the events and samples, next to the file of the state
    /// store.
    pub(super) fn history_file(&self) -> PathBuf {
        self.path.with_extension(HISTORY_KEY)
    }
}

fn read(file: PathBuf) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(file) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut sealed = Vec::new();
    // A longer file is truncated here, and then fails the checksum test.
    let max_bytes = 2 * HISTORY_LIMIT_BYTES as u64;
    file.take(max_bytes).read_to_end(&mut sealed)?;
    Ok(Some(sealed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_there_or_damaged_and_goes_with_the_store() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Store::open(directory.path()).unwrap();
        let store = open();
        assert_eq!(store.stored_history().unwrap(), None);
        for history in [&b"once"[..], b"", &[7; HISTORY_LIMIT_BYTES]] {
            store.put_history(history).unwrap();
            assert_eq!(store.stored_history().unwrap().as_deref(), Some(history));
        }
        drop(store);
        let file = directory.path().join("scheduler.past");
        let whole = fs::read(&file).unwrap();
        for damaged in [
            &whole[..whole.len() / 2],
            b"",
            &[0; 3 * HISTORY_LIMIT_BYTES],
        ] {
            fs::write(&file, damaged).unwrap();
            let why = open().stored_history().unwrap_err().to_string();
            assert_eq!(why, "its checksum does not match");
        }
        // The store still opens if there is a directory in place of the file.
        fs::remove_file(&file).unwrap();
        fs::create_dir(&file).unwrap();
        let store = open();
        assert!(store.stored_history().is_err());
        assert!(store.put_history(b"x").is_err());
        fs::remove_dir(&file).unwrap();
        store.put_history(b"x").unwrap();
        store.delete().unwrap();
        assert!(!file.exists());
    }
}
