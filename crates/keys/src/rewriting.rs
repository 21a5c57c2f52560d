//! Writes changed copies of an etcd database, without etcd. The same input gives the same bytes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;

use prost::Message;

use crate::Scratch;
use crate::auth::{self, AuthData};
use crate::changes::ChangeLog;
use crate::pages::bulk::{Entry, Reader, Visit, Writer, damaged};
use crate::reading::{StoredKey, StoredLease, revision};
use crate::sorting::Sorter;

/// The TTL of a lease that had expired, or whose cluster was lost, before its TTL was asked.
pub const UNKNOWN_TTL_SECONDS: i64 = 60;
const COMPACTED: [&[u8]; 2] = [b"finishedCompactRev", b"scheduledCompactRev"];

/// What becomes of leases and their keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leases {
    /// They stay.
    Keep,
    /// They are left out, as if all had expired.
    Drop,
}

/// Reads the bucket `meta`.
pub(crate) fn compacted_revision(meta: &BTreeMap<Vec<u8>, Vec<u8>>) -> i64 {
    let marks = COMPACTED.map(|key| Some(revision(meta.get(key)?)?.0));
    marks.into_iter().max().flatten().unwrap_or_default()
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
    Ok(rewrite(database, None, leases, None, scratch)?.file)
}

/// The same at the target revision of `changes`, which may be earlier than the database's own.
///
/// # Errors
///
/// Also if a revision on the way is missing, or the database is compacted beyond the target.
pub fn recover(
    database: &File,
    changes: &ChangeLog,
    leases: Leases,
    scratch: &Scratch,
) -> io::Result<File> {
    Ok(rewrite(database, Some(changes), leases, None, scratch)?.file)
}

/// A changed copy of a database.
pub struct Rewritten {
    /// An unnamed temporary file.
    pub file: File,
    /// How many keys have a lease that got [`UNKNOWN_TTL_SECONDS`].
    pub keys_with_unknown_ttl: u64,
}

/// [`recover`] with changes, and [`compact`] without. `users` replace the users and roles of the database.
///
/// # Errors
///
/// As these two.
pub fn rewrite(
    database: &File,
    changes: Option<&ChangeLog>,
    leases: Leases,
    users: Option<&AuthData>,
    scratch: &Scratch,
) -> io::Result<Rewritten> {
    let (reader, mut writer) = (Reader::open(database)?, Writer::new(scratch.file()?)?);
    let buckets = BTreeMap::from_iter(reader.buckets()?);
    let meta = buckets.get(&b"meta"[..]).ok_or_else(damaged)?;
    let mut meta = BTreeMap::from_iter(reader.collect(meta)?);
    let compacted = compacted_revision(&meta);
    let mut current = Current::default();
    let mut keys_with_unknown_ttl = 0;
    // They come by name, so `key` is done before `lease` and `meta`.
    for (name, bucket) in &buckets {
        if users.is_some() && auth::BUCKETS.contains(&&name[..]) {
            continue;
        }
        match (&name[..], changes) {
            (b"key", _) => {
                let records = |visit: Visit<'_>| match changes {
                    Some(log) => scan_changed(&reader, bucket, compacted, log, visit),
                    None => reader.scan(bucket, visit),
                };
                current = copy_current(&records, leases, scratch, &mut writer)?;
            }
            (b"lease", _) if leases == Leases::Drop => {}
            (b"lease", Some(log)) => {
                let mut all = with_leases(reader.collect(bucket)?, &current.leases, log)?;
                // etcd never expires a key whose lease is missing.
                for (id, keys) in &current.leases {
                    let (key, unknown) = lease_entry(*id, UNKNOWN_TTL_SECONDS);
                    all.entry(key).or_insert_with(|| {
                        keys_with_unknown_ttl += keys;
                        unknown
                    });
                }
                all.iter().try_for_each(|(id, it)| writer.put(id, it))?;
            }
            (b"meta", _) if current.revision > 0 => {
                let mark = record_key(current.revision.max(compacted), 0, false);
                meta.extend(COMPACTED.map(|key| (key.to_vec(), mark.clone())));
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

/// Visits the records of a database and then those of the later changes, up to their target.
fn scan_changed(
    reader: &Reader<'_>,
    bucket: &[u8],
    compacted: i64,
    changes: &ChangeLog,
    visit: Visit<'_>,
) -> io::Result<()> {
    if compacted > changes.target {
        let why = format!("the full backup is compacted up to revision {compacted}");
        return Err(io::Error::other(why));
    }
    // A compaction may have removed the last records, and a new cluster is at revision 1 without any.
    let mut reached = compacted.max(1);
    reader.scan(bucket, &mut |key, value| {
        let (main, ..) = revision(key).ok_or_else(damaged)?;
        reached = reached.max(main);
        match main <= changes.target {
            true => visit(key, value),
            false => Ok(()),
        }
    })?;
    changes.scan(&mut |batch| {
        for change in batch.changes {
            if change.revision != reached + 1 {
                continue;
            }
            reached += 1;
            for (sub, record) in (0..).zip(&change.records) {
                let deletes = StoredKey::decode(&record[..])?.version == 0;
                visit(&record_key(reached, sub, deletes), record)?;
            }
        }
        Ok(())
    })?;
    match reached < changes.target {
        true => Err(io::Error::other(format!(
            "revision {} is missing",
            reached + 1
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

/// The bucket `lease` with the attached leases whose TTL was recorded.
fn with_leases(
    stored: Vec<Entry>,
    attached: &BTreeMap<i64, u64>,
    changes: &ChangeLog,
) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut all = BTreeMap::from_iter(stored);
    changes.scan(&mut |batch| {
        let granted = batch.leases.into_iter();
        let granted = granted.filter(|(id, _)| attached.contains_key(id));
        all.extend(granted.map(|(id, ttl)| lease_entry(id, ttl)));
        Ok(())
    })?;
    Ok(all)
}

/// What the copied records say.
#[derive(Default)]
struct Current {
    revision: i64,
    /// The number of keys of each lease.
    leases: BTreeMap<i64, u64>,
}

/// Copies the newest record of each key that exists.
fn copy_current(
    records: &dyn Fn(Visit<'_>) -> io::Result<()>,
    leases: Leases,
    scratch: &Scratch,
    writer: &mut Writer,
) -> io::Result<Current> {
    let (mut sorter, mut count) = (Sorter::new(scratch), 0);
    records(&mut |_, value| {
        let stored = StoredKey::decode(value)?;
        let stays = stored.version > 0 && (stored.lease == 0 || leases == Leases::Keep);
        let mut numbers = [0; 10];
        numbers[..3].copy_from_slice(&[count, stays.into(), stored.lease]);
        count += 1;
        sorter.add((stored.key, numbers))
    })?;
    sorter.end_run()?;
    let (mut rows, mut is_current) = (sorter.sorted()?, vec![false; count as usize]);
    let mut current = Current::default();
    while let Some(key) = rows.key().map(<[u8]>::to_vec) {
        while let Some((_, [position, stays, lease, ..])) = rows.next_of(&key)? {
            if stays == 1 && rows.key() != Some(&key) {
                is_current[position as usize] = true;
                if lease != 0 {
                    *current.leases.entry(lease).or_default() += 1;
                }
            }
        }
    }
    let mut is_current = is_current.into_iter();
    records(&mut |key, value| {
        let (main, sub, _) = revision(key).ok_or_else(damaged)?;
        current.revision = main;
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
    Ok(current)
}
