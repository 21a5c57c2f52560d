//! The format of the continuous backup's segments, which are files of recorded changes. A watch
//! event contains exactly the record that etcd stores, so a database plus the later events yields
//! the database at any later revision.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use prost::Message;

use crate::reading::StoredKey;
use crate::report::KeyChange;
use crate::{ReadFilter, Scratch, text};

/// The current version of the [`Batch`] format.
pub const FORMAT: u32 = 1;

/// All changes of one revision. Times are milliseconds since 1970, on the scheduler's clock.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Change {
    #[prost(int64, tag = 1)]
    pub revision: i64,
    /// The earliest time at which etcd can have acknowledged this change.
    #[prost(uint64, tag = 2)]
    pub after_ms: u64,
    /// When the watch delivered this change.
    #[prost(uint64, tag = 3)]
    pub seen_ms: u64,
    /// Whether the watch was interrupted or lagging, so that the change is only known to have
    /// happened between `after_ms` and `seen_ms`.
    #[prost(bool, tag = 4)]
    pub is_late: bool,
    /// The encoded `KeyValue` of each event, in order. A deletion has version 0.
    #[prost(bytes, repeated, tag = 5)]
    pub records: Vec<Vec<u8>>,
}

/// The numeric fields of etcd's `KeyValue`, for decoding it without copying its key and value.
#[derive(Message)]
struct KeyValueMetadata {
    #[prost(int64, tag = 3)]
    revision: i64,
    #[prost(int64, tag = 4)]
    version: i64,
    #[prost(int64, tag = 6)]
    lease: i64,
}

/// The revision of a watch event's `KeyValue`.
pub fn revision_of(record: &[u8]) -> Option<i64> {
    Some(KeyValueMetadata::decode(record).ok()?.revision)
}

impl Change {
    /// Returns the number of keys that this revision creates, minus the number that it deletes.
    pub fn key_delta(&self) -> i64 {
        let records = self
            .records
            .iter()
            .filter_map(|record| KeyValueMetadata::decode(&record[..]).ok());
        records
            .map(|record| i64::from(record.version == 1) - i64::from(record.version == 0))
            .sum()
    }

    /// Returns the IDs of the leases to which this revision attaches keys.
    pub fn leases(&self) -> impl Iterator<Item = i64> {
        let records = self.records.iter();
        let ids =
            records.filter_map(|it| Some(KeyValueMetadata::decode(&it[..]).ok()?.lease));
        ids.filter(|id| *id != 0)
    }

    /// Returns this revision's puts and deletions of the keys that `filter` selects.
    pub fn key_changes(&self, filter: &ReadFilter) -> impl Iterator<Item = KeyChange> {
        let records = self.records.iter();
        let records = records.filter_map(|it| StoredKey::decode(&it[..]).ok());
        let records = records.filter(|it| filter.includes(&it.key));
        records.map(|it| KeyChange {
            key: text::escape_bytes(&it.key),
            revision: self.revision,
            version: it.version,
            at_ms: self.seen_ms,
            after_ms: self.is_late.then_some(self.after_ms),
            value: (filter.keeps_values && it.version > 0)
                .then(|| text::escape_bytes(&it.value)),
        })
    }
}

/// The changes of consecutive, complete revisions. Concatenated encodings of batches decode as one
/// batch, so a writer can simply append.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Batch {
    /// The format version, see [`FORMAT`].
    #[prost(uint32, tag = 1)]
    pub format: u32,
    /// The changes, in ascending order of revision.
    #[prost(message, repeated, tag = 2)]
    pub changes: Vec<Change>,
    /// The granted TTL in seconds of each lease that the changes use, by lease ID. A lease that had
    /// already expired is missing.
    #[prost(btree_map = "int64, int64", tag = 3)]
    pub leases: BTreeMap<i64, i64>,
    /// The term of the Raft entry at `raft_index`.
    #[prost(uint64, tag = 4)]
    pub raft_term: u64,
    /// The index of a Raft entry that is applied at the batch's last revision. It is a lower bound,
    /// since later entries may be applied too.
    #[prost(uint64, tag = 5)]
    pub raft_index: u64,
}

impl Batch {
    /// Appends the batch's protobuf encoding to `encoded`.
    pub fn append_to(&self, encoded: &mut Vec<u8>) {
        // Encoding fails only if the buffer is full, and a `Vec` grows as needed.
        let _ = self.encode(encoded);
    }

    /// Decodes a batch that must contain exactly the revisions from `first` to `last`.
    ///
    /// # Errors
    ///
    /// If the data cannot be decoded, has an unknown format, or contains other revisions.
    pub fn read(encoded: &[u8], first: i64, last: i64) -> Result<Self, String> {
        let batch = Batch::decode(encoded).map_err(|why| why.to_string())?;
        if batch.format != FORMAT {
            return Err(format!("it has the unknown format {}", batch.format));
        }
        match batch.changes.iter().map(|it| it.revision).eq(first..=last) {
            true => Ok(batch),
            false => Err("it has other revisions than its name says".to_owned()),
        }
    }

    /// Returns the revision that was current at `at_ms`, or `None` if the batch has no change that
    /// was seen after that time.
    ///
    /// # Errors
    ///
    /// If the next change was delivered late, and may have happened before or after `at_ms`. The
    /// error is that change's time range.
    pub fn revision_at(&self, at_ms: u64) -> Result<Option<i64>, (u64, u64)> {
        match self.changes.iter().find(|it| it.seen_ms > at_ms) {
            Some(next) if next.is_late && next.after_ms < at_ms => {
                Err((next.after_ms, next.seen_ms))
            }
            next => Ok(next.map(|it| it.revision - 1)),
        }
    }
}

/// Collects the changes up to a target revision in a temporary file.
pub struct ChangeLog {
    file: BufWriter<File>,
    batches: u64,
    bytes: u64,
    last_revision: i64,
    pub(crate) target_revision: i64,
}

impl ChangeLog {
    /// Creates an empty log for the changes up to the revision `target`.
    ///
    /// # Errors
    ///
    /// If the temporary file cannot be created.
    pub fn new(target: i64, scratch: &Scratch) -> io::Result<Self> {
        Ok(ChangeLog {
            file: BufWriter::new(scratch.file()?),
            batches: 0,
            bytes: 0,
            last_revision: 0,
            target_revision: target,
        })
    }

    /// Adds the next batch, skipping revisions that are already in the log or beyond the target.
    ///
    /// # Errors
    ///
    /// If the temporary file cannot be written.
    pub fn add(&mut self, mut batch: Batch) -> io::Result<()> {
        let missing_revisions = self.last_revision + 1..=self.target_revision;
        batch
            .changes
            .retain(|it| missing_revisions.contains(&it.revision));
        self.last_revision = batch
            .changes
            .last()
            .map_or(self.last_revision, |it| it.revision);
        let encoded = batch.encode_to_vec();
        self.batches += 1;
        self.bytes += encoded.len() as u64;
        self.file.write_all(&encoded.len().to_le_bytes())?;
        self.file.write_all(&encoded)?;
        self.file.flush()
    }

    /// Returns the encoded size of the changes that were added so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn scan(
        &self,
        visit: &mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut file = BufReader::new(self.file.get_ref());
        file.rewind()?;
        for _ in 0..self.batches {
            let mut length = 0_usize.to_le_bytes();
            file.read_exact(&mut length)?;
            let mut encoded = vec![0; usize::from_le_bytes(length)];
            file.read_exact(&mut encoded)?;
            visit(Batch::decode(&encoded[..])?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_names_a_revision_unless_a_late_change_spans_it() {
        let change = |revision, after_ms, seen_ms, is_late| Change {
            revision,
            after_ms,
            seen_ms,
            is_late,
            records: Vec::new(),
        };
        let batch = Batch {
            changes: vec![
                change(5, 90, 100, false),
                change(6, 110, 200, true),
                change(7, 110, 200, true),
                change(8, 290, 300, false),
            ],
            ..Batch::default()
        };
        for (at_ms, expected) in [
            (99, Ok(Some(4))),
            (100, Ok(Some(5))),
            (110, Ok(Some(5))),
            (111, Err((110, 200))),
            (199, Err((110, 200))),
            (200, Ok(Some(7))),
            (295, Ok(Some(7))),
            (300, Ok(None)),
        ] {
            assert_eq!(batch.revision_at(at_ms), expected, "{at_ms}");
        }
    }
}
