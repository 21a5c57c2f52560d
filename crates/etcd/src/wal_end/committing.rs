//! Marks the last entries of a log as committed.
//!
//! A member learns from the leader's next message that an entry is committed. If the leader is lost
//! before that, a client may have an answer for an entry that this log has only as uncommitted. An
//! etcd that begins anew as the only member deletes such entries.

use std::fs::File;
use std::io;

use std::path::Path;

use crc_fast::Digest;
use etcd_keys::positioned::FileExt;

use super::{HardState, log_end, read_records};
use crate::EtcdError;
use crate::data_dir::wal_files;
use crate::wal::records::{RECORD_STATE, Records};

/// Marks all entries of a log as committed. Returns how many were not. Nothing changes in a damaged
/// log.
///
/// No etcd may run in the data directory, and the cluster must never come back: it may have decided
/// otherwise.
///
/// # Errors
///
/// [`EtcdError::DataDirUnreadable`] if a file cannot be read or written.
pub fn commit_all(data_dir: &Path) -> Result<u64, EtcdError> {
    let end = log_end(data_dir)?;
    let uncommitted = end.index.saturating_sub(end.commit);
    let files = wal_files(data_dir)?;
    let Some(newest) = files.last().filter(|_| end.damage.is_none()) else {
        return Ok(0);
    };
    if uncommitted > 0 {
        commit(&newest.path, end.index).map_err(EtcdError::unreadable(&newest.path))?;
    }
    Ok(uncommitted)
}

/// Adds a state to the newest file.
fn commit(path: &Path, index: u64) -> io::Result<()> {
    let mut records = Records::open(path, true)?;
    // Every file begins with the state from the file before.
    let state = read_records(&mut records)?.state;
    let state = state.ok_or_else(|| io::Error::other("the WAL has no hard state"))?;
    let HardState { term, vote, .. } = state;
    let record = frame(
        RECORD_STATE,
        &numbers(&[term, vote, index]),
        &mut records.crc,
    );
    let file = File::options().write(true).open(path)?;
    let length = file.metadata()?.len();
    // What follows is part of a record that was never complete.
    file.set_len(records.offset)?;
    file.set_len(length)?;
    file.write_all_at(&record, records.offset)?;
    file.sync_all()
}

/// A record as it is in a file.
pub(super) fn frame(kind: u64, data: &[u8], crc: &mut Digest) -> Vec<u8> {
    crc.update(data);
    let mut record = numbers(&[kind, crc.finalize()]);
    if !data.is_empty() {
        record.push(0x1a);
        put_varint(&mut record, data.len() as u64);
        record.extend(data);
    }
    let padding = (8 - record.len() % 8) % 8;
    let mut length = record.len() as u64;
    if padding > 0 {
        length |= (0x80 | padding as u64) << 56;
    }
    let mut frame = length.to_le_bytes().to_vec();
    frame.extend(record);
    frame.extend(vec![0; padding]);
    frame
}

/// A message with numbers in fields 1, 2, 3...
pub(super) fn numbers(values: &[u64]) -> Vec<u8> {
    let mut message = Vec::new();
    for (field, value) in (1_u8..).zip(values) {
        message.push(field << 3);
        put_varint(&mut message, *value);
    }
    message
}

pub(crate) fn put_varint(bytes: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
}
