//! A small database for tests, also for those of other crates.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;

use super::bulk::{Reader, Writer};
use super::{BRANCH, BUCKET, ELEMENT, HEADER, LEAF, MAGIC, META, checksum};

/// The length of a page.
pub const PAGE: usize = 4096;

fn put(into: &mut [u8], at: usize, number: u64, length: usize) {
    into[at..at + length].copy_from_slice(&number.to_le_bytes()[..length]);
}

fn page(number: u64, kind: u16, more: usize) -> Vec<u8> {
    let mut page = vec![0; PAGE * (1 + more)];
    put(&mut page, 0, number, 8);
    put(&mut page, 8, kind.into(), 2);
    put(&mut page, 12, more as u64, 4);
    page
}

fn meta(number: u64, pages: usize) -> Vec<u8> {
    let mut page = page(number, 4, 0);
    put(&mut page, 16, MAGIC.into(), 4);
    put(&mut page, 24, PAGE as u64, 4);
    // The first one is older, and names no page that there is.
    for (at, value) in [(32, 99 - 97 * number), (56, pages as u64), (64, number)] {
        put(&mut page, at, value, 8);
    }
    let sum = checksum(&page[HEADER..META - 8]);
    put(&mut page, META - 8, sum, 8);
    page
}

/// Writes pairs into a page. Buckets have another flag than keys.
fn write(page: &mut [u8], pairs: &[(impl AsRef<[u8]>, Vec<u8>)], flag: u64) {
    put(page, 10, pairs.len() as u64, 2);
    let mut free = HEADER + pairs.len() * ELEMENT;
    for (element, (name, value)) in pairs.iter().enumerate() {
        let at = HEADER + element * ELEMENT;
        let numbers = [
            flag,
            (free - at) as u64,
            name.as_ref().len() as u64,
            value.len() as u64,
        ];
        for (place, number) in numbers.into_iter().enumerate() {
            put(page, at + 4 * place, number, 4);
        }
        for data in [name.as_ref(), value] {
            page[free..free + data.len()].copy_from_slice(data);
            free += data.len();
        }
    }
}

fn bucket_inside(key: &str, value: &[u8]) -> Vec<u8> {
    let mut bucket = vec![0; BUCKET + 100];
    write(&mut bucket[BUCKET..], &[(key, value.to_vec())], 0);
    bucket
}

/// So many pages in use, five at least, and so many free ones.
#[must_use]
pub fn database(live: usize, free: usize, has_users: bool) -> Vec<u8> {
    let mut root = page(2, LEAF, 0);
    let mut elsewhere = vec![0; BUCKET];
    put(&mut elsewhere, 0, 3, 8);
    let buckets = [
        ("auth", bucket_inside("authEnabled", &[has_users.into()])),
        ("cluster", bucket_inside("clusterVersion", b"3.5.0")),
        ("key", elsewhere),
    ];
    write(&mut root, &buckets, 1);
    let mut branch = page(3, BRANCH, 0);
    put(&mut branch, 10, 1, 2);
    put(&mut branch, HEADER + 8, 4, 8);
    let pages = [
        meta(0, live + free),
        meta(1, live + free),
        root,
        branch,
        page(4, LEAF, live - 5),
        vec![7; free * PAGE],
    ];
    pages.concat()
}

/// The keys and values of each bucket, by the bucket's name.
pub type Buckets = BTreeMap<String, BTreeMap<Vec<u8>, Vec<u8>>>;

/// Reads a whole database into memory.
///
/// # Errors
///
/// If the file cannot be read, or the database is damaged.
pub fn read_buckets(database: &File) -> io::Result<Buckets> {
    let reader = Reader::open(database)?;
    let mut buckets = Buckets::new();
    for (name, header) in reader.buckets()? {
        let name = String::from_utf8_lossy(&name).into_owned();
        buckets.insert(name, reader.collect(&header)?.into_iter().collect());
    }
    Ok(buckets)
}

/// Writes a database as a host with this page size would have it.
///
/// # Errors
///
/// If the file cannot be written.
pub fn write_buckets(
    database: File,
    buckets: &Buckets,
    page_size: usize,
) -> io::Result<()> {
    let mut writer = Writer::with_page_size(database, page_size)?;
    for (name, entries) in buckets {
        for (key, value) in entries {
            writer.put(key, value)?;
        }
        writer.end_bucket(name.as_bytes())?;
    }
    writer.finish().map(drop)
}

/// A database whose keys have one leaf for each of these pairs, from page 4 on.
#[cfg(test)]
pub(crate) fn with_leaves(pairs: &[(Vec<u8>, Vec<u8>)]) -> Vec<u8> {
    let mut file = database(5, 0, false);
    file.truncate(4 * PAGE);
    put(&mut file, 3 * PAGE + 10, pairs.len() as u64, 2);
    for (element, pair) in pairs.iter().enumerate() {
        let number = (file.len() / PAGE) as u64;
        put(
            &mut file,
            3 * PAGE + HEADER + element * ELEMENT + 8,
            number,
            8,
        );
        let mut leaf = page(number, LEAF, (pair.1.len() + 100) / PAGE);
        write(&mut leaf, std::slice::from_ref(pair), 0);
        file.extend(leaf);
    }
    let newest = meta(1, file.len() / PAGE);
    file[PAGE..2 * PAGE].copy_from_slice(&newest);
    file
}
