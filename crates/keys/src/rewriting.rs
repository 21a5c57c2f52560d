//! Writes changed copies of an etcd database, without etcd. The same input gives the same bytes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;

use prost::Message;

use crate::Scratch;
use crate::pages::bulk::{Reader, Writer, damaged};
use crate::reading::{StoredKey, revision};
use crate::sorting::Sorter;

/// What becomes of leases and their keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leases {
    /// They stay.
    Keep,
    /// They are left out, as if all had expired.
    Drop,
}

/// The key of a record in the bucket `key`.
fn record_key(main: i64, sub: i64, deletes: bool) -> Vec<u8> {
    [
        &main.to_be_bytes()[..],
        b"_",
        &sub.to_be_bytes(),
        if deletes { b"t" } else { b"" },
    ]
    .concat()
}

/// A copy without history, at the same revision, in an unnamed temporary file.
///
/// # Errors
///
/// If the database is damaged, or a temporary file cannot be written.
pub fn compact(database: &File, leases: Leases, scratch: &Scratch) -> io::Result<File> {
    let (reader, mut writer) = (Reader::open(database)?, Writer::new(scratch.file()?)?);
    let mut newest = 0;
    // They come by name, so `key` is done before `meta`.
    for (name, bucket) in reader.buckets()? {
        match &name[..] {
            b"key" => {
                newest = copy_current(&reader, &bucket, leases, scratch, &mut writer)?
            }
            b"lease" if leases == Leases::Drop => {}
            b"meta" if newest > 0 => {
                let mut entries = BTreeMap::from_iter(reader.collect(&bucket)?);
                for key in [&b"finishedCompactRev"[..], b"scheduledCompactRev"] {
                    let compacted = entries.entry(key.to_vec()).or_default();
                    *compacted = record_key(newest, 0, false).max(compacted.clone());
                }
                entries
                    .iter()
                    .try_for_each(|(key, value)| writer.put(key, value))?;
            }
            _ => reader.scan(&bucket, &mut |key, value| writer.put(key, value))?,
        }
        writer.end_bucket(&name)?;
    }
    writer.finish()
}

/// Copies the newest record of each key that exists, and returns the newest revision.
fn copy_current(
    reader: &Reader<'_>,
    bucket: &[u8],
    leases: Leases,
    scratch: &Scratch,
    writer: &mut Writer,
) -> io::Result<i64> {
    let (mut sorter, mut count) = (Sorter::new(scratch), 0);
    reader.scan(bucket, &mut |_, value| {
        let stored = StoredKey::decode(value)?;
        let stays = stored.version > 0 && (stored.lease == 0 || leases == Leases::Keep);
        let mut numbers = [0; 10];
        numbers[..2].copy_from_slice(&[count, stays.into()]);
        count += 1;
        sorter.add((stored.key, numbers))
    })?;
    sorter.end_run()?;
    let (mut rows, mut is_current) = (sorter.sorted()?, vec![false; count as usize]);
    while let Some(key) = rows.key().map(<[u8]>::to_vec) {
        while let Some((_, [position, stays, ..])) = rows.next_of(&key)? {
            is_current[position as usize] = stays == 1 && rows.key() != Some(&key);
        }
    }
    let (mut is_current, mut newest) = (is_current.into_iter(), 0);
    reader.scan(bucket, &mut |key, value| {
        let (main, sub, _) = revision(key).ok_or_else(damaged)?;
        newest = main;
        match (is_current.next(), is_current.len()) {
            (Some(true), _) => writer.put(key, value),
            // etcdutl reads the revision from the last record.
            (_, 0) if value.is_empty() => writer.put(key, value),
            (_, 0) => {
                let tombstone = StoredKey {
                    key: StoredKey::decode(value)?.key,
                    ..StoredKey::default()
                };
                writer.put(&record_key(main, sub, true), &tombstone.encode_to_vec())
            }
            _ => Ok(()),
        }
    })?;
    Ok(newest)
}
