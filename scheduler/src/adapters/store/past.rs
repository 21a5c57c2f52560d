//! What the scheduler tells of the past. It lies beside the state: in a file of its own, or in
//! ZooKeeper in a node of its own. So damage to it costs nothing else.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::PathBuf;

use super::{Backend, Store, Table, sealed};

/// ZooKeeper takes less than 1 MB.
pub(crate) const PAST_LIMIT_BYTES: usize = 512 * 1024;

const PAST_KEY: &str = "past";

impl Store {
    /// What the scheduler before has left.
    ///
    /// # Errors
    ///
    /// When it is damaged or cannot be read.
    pub(crate) fn past(&self) -> io::Result<Option<Vec<u8>>> {
        let sealed = match &self.backend {
            Backend::File(_) => read(self.past_file())?,
            Backend::ZooKeeper(zookeeper) => zookeeper
                .read(Table::Records, PAST_KEY)
                .map_err(io::Error::other)?,
        };
        let unseal = |sealed: Vec<u8>| {
            let past = sealed::unseal(&sealed).map(<[u8]>::to_vec);
            past.ok_or_else(|| io::Error::other("its checksum does not match"))
        };
        sealed.map(unseal).transpose()
    }

    /// Leaves this for the next scheduler.
    ///
    /// # Errors
    ///
    /// When it cannot be written.
    pub(crate) fn put_past(&self, past: &[u8]) -> io::Result<()> {
        let sealed = sealed::seal(past);
        match &self.backend {
            Backend::File(_) => {
                // Nobody waits for the disk. The checksum tells whether all of it got there.
                let unfinished = self.path.with_extension("past.unfinished");
                fs::write(&unfinished, sealed)?;
                fs::rename(unfinished, self.past_file())
            }
            Backend::ZooKeeper(zookeeper) => zookeeper
                .write(Table::Records, PAST_KEY, &sealed, |_| Ok(()))
                .map_err(io::Error::other),
        }
    }

    /// Beside the file of the store.
    pub(super) fn past_file(&self) -> PathBuf {
        self.path.with_extension(PAST_KEY)
    }
}

fn read(file: PathBuf) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(file) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut sealed = Vec::new();
    // The checksum of a longer one does not match then.
    let longest = 2 * PAST_LIMIT_BYTES as u64;
    file.take(longest).read_to_end(&mut sealed)?;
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
        assert_eq!(store.past().unwrap(), None);
        for past in [&b"once"[..], b"", &[7; PAST_LIMIT_BYTES]] {
            store.put_past(past).unwrap();
            assert_eq!(store.past().unwrap().as_deref(), Some(past));
        }
        drop(store);
        let file = directory.path().join("scheduler.past");
        let whole = fs::read(&file).unwrap();
        for damaged in [&whole[..whole.len() / 2], b"", &[0; 3 * PAST_LIMIT_BYTES]] {
            fs::write(&file, damaged).unwrap();
            let why = open().past().unwrap_err().to_string();
            assert_eq!(why, "its checksum does not match");
        }
        // Whatever is in its place, the store itself opens.
        fs::remove_file(&file).unwrap();
        fs::create_dir(&file).unwrap();
        let store = open();
        assert!(store.past().is_err());
        assert!(store.put_past(b"x").is_err());
        fs::remove_dir(&file).unwrap();
        store.put_past(b"x").unwrap();
        store.delete().unwrap();
        assert!(!file.exists());
    }
}
