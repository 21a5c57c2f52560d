//! Restores a snapshot in place, without making a second copy of its keys.
//!
//! `etcdutl snapshot restore` changes only the small buckets, and appends one revision to the `key`
//! bucket. It can therefore run on a *skeleton*, which is a copy of the database with only the
//! newest revision. The changes to the skeleton are then merged into the original database.

use std::fs::File;
use std::io;

use prost::Message;

use super::bulk::{Reader, Writer, damaged_error};
use crate::reading::StoredKey;

const KEY_BUCKET: &[u8] = b"key";

/// The page sizes for which the in-place restore is supported and tested: those of Linux on x86-64
/// and arm64. bbolt uses the page size of the host that creates a database.
pub const PAGE_SIZES: [usize; 3] = [4 << 10, 16 << 10, 64 << 10];

/// Whether a database can be restored in place. Like one written by etcd on Linux, it must have one
/// of the [`PAGE_SIZES`] and no stored freelist.
///
/// The merge would drop a stored freelist, and so could hide damage that etcd would otherwise
/// reject.
#[must_use]
pub fn is_supported(database: &File) -> bool {
    open_supported(database).is_ok_and(|reader| !reader.has_freelist())
}

fn open_supported(database: &File) -> io::Result<Reader<'_>> {
    let reader = Reader::open(database)?;
    let page_size = reader.page_size();
    if !PAGE_SIZES.contains(&page_size) {
        return Err(io::Error::other(format!(
            "a database with pages of {page_size} bytes cannot be changed in place"
        )));
    }
    Ok(reader)
}

/// Counts the stored revisions, which is an upper bound for the number of keys.
///
/// # Errors
///
/// If the file cannot be read, or the database is damaged.
pub fn count_revisions(database: &File) -> io::Result<u64> {
    let reader = Reader::open(database)?;
    reader.count(&key_bucket_header(&reader)?)
}

/// The mean length of the keys in a sample of the stored revisions, in bytes.
///
/// # Errors
///
/// If the file cannot be read, or the database is damaged.
pub fn sample_key_length(database: &File) -> io::Result<u64> {
    let reader = Reader::open(database)?;
    let (mut keys, mut bytes) = (0, 0);
    reader.sample(&key_bucket_header(&reader)?, &mut |_, value| {
        // Skip a record that cannot be decoded. etcdutl reports it.
        if let Ok(stored) = StoredKey::decode(value) {
            keys += 1;
            bytes += stored.key.len() as u64;
        }
        Ok(())
    })?;
    Ok(bytes / keys.max(1))
}

fn key_bucket_header(database: &Reader<'_>) -> io::Result<Vec<u8>> {
    let mut buckets = database.buckets()?.into_iter();
    let (_, header) = buckets
        .find(|(name, _)| name == KEY_BUCKET)
        .ok_or_else(damaged_error)?;
    Ok(header)
}

/// Writes a skeleton of the database: a copy of all buckets, in which the `key` bucket has only its
/// newest revision.
///
/// # Errors
///
/// If file I/O fails, or the database is damaged or has none of the [`PAGE_SIZES`].
pub fn write_skeleton(database: &File, skeleton: File) -> io::Result<()> {
    let (reader, mut writer) = (open_supported(database)?, Writer::new(skeleton)?);
    for (name, header) in reader.buckets()? {
        if name != KEY_BUCKET {
            reader.scan(&header, &mut |key, value| writer.put(key, value))?;
        } else if let Some((key, value)) = reader.right_edge(&header)?[0].last() {
            writer.put(key, value)?;
        }
        writer.end_bucket(&name)?;
    }
    writer.finish().map(drop)
}

/// Replaces the database's small buckets with the skeleton's, and appends the skeleton's newer
/// revisions.
///
/// As in a bbolt transaction, no page in use is overwritten, so a crash leaves either the old state
/// or the new one.
///
/// # Errors
///
/// If file I/O fails, or the database is damaged or has none of the [`PAGE_SIZES`].
pub fn merge_skeleton(database: &File, skeleton: &File) -> io::Result<()> {
    let (original, skeleton) = (open_supported(database)?, Reader::open(skeleton)?);
    let keys = key_bucket_header(&original)?;
    let mut writer = Writer::append(&original)?;
    for (name, header) in skeleton.buckets()? {
        let mut newest_key = Vec::new();
        if name == KEY_BUCKET {
            let edge = original.right_edge(&keys)?;
            newest_key.extend(edge[0].last().into_iter().flat_map(|(key, _)| key));
            writer.resume_bucket(edge);
        }
        skeleton.scan(&header, &mut |key, value| {
            if key > newest_key.as_slice() {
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
    use crate::positioned::FileExt;

    fn database(revisions: impl Iterator<Item = u64>, member: &[u8]) -> File {
        with_page_size(4096, revisions, member)
    }

    fn with_page_size(
        page_size: usize,
        revisions: impl Iterator<Item = u64>,
        member: &[u8],
    ) -> File {
        let file = tempfile::tempfile().unwrap();
        let mut writer = Writer::with_page_size(file, page_size).unwrap();
        for revision in revisions {
            writer.put(&revision.to_be_bytes(), &[7; 300]).unwrap();
        }
        writer.end_bucket(KEY_BUCKET).unwrap();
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

    /// The key counts cover an empty bucket, an inline bucket, and trees of up to three levels.
    #[test]
    fn all_keys_stay_and_only_a_few_pages_are_added() {
        const BUMPED: u64 = 1 << 30;
        for count in (0..40).chain(2_030..2_080) {
            let (original, newest) = (database(0..count, b"old"), count.checked_sub(1));
            assert_eq!(count_revisions(&original).unwrap(), count);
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

    /// The merge appends its pages, and then overwrites one meta page after the other.
    #[test]
    fn a_kill_at_each_step_leaves_the_old_database_or_the_new_one() {
        const PAGE: usize = 4096;
        let bytes = |file: &File| {
            let mut bytes = vec![0; file.metadata().unwrap().len() as usize];
            file.read_exact_at(&mut bytes, 0).unwrap();
            bytes
        };
        let contents_of = |bytes: &[u8]| {
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(bytes, 0).unwrap();
            contents(&file)
        };
        let file = database(0..2_050, b"old");
        let old = bytes(&file);
        merge_skeleton(&file, &database(2_049..2_051, b"new")).unwrap();
        let new = bytes(&file);
        assert!(new[2 * PAGE..].starts_with(&old[2 * PAGE..]));

        for end in (old.len()..=new.len()).step_by(PAGE) {
            let appended = [&old[..], &new[old.len()..end]].concat();
            assert!(contents_of(&appended) == contents_of(&old), "{end}");
        }
        for meta in [0..PAGE, PAGE..2 * PAGE] {
            let mut half = new.clone();
            half[meta.clone()].copy_from_slice(&old[meta]);
            assert!(contents_of(&half) == contents(&database(0..2_051, b"new")));
        }
    }

    #[test]
    fn only_the_tested_page_sizes_are_changed() {
        for page_size in [1024, 4096, 8192, 16_384, 65_536] {
            let original = with_page_size(page_size, 0..1000, b"old");
            let is_tested = PAGE_SIZES.contains(&page_size);
            assert_eq!(is_supported(&original), is_tested);

            let merged = merge_skeleton(&original, &database(999..1001, b"new"));
            assert_eq!(merged.is_ok(), is_tested);
            let expected = if is_tested {
                database(0..1001, b"new")
            } else {
                database(0..1000, b"old")
            };
            assert!(contents(&original) == contents(&expected), "{page_size}");
        }
    }
}
