//! Finds out what is in a member's data directory, without changing it.
//!
//! A data directory belongs to exactly one member of one cluster. In some states etcd
//! starts with a known member id on an empty or foreign directory, and so forgets
//! confirmed writes. So the content must be known before etcd is started.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::EtcdError;
use crate::wal::{WalDamage, WalFileName, WalIdentity, identity_of_file};

/// The content of a data directory. Only [`DataDir::Wal`] may be started as a known
/// member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataDir {
    /// The directory does not exist.
    Absent,
    /// It has no files of etcd. (It may have others, such as the guard file.)
    Empty,
    /// etcd has created files here, but there is no log. Either the first start was
    /// interrupted, or the log was lost. Only a record elsewhere can tell which.
    NoWal,
    /// There is a log, and it names its owner.
    Wal(WalIdentity),
    /// There is a log, but it cannot be read, or its files contradict each other. etcd
    /// may or may not start on it. It does not prove an owner.
    Damaged(WalDamage),
}

/// Inspects the data directory at `path` (the one that contains `member/`).
///
/// Reads only the first records of each log file, a few kilobytes. So an executor can do
/// this at every start.
///
/// # Errors
///
/// [`EtcdError::DataDirUnreadable`] if the directory cannot be read. Its content is
/// unknown then, so do not treat it as empty.
pub fn inspect(path: &Path) -> Result<DataDir, EtcdError> {
    if list(path)?.is_none() {
        return Ok(DataDir::Absent);
    }
    let files = list(&path.join("member"))?;
    if files.unwrap_or_default().is_empty() {
        return Ok(DataDir::Empty);
    }
    let wal_files = wal_files(path)?;
    let Some((first, others)) = wal_files.split_first() else {
        return Ok(DataDir::NoWal);
    };
    if let Some(damage) = gap_in(&wal_files) {
        return Ok(DataDir::Damaged(damage));
    }
    let identity = match identity_of_file(&first.path)? {
        Ok(identity) => identity,
        Err(damage) => return Ok(DataDir::Damaged(damage)),
    };
    for file in others {
        match identity_of_file(&file.path)? {
            Ok(other) if other == identity => {}
            Ok(_) => {
                return Ok(DataDir::Damaged(file.damage("belongs to another member")));
            }
            Err(damage) => return Ok(DataDir::Damaged(damage)),
        }
    }
    Ok(DataDir::Wal(identity))
}

pub(crate) struct WalFile {
    pub(crate) name: WalFileName,
    pub(crate) path: PathBuf,
}

impl WalFile {
    fn damage(&self, problem: &str) -> WalDamage {
        WalDamage {
            file: self.path.clone(),
            problem: problem.to_owned(),
        }
    }
}

/// The log files of a data directory, in order. etcd's temporary files with other
/// names (`0.tmp`, `*.broken`) are ignored, as etcd does.
pub(crate) fn wal_files(data_dir: &Path) -> Result<Vec<WalFile>, EtcdError> {
    let wal_dir = data_dir.join("member").join("wal");
    let mut files: Vec<WalFile> = list(&wal_dir)?
        .unwrap_or_default()
        .into_iter()
        .filter_map(|name| {
            let parsed = WalFileName::parse(&name)?;
            Some(WalFile {
                name: parsed,
                path: wal_dir.join(name),
            })
        })
        .collect();
    files.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(files)
}

/// Finds a missing log file. etcd removes old files from the front and adds new ones at
/// the end, so the numbers have no gaps.
fn gap_in(files: &[WalFile]) -> Option<WalDamage> {
    files.windows(2).find_map(|pair| match pair {
        [before, after] if before.name.sequence + 1 != after.name.sequence => {
            Some(after.damage("does not follow the previous WAL file"))
        }
        _ => None,
    })
}

/// The names in a directory. `None` if it does not exist. Names that are not UTF-8 are
/// not etcd's, but a directory with them must not look empty.
pub(crate) fn list(path: &Path) -> Result<Option<Vec<String>>, EtcdError> {
    let unreadable = EtcdError::unreadable(path);
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unreadable(error)),
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry.map_err(&unreadable)?;
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    Ok(Some(names))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::tests::{REAL_IDENTITY, head_of, real_head};

    const FIRST: &str = "member/wal/0000000000000000-0000000000000000.wal";
    const SECOND: &str = "member/wal/0000000000000001-0000000000001000.wal";
    const THIRD: &str = "member/wal/0000000000000002-0000000000002000.wal";

    /// Creates the files and inspects them. A name that ends in `/` is a directory.
    fn look(files: &[(&str, &[u8])]) -> DataDir {
        let directory = tempfile::tempdir().unwrap();
        for (name, contents) in files {
            let path = directory.path().join(name);
            if name.ends_with('/') {
                fs::create_dir_all(path).unwrap();
                continue;
            }
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, contents).unwrap();
        }
        inspect(directory.path()).unwrap()
    }

    const OWNED: DataDir = DataDir::Wal(REAL_IDENTITY);

    #[test]
    fn directories_without_a_log() {
        let absent = inspect(Path::new("/nonexistent/data")).unwrap();
        assert_eq!(absent, DataDir::Absent);
        assert_eq!(look(&[]), DataDir::Empty);
        assert_eq!(
            look(&[("guard.json", b"{}"), ("lost+found/", b"")]),
            DataDir::Empty
        );
        assert_eq!(look(&[("member/", b"")]), DataDir::Empty);
        assert_eq!(look(&[("member/snap/", b"")]), DataDir::NoWal);
        assert_eq!(look(&[("member/wal.tmp/0.tmp", b"")]), DataDir::NoWal);
        assert_eq!(look(&[("member/wal/0.tmp", b"")]), DataDir::NoWal);
        assert_eq!(
            look(&[("member/snap/db", b"x"), ("member/wal/", b"")]),
            DataDir::NoWal
        );
    }

    #[test]
    fn logs_of_one_owner() {
        let head = &real_head();
        assert_eq!(look(&[(FIRST, head)]), OWNED);
        assert_eq!(look(&[(FIRST, head), ("member/snap/db", b"x")]), OWNED);
        assert_eq!(look(&[(FIRST, head), (SECOND, head), (THIRD, head)]), OWNED);
        // etcd has deleted the first files and is creating the next one.
        assert_eq!(
            look(&[(SECOND, head), (THIRD, head), ("member/wal/1.tmp", b"")]),
            OWNED
        );
    }

    #[test]
    fn logs_that_prove_nothing() {
        #[track_caller]
        fn check(found: DataDir, expected: &str) {
            let DataDir::Damaged(damage) = found else {
                panic!("{found:?}")
            };
            assert_eq!(damage.problem, expected);
        }
        let head = &real_head();
        check(look(&[(FIRST, b"")]), "ends before its metadata record");
        check(
            look(&[(FIRST, head), (THIRD, head)]),
            "does not follow the previous WAL file",
        );
        check(
            look(&[(FIRST, head), (SECOND, b"")]),
            "ends before its metadata record",
        );
        let foreign = &head_of(WalIdentity {
            member_id: 7,
            ..REAL_IDENTITY
        });
        check(
            look(&[(FIRST, head), (SECOND, foreign)]),
            "belongs to another member",
        );
    }

    #[test]
    fn what_cannot_be_looked_at_is_an_error_not_emptiness() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = inspect(file.path()).unwrap_err();
        assert!(
            matches!(error, EtcdError::DataDirUnreadable { .. }),
            "{error:?}"
        );
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("member"), "not a directory").unwrap();
        assert!(inspect(directory.path()).is_err());
    }
}
