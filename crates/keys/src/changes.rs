//! The content of a continuous backup's segments. A watch event is the very record that etcd stores, so
//! a database and the later events give the database at any later revision.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use prost::Message;

use crate::reading::StoredKey;
use crate::report::KeyChange;
use crate::{Scratch, Wanted, text};

/// The current format of [`Batch`].
pub const FORMAT: u32 = 1;

/// All changes of one revision. Times are milliseconds since 1970, on the scheduler's clock.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Change {
    /// The revision.
    #[prost(int64, tag = 1)]
    pub revision: i64,
    /// It was not acknowledged before this time.
    #[prost(uint64, tag = 2)]
    pub after_ms: u64,
    /// When the watch delivered it.
    #[prost(uint64, tag = 3)]
    pub seen_ms: u64,
    /// Whether the watch was interrupted or behind, so that only the range of the two times is known.
    #[prost(bool, tag = 4)]
    pub is_late: bool,
    /// etcd's `KeyValue` of each event, in order. That of a deletion has version 0.
    #[prost(bytes, repeated, tag = 5)]
    pub records: Vec<Vec<u8>>,
}

/// A record without its key and value.
#[derive(Message)]
struct Numbers {
    #[prost(int64, tag = 3)]
    revision: i64,
    #[prost(int64, tag = 4)]
    version: i64,
    #[prost(int64, tag = 6)]
    lease: i64,
}

/// The revision of a watch event's `KeyValue`.
pub fn revision_of(record: &[u8]) -> Option<i64> {
    Some(Numbers::decode(record).ok()?.revision)
}

impl Change {
    /// The keys that it creates, minus those that it deletes.
    pub fn key_delta(&self) -> i64 {
        let records = self
            .records
            .iter()
            .filter_map(|record| Numbers::decode(&record[..]).ok());
        records
            .map(|record| i64::from(record.version == 1) - i64::from(record.version == 0))
            .sum()
    }

    /// The leases that it attaches keys to.
    pub fn leases(&self) -> impl Iterator<Item = i64> {
        let records = self.records.iter();
        let ids = records.filter_map(|it| Some(Numbers::decode(&it[..]).ok()?.lease));
        ids.filter(|id| *id != 0)
    }

    /// What it did to the wanted keys.
    pub fn of_keys(&self, wanted: &Wanted) -> impl Iterator<Item = KeyChange> {
        let records = self.records.iter();
        let records = records.filter_map(|it| StoredKey::decode(&it[..]).ok());
        let records = records.filter(|it| wanted.includes(&it.key));
        records.map(|it| KeyChange {
            key: text::written(&it.key),
            revision: self.revision,
            version: it.version,
            at_ms: self.seen_ms,
            after_ms: self.is_late.then_some(self.after_ms),
            value: (wanted.values && it.version > 0).then(|| text::written(&it.value)),
        })
    }
}

/// Consecutive whole revisions. Concatenated encodings decode as one batch, so a writer appends.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Batch {
    /// See [`FORMAT`].
    #[prost(uint32, tag = 1)]
    pub format: u32,
    /// The revisions, ascending.
    #[prost(message, repeated, tag = 2)]
    pub changes: Vec<Change>,
    /// The granted TTLs of their leases, in seconds. A lease that had expired is missing.
    #[prost(btree_map = "int64, int64", tag = 3)]
    pub leases: BTreeMap<i64, i64>,
    /// The term of that Raft entry.
    #[prost(uint64, tag = 4)]
    pub raft_term: u64,
    /// A Raft entry that the last revision includes. It may include later ones.
    #[prost(uint64, tag = 5)]
    pub raft_index: u64,
}

impl Batch {
    /// Appends its encoding.
    pub fn append_to(&self, encoded: &mut Vec<u8>) {
        // A vector grows as needed.
        let _ = self.encode(encoded);
    }

    /// Decodes a batch that must have exactly these revisions.
    ///
    /// # Errors
    ///
    /// What is wrong with it.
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

    /// The revision that was current at a time before the last change was seen.
    ///
    /// # Errors
    ///
    /// The time range of a change that may have happened before or after that time.
    pub fn revision_at(&self, at_ms: u64) -> Result<Option<i64>, (u64, u64)> {
        match self.changes.iter().find(|it| it.seen_ms > at_ms) {
            Some(next) if next.is_late && next.after_ms < at_ms => {
                Err((next.after_ms, next.seen_ms))
            }
            next => Ok(next.map(|it| it.revision - 1)),
        }
    }
}

/// The changes up to a revision, in a temporary file.
pub struct ChangeLog {
    file: BufWriter<File>,
    batches: u64,
    bytes: u64,
    last: i64,
    pub(crate) target: i64,
}

impl ChangeLog {
    /// An empty log for the way to this revision.
    ///
    /// # Errors
    ///
    /// If the temporary file cannot be created.
    pub fn new(target: i64, scratch: &Scratch) -> io::Result<Self> {
        Ok(ChangeLog {
            file: BufWriter::new(scratch.file()?),
            batches: 0,
            bytes: 0,
            last: 0,
            target,
        })
    }

    /// Adds the next batch, without the revisions that overlap or are beyond the target.
    ///
    /// # Errors
    ///
    /// If the temporary file cannot be written.
    pub fn add(&mut self, mut batch: Batch) -> io::Result<()> {
        let wanted = self.last + 1..=self.target;
        batch.changes.retain(|it| wanted.contains(&it.revision));
        self.last = batch.changes.last().map_or(self.last, |it| it.revision);
        let encoded = batch.encode_to_vec();
        self.batches += 1;
        self.bytes += encoded.len() as u64;
        self.file.write_all(&encoded.len().to_le_bytes())?;
        self.file.write_all(&encoded)?;
        self.file.flush()
    }

    /// The size of the changes so far.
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
