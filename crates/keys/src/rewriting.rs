//! Writes modified copies of an etcd database, without running etcd. The output is deterministic.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;

use prost::Message;

use crate::Scratch;
use crate::auth::{self, AuthData};
use crate::changes::ChangeLog;
use crate::pages::bulk::{Entry, EntryVisitor, Reader, Writer, damaged_error};
use crate::reading::{StoredKey, StoredLease, parse_revision_key};
use crate::sorting::Sorter;

/// The TTL given to a lease whose real TTL is unknown, because the lease expired or its cluster was
/// lost before the TTL was queried.
pub const UNKNOWN_TTL_SECONDS: i64 = 60;
const COMPACTION_META_KEYS: [&[u8]; 2] = [b"finishedCompactRev", b"scheduledCompactRev"];

/// Whether a rewritten database keeps leases and the keys attached to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leases {
    Keep,
    /// Leases and their keys are left out, as if all leases had expired.
    Drop,
}

/// Returns the compaction revision stored in the `meta` bucket, or 0 if there is none.
pub(crate) fn compacted_revision(meta: &BTreeMap<Vec<u8>, Vec<u8>>) -> i64 {
    let marks =
        COMPACTION_META_KEYS.map(|key| Some(parse_revision_key(meta.get(key)?)?.0));
    marks.into_iter().max().flatten().unwrap_or_default()
}

/// The key of a record in the bucket `key`.
fn record_key(main: i64, sub: i64, is_tombstone: bool) -> Vec<u8> {
    [
        &main.to_be_bytes()[..],
        b"_",
        &sub.to_be_bytes(),
        if is_tombstone { b"t" } else { b"" },
    ]
    .concat()
}

/// Writes a copy of the database without history, at the same revision, to an unnamed temporary
/// file.
///
/// # Errors
///
/// If the database is damaged, or a temporary file cannot be written.
pub fn compact(database: &File, leases: Leases, scratch: &Scratch) -> io::Result<File> {
    Ok(rewrite(database, None, leases, None, scratch)?.file)
}

/// Like [`compact`], but the copy is at the target revision of `changes`, which may be earlier or
/// later than the database's own revision.
///
/// # Errors
///
/// If the database is damaged, or a temporary file cannot be written. It also fails if a revision
/// up to the target is missing, or the database is compacted beyond the target.
pub fn rewrite_to_revision(
    database: &File,
    changes: &ChangeLog,
    leases: Leases,
    scratch: &Scratch,
) -> io::Result<File> {
    Ok(rewrite(database, Some(changes), leases, None, scratch)?.file)
}

/// A modified copy of a database.
pub struct Rewritten {
    /// An unnamed temporary file.
    pub file: File,
    /// How many keys have a lease that got [`UNKNOWN_TTL_SECONDS`].
    pub keys_with_unknown_ttl: u64,
}

/// Acts like [`rewrite_to_revision`] if `changes` is given, and like [`compact`] otherwise. If `users` is
/// given, it replaces the database's users and roles.
///
/// # Errors
///
/// If the database is damaged, or a temporary file cannot be written. With `changes`, it also fails
/// if a revision up to their target is missing, or the database is compacted beyond that target.
pub fn rewrite(
    database: &File,
    changes: Option<&ChangeLog>,
    leases: Leases,
    users: Option<&AuthData>,
    scratch: &Scratch,
) -> io::Result<Rewritten> {
    let (reader, mut writer) = (Reader::open(database)?, Writer::new(scratch.file()?)?);
    let buckets = BTreeMap::from_iter(reader.buckets()?);
    let meta = buckets.get(&b"meta"[..]).ok_or_else(damaged_error)?;
    let mut meta = BTreeMap::from_iter(reader.collect(meta)?);
    let compacted = compacted_revision(&meta);
    let mut copied = CopiedKeys::default();
    let mut keys_with_unknown_ttl = 0;
    // Buckets are visited in name order, so `key` is done before `lease` and `meta`, which depend
    // on its result.
    for (name, bucket) in &buckets {
        if users.is_some() && auth::BUCKETS.contains(&&name[..]) {
            continue;
        }
        match (&name[..], changes) {
            (b"key", _) => {
                let records = |visit: EntryVisitor<'_>| match changes {
                    Some(log) => {
                        scan_with_changes(&reader, bucket, compacted, log, visit)
                    }
                    None => reader.scan(bucket, visit),
                };
                copied = copy_current_keys(&records, leases, scratch, &mut writer)?;
            }
            (b"lease", _) if leases == Leases::Drop => {}
            (b"lease", Some(log)) => {
                let mut lease_entries =
                    with_recorded_leases(reader.collect(bucket)?, &copied.leases, log)?;
                // Add any lease that keys refer to but that is missing, because etcd would never
                // expire those keys.
                for (id, keys) in &copied.leases {
                    let (key, unknown) = lease_entry(*id, UNKNOWN_TTL_SECONDS);
                    lease_entries.entry(key).or_insert_with(|| {
                        keys_with_unknown_ttl += keys;
                        unknown
                    });
                }
                lease_entries
                    .iter()
                    .try_for_each(|(id, it)| writer.put(id, it))?;
            }
            (b"meta", _) if copied.revision > 0 => {
                let mark = record_key(copied.revision.max(compacted), 0, false);
                meta.extend(COMPACTION_META_KEYS.map(|key| (key.to_vec(), mark.clone())));
                meta.iter()
                    .try_for_each(|(key, value)| writer.put(key, value))?;
            }
            _ => reader.scan(bucket, &mut |key, value| writer.put(key, value))?,
        }
        writer.end_bucket(name)?;
    }
    if let Some(users) = users {
        users.write(&mut writer)?;
    }
    Ok(Rewritten {
        file: writer.finish()?,
        keys_with_unknown_ttl,
    })
}

/// Visits the key records of a database, followed by the later records of the change log, up to the
/// log's target revision.
fn scan_with_changes(
    reader: &Reader<'_>,
    bucket: &[u8],
    compacted: i64,
    changes: &ChangeLog,
    visit: EntryVisitor<'_>,
) -> io::Result<()> {
    if compacted > changes.target_revision {
        let why = format!("the full backup is compacted up to revision {compacted}");
        return Err(io::Error::other(why));
    }
    // Start at the compaction revision, because a compaction may have removed the last records. A
    // new cluster is at revision 1 without any record.
    let mut last_revision = compacted.max(1);
    reader.scan(bucket, &mut |key, value| {
        let (main, ..) = parse_revision_key(key).ok_or_else(damaged_error)?;
        last_revision = last_revision.max(main);
        match main <= changes.target_revision {
            true => visit(key, value),
            false => Ok(()),
        }
    })?;
    changes.scan(&mut |batch| {
        for change in batch.changes {
            if change.revision != last_revision + 1 {
                continue;
            }
            last_revision += 1;
            for (sub, record) in (0..).zip(&change.records) {
                let is_tombstone = StoredKey::decode(&record[..])?.version == 0;
                visit(&record_key(last_revision, sub, is_tombstone), record)?;
            }
        }
        Ok(())
    })?;
    match last_revision < changes.target_revision {
        true => Err(io::Error::other(format!(
            "revision {} is missing",
            last_revision + 1
        ))),
        false => Ok(()),
    }
}

fn lease_entry(id: i64, ttl: i64) -> Entry {
    (
        id.to_be_bytes().to_vec(),
        StoredLease { id, ttl }.encode_to_vec(),
    )
}

/// Returns the entries of the `lease` bucket, plus each lease that has keys attached and whose TTL
/// the change log recorded.
fn with_recorded_leases(
    stored: Vec<Entry>,
    attached_key_counts: &BTreeMap<i64, u64>,
    changes: &ChangeLog,
) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut lease_entries = BTreeMap::from_iter(stored);
    changes.scan(&mut |batch| {
        let granted = batch.leases.into_iter();
        let granted = granted.filter(|(id, _)| attached_key_counts.contains_key(id));
        lease_entries.extend(granted.map(|(id, ttl)| lease_entry(id, ttl)));
        Ok(())
    })?;
    Ok(lease_entries)
}

/// A summary of the key records that were copied.
#[derive(Default)]
struct CopiedKeys {
    revision: i64,
    /// The number of attached keys, by lease ID.
    leases: BTreeMap<i64, u64>,
}

/// Copies the newest record of each key that exists.
fn copy_current_keys(
    records: &dyn Fn(EntryVisitor<'_>) -> io::Result<()>,
    leases: Leases,
    scratch: &Scratch,
    writer: &mut Writer,
) -> io::Result<CopiedKeys> {
    let (mut sorter, mut count) = (Sorter::new(scratch), 0);
    records(&mut |_, value| {
        let stored = StoredKey::decode(value)?;
        let is_kept = stored.version > 0 && (stored.lease == 0 || leases == Leases::Keep);
        let mut numbers = [0; 10];
        numbers[..3].copy_from_slice(&[count, is_kept.into(), stored.lease]);
        count += 1;
        sorter.add((stored.key, numbers))
    })?;
    sorter.end_run()?;
    let (mut rows, mut is_current) = (sorter.sorted()?, vec![false; count as usize]);
    let mut copied = CopiedKeys::default();
    while let Some(key) = rows.peek_key().map(<[u8]>::to_vec) {
        while let Some((_, [position, is_kept, lease, ..])) = rows.next_with_key(&key)? {
            if is_kept == 1 && rows.peek_key() != Some(&key) {
                is_current[position as usize] = true;
                if lease != 0 {
                    *copied.leases.entry(lease).or_default() += 1;
                }
            }
        }
    }
    let mut is_current = is_current.into_iter();
    records(&mut |key, value| {
        let (main, sub, _) = parse_revision_key(key).ok_or_else(damaged_error)?;
        copied.revision = main;
        match (is_current.next(), is_current.len()) {
            (Some(true), _) => writer.put(key, value),
            // etcdutl reads the database's revision from the last record, so that record is always
            // written: unchanged if it is empty, and otherwise as a tombstone.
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
    Ok(copied)
}
