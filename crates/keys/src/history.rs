//! Reads the uncompacted revisions of a snapshot, as a watch would have delivered them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::RangeInclusive;

use prost::Message;

use crate::pages::bulk::{Reader, damaged_error};
use crate::reading::{StoredLease, parse_revision_key};
use crate::rewriting::compacted_revision;

/// A reader for the revision history in a snapshot file.
pub struct History<'a> {
    reader: Reader<'a>,
    key_bucket_header: Vec<u8>,
    compacted_revision: i64,
    /// The granted TTL of each lease, in seconds.
    pub leases: BTreeMap<i64, i64>,
}

impl<'a> History<'a> {
    /// Opens a snapshot.
    ///
    /// # Errors
    ///
    /// If it is damaged.
    pub fn open(file: &'a File) -> io::Result<Self> {
        let reader = Reader::open(file)?;
        let mut buckets = BTreeMap::from_iter(reader.buckets()?);
        let mut bucket = |name: &[u8]| buckets.remove(name).ok_or_else(damaged_error);
        let mut leases = BTreeMap::new();
        reader.scan(&bucket(b"lease")?, &mut |_, value| {
            let lease = StoredLease::decode(value)?;
            leases.insert(lease.id, lease.ttl);
            Ok(())
        })?;
        let meta = BTreeMap::from_iter(reader.collect(&bucket(b"meta")?)?);
        Ok(History {
            reader,
            key_bucket_header: bucket(b"key")?,
            compacted_revision: compacted_revision(&meta),
            leases,
        })
    }

    /// Calls `visit` for each revision in the range, in order, with all of that revision's
    /// `KeyValue` records.
    ///
    /// # Errors
    ///
    /// If the first revision is compacted, a revision is larger than `max_bytes`, or `visit` fails.
    pub fn scan(
        &self,
        revisions: RangeInclusive<i64>,
        max_bytes: usize,
        visit: &mut dyn FnMut(i64, Vec<Vec<u8>>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut current = *revisions.start();
        if current <= self.compacted_revision {
            return Err(io::Error::other(format!("revision {current} is compacted")));
        }
        let mut records = Vec::new();
        let mut bytes = 0;
        self.reader
            .scan(&self.key_bucket_header, &mut |key, record| {
                let (main, ..) = parse_revision_key(key).ok_or_else(damaged_error)?;
                if !revisions.contains(&main) {
                    return Ok(());
                }
                if main != current && !records.is_empty() {
                    visit(current, std::mem::take(&mut records))?;
                    bytes = 0;
                }
                current = main;
                bytes += key.len() + record.len();
                if bytes > max_bytes {
                    let limit = max_bytes >> 20;
                    return Err(io::Error::other(format!(
                        "revision {main} has more than {limit} MB of changes"
                    )));
                }
                records.push(record.to_vec());
                Ok(())
            })?;
        if records.is_empty() {
            return Ok(());
        }
        visit(current, records)
    }
}
