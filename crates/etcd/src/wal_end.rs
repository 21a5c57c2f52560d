//! Finds the end of a member's write-ahead log, without etcd and without changing it.
//! This shows how far the member on this disk has come.
//!
//! The format (etcd's `server/wal`; the same in 3.4, 3.5 and 3.6): a record of type 2 is
//! an entry (term in field 2, index in field 3). Type 3 is the hard state (commit in
//! field 3). Type 5 means that a snapshot was taken or received (index in field 1, term
//! in field 2). A later entry replaces earlier ones with the same or a higher index, so
//! the last entry in the files is the end. A new file repeats the hard state, but no
//! entry. After a crash the newest file may end within a record. etcd then ignores the
//! incomplete record, and so does this module.

use std::io::{self, Read};
use std::path::Path;

use crate::EtcdError;
use crate::data_dir::wal_files;
use crate::wal::WalDamage;
use crate::wal::records::{Next, RECORD_ENTRY, RECORD_SNAPSHOT, RECORD_STATE, Records};

pub(crate) mod committing;
pub(crate) mod raft_index;

/// Whether clients of the v2 API have sent requests behind this entry.
pub(crate) fn has_v2_request_after(
    data_dir: &Path,
    index: u64,
) -> Result<bool, EtcdError> {
    let files = wal_files(data_dir)?;
    for (age, file) in files.iter().rev().enumerate() {
        let found = read_file(&file.path, age == 0)?;
        if found.v2_request > Some(index) {
            return Ok(true);
        }
        if file.name.first_index <= index {
            break;
        }
    }
    Ok(false)
}

/// The end of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogEnd {
    /// The term of the last entry, or of the snapshot before the first entry.
    pub term: u64,
    /// The index of that entry or snapshot. 0 for a log without entries.
    pub index: u64,
    /// The last committed index according to the log. The cluster may have committed
    /// more.
    pub commit: u64,
    /// Whether the log has a term and a vote. etcd stores them before it confirms anything to
    /// anybody, and an initial member stores them with its first entries.
    pub has_state: bool,
    /// The damage at which reading stopped. The other fields are about the part before
    /// it.
    pub damage: Option<WalDamage>,
}

/// Reads the end of the log in the data directory at `data_dir`.
///
/// Reads the newest log file, and older ones only if that one has no entry yet. That is
/// some 64 MiB, as etcd itself reads, with a few kilobytes of memory.
///
/// # Errors
///
/// [`EtcdError::DataDirUnreadable`] if a file cannot be read.
pub fn log_end(data_dir: &Path) -> Result<LogEnd, EtcdError> {
    let files = wal_files(data_dir)?;
    let mut end = LogEnd::default();
    let mut commit = None;
    for (age, file) in files.iter().rev().enumerate() {
        let found = read_file(&file.path, age == 0)?;
        commit = commit.or(found.state.map(|state| state.commit));
        let position = found.entry.max(found.snapshot);
        if let Some((index, term)) = position.filter(|(index, _)| *index >= end.index) {
            (end.index, end.term) = (index, term);
        }
        if let Some(problem) = found.damage {
            end.damage = Some(WalDamage {
                file: file.path.clone(),
                problem,
            });
        }
        if found.entry.is_some() || end.damage.is_some() {
            break;
        }
    }
    end.has_state = commit.is_some();
    end.commit = commit.unwrap_or(0);
    Ok(end)
}

/// Index first, so that positions in one log compare correctly.
type Position = (u64, u64);

/// What was found in one file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct FileEnd {
    entry: Option<Position>,
    /// The index of the last request that a client has sent through the v2 API.
    v2_request: Option<u64>,
    snapshot: Option<Position>,
    state: Option<HardState>,
    damage: Option<String>,
}

/// What a member never forgets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HardState {
    term: u64,
    vote: u64,
    commit: u64,
}

fn read_file(path: &Path, is_newest: bool) -> Result<FileEnd, EtcdError> {
    let records = Records::open(path, is_newest);
    let found = records.and_then(|mut records| read_records(&mut records));
    found.map_err(EtcdError::unreadable(path))
}

fn read_records(records: &mut Records<impl Read>) -> io::Result<FileEnd> {
    let mut end = FileEnd::default();
    // A snapshot record is written before the state that commits it. etcd ignores the
    // record if that state is missing.
    let mut unproven_snapshot = None;
    loop {
        let (kind, numbers, is_v2) = match records.next()? {
            Next::Record {
                kind,
                numbers,
                is_v2,
            } => (kind, numbers, is_v2),
            Next::End => return Ok(end),
            Next::Damaged(problem) => {
                end.damage = Some(problem);
                return Ok(end);
            }
        };
        let [_, first, second, third] = numbers;
        match kind {
            RECORD_ENTRY => {
                end.entry = Some((third, second));
                end.v2_request = end.v2_request.max(is_v2.then_some(third));
            }
            RECORD_STATE => {
                let (term, vote, commit) = (first, second, third);
                end.state = Some(HardState { term, vote, commit });
            }
            RECORD_SNAPSHOT => unproven_snapshot = Some((first, second)),
            _ => {}
        }
        if let Some(snapshot) = unproven_snapshot
            && end.state.is_some_and(|state| snapshot.0 <= state.commit)
        {
            end.snapshot = end.snapshot.max(unproven_snapshot.take());
        }
    }
}

#[cfg(test)]
mod tests;
