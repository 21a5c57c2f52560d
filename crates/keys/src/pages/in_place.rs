//! Restores a database without a copy of its keys.
//!
//! `etcdutl snapshot restore` changes only the small buckets, and appends one revision to the keys. So it can run on a
//! skeleton, whose changes are then merged into the database.

use std::fs::File;
use std::io;

use super::bulk::{Reader, Writer, damaged};

const KEYS: &[u8] = b"key";

/// Copies all buckets, and of the keys only the newest revision.
///
/// # Errors
///
/// If a file fails, or the database is damaged or has another page size than 4 KiB.
pub fn write_skeleton(database: &File, skeleton: File) -> io::Result<()> {
    let (reader, mut writer) = (Reader::open(database)?, Writer::new(skeleton)?);
    for (name, header) in reader.buckets()? {
        if name != KEYS {
            reader.scan(&header, &mut |key, value| writer.put(key, value))?;
        } else if let Some((key, value)) = reader.right_edge(&header)?[0].last() {
            writer.put(key, value)?;
        }
        writer.end_bucket(&name)?;
    }
    writer.finish().map(drop)
}

/// Gives the database the skeleton's buckets, and its newer revisions. As in a bbolt transaction, no page in use is
/// overwritten, so a crash leaves either the old state or the new one.
///
/// # Errors
///
/// As [`write_skeleton`].
pub fn merge_skeleton(database: &File, skeleton: &File) -> io::Result<()> {
    let (original, skeleton) = (Reader::open(database)?, Reader::open(skeleton)?);
    let (_, keys) = original
        .buckets()?
        .into_iter()
        .find(|(name, _)| name == KEYS)
        .ok_or_else(damaged)?;
    let mut writer = Writer::append(&original)?;
    for (name, header) in skeleton.buckets()? {
        let mut newest = Vec::new();
        if name == KEYS {
            let edge = original.right_edge(&keys)?;
            newest.extend(edge[0].last().into_iter().flat_map(|(key, _)| key));
            writer.resume_bucket(edge);
        }
        skeleton.scan(&header, &mut |key, value| {
            if key > newest.as_slice() {
                writer.put(key, value)
            } else {
                Ok(())
            }
        })?;
        writer.end_bucket(&name)?;
    }
    writer.commit(&original)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn database(revisions: impl Iterator<Item = u64>, member: &[u8]) -> File {
        let mut writer = Writer::new(tempfile::tempfile().unwrap()).unwrap();
        for revision in revisions {
            writer.put(&revision.to_be_bytes(), &[7; 300]).unwrap();
        }
        writer.end_bucket(KEYS).unwrap();
        writer.put(member, b"url").unwrap();
        writer.end_bucket(b"members").unwrap();
        writer.finish().unwrap()
    }

    fn contents(file: &File) -> Vec<Vec<(Vec<u8>, Vec<u8>)>> {
        let reader = Reader::open(file).unwrap();
        let buckets = reader.buckets().unwrap().into_iter();
        buckets
            .map(|(_, header)| reader.collect(&header).unwrap())
            .collect()
    }

    /// From an empty and an inline bucket to a tree of three levels.
    #[test]
    fn all_keys_stay_and_only_a_few_pages_are_added() {
        const BUMPED: u64 = 1 << 30;
        for count in (0..40).chain(2_030..2_080) {
            let (original, newest) = (database(0..count, b"old"), count.checked_sub(1));
            let skeleton = tempfile::tempfile().unwrap();
            write_skeleton(&original, skeleton.try_clone().unwrap()).unwrap();
            assert!(
                contents(&skeleton) == contents(&database(newest.into_iter(), b"old"))
            );

            let length = original.metadata().unwrap().len();
            merge_skeleton(
                &original,
                &database(newest.into_iter().chain([BUMPED]), b"new"),
            )
            .unwrap();
            assert!(
                contents(&original)
                    == contents(&database((0..count).chain([BUMPED]), b"new")),
                "{count}"
            );
            assert!(original.metadata().unwrap().len() <= length + 40_000);
        }
    }
}
