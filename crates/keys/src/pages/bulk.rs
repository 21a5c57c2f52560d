//! Reads the buckets of a bbolt file in key order, and bulk-loads a new file. Memory use does not
//! grow with the size of either file.

use std::fs::File;
use std::io::{self, BufWriter, Seek, SeekFrom, Write};

use super::{
    BRANCH, BUCKET, ELEMENT, HEADER, LEAF, LONGEST_PAGE, MAGIC, META, Meta, checksum,
    elements, pair, u16_at, u32_at, u64_at,
};
use crate::positioned::FileExt;

/// The page size of new files.
const DEFAULT_PAGE_SIZE: usize = 4096;
const META_KIND: u16 = 4;
const BBOLT_VERSION: u32 = 2;
/// The meta page's value for "no freelist is stored". bbolt then finds the free pages by scanning,
/// as it always does for etcd.
const NO_FREELIST: u64 = u64::MAX;
/// The maximum tree depth, which keeps a cycle in a damaged file from recursing forever. A tree of
/// 2^32 pages is far shallower.
const DEPTH_LIMIT: u8 = 16;

pub(crate) type Entry = (Vec<u8>, Vec<u8>);
pub(crate) type EntryVisitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>;

pub(crate) fn damaged_error() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the database is damaged")
}

fn child_page(branch: &[u8], element_offset: usize, depth: u8) -> io::Result<u64> {
    if depth >= DEPTH_LIMIT {
        return Err(damaged_error());
    }
    u64_at(branch, element_offset + 8).ok_or_else(damaged_error)
}

pub(crate) struct Reader<'a> {
    file: &'a File,
    meta: Meta,
}

impl<'a> Reader<'a> {
    pub(crate) fn open(file: &'a File) -> io::Result<Self> {
        let meta_at = |offset: usize| {
            let mut page = [0; META];
            file.read_exact_at(&mut page, offset as u64)
                .map(|()| Meta::read(&page))
        };
        let first = meta_at(0)?.ok_or_else(damaged_error)?;
        let meta = match meta_at(first.page_size)? {
            Some(second) if second.transaction > first.transaction => second,
            _ => first,
        };
        Ok(Reader { file, meta })
    }

    pub(crate) fn page_size(&self) -> usize {
        self.meta.page_size
    }

    pub(crate) fn has_freelist(&self) -> bool {
        self.meta.freelist != NO_FREELIST
    }

    /// Returns the name and header of each bucket. etcd has no nested buckets.
    pub(crate) fn buckets(&self) -> io::Result<Vec<Entry>> {
        self.collect(&self.meta.root.to_le_bytes())
    }

    /// Reads all entries of a bucket into memory. Use this only for small buckets.
    pub(crate) fn collect(&self, header: &[u8]) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        self.scan(header, &mut |key, value| {
            entries.push((key.to_vec(), value.to_vec()));
            Ok(())
        })?;
        Ok(entries)
    }

    pub(crate) fn scan(&self, header: &[u8], visit: EntryVisitor<'_>) -> io::Result<()> {
        match u64_at(header, 0).ok_or_else(damaged_error)? {
            0 => self.walk(header.get(BUCKET..).ok_or_else(damaged_error)?, 0, visit),
            root => self.walk(&self.page(root)?, 0, visit),
        }
    }

    /// Visits a sample of a bucket's entries, from leaves that are spread evenly over the bucket.
    pub(crate) fn sample(
        &self,
        header: &[u8],
        visit: EntryVisitor<'_>,
    ) -> io::Result<()> {
        match u64_at(header, 0).ok_or_else(damaged_error)? {
            0 => self.scan(header, visit),
            root => self.sample_below(root, 0, visit),
        }
    }

    fn sample_below(
        &self,
        page_number: u64,
        depth: u8,
        visit: EntryVisitor<'_>,
    ) -> io::Result<()> {
        const CHILDREN_PER_BRANCH: usize = 8;
        let page = self.page(page_number)?;
        if u16_at(&page, 8) == Some(LEAF) {
            return self.walk(&page, depth, visit);
        }
        let step = elements(&page).count().div_ceil(CHILDREN_PER_BRANCH).max(1);
        for element_offset in elements(&page).step_by(step) {
            self.sample_below(
                child_page(&page, element_offset, depth)?,
                depth + 1,
                visit,
            )?;
        }
        Ok(())
    }

    /// Counts a bucket's entries. Only the header of each leaf page is read.
    pub(crate) fn count(&self, header: &[u8]) -> io::Result<u64> {
        match u64_at(header, 0).ok_or_else(damaged_error)? {
            0 => Ok(self.collect(header)?.len() as u64),
            root => self.count_below(root, 0),
        }
    }

    fn count_below(&self, page_number: u64, depth: u8) -> io::Result<u64> {
        let offset = page_number.checked_mul(self.meta.page_size as u64);
        let mut header = [0; HEADER];
        self.file
            .read_exact_at(&mut header, offset.ok_or_else(damaged_error)?)?;
        if u16_at(&header, 8) == Some(LEAF) {
            return Ok(elements(&header).count() as u64);
        }
        let (branch, mut count) = (self.page(page_number)?, 0);
        for element_offset in elements(&branch) {
            count +=
                self.count_below(child_page(&branch, element_offset, depth)?, depth + 1)?;
        }
        Ok(count)
    }

    /// Returns the entries of the pages on the path to a bucket's last key, leaf level first. This
    /// is the state that a [`Writer`] has just before it ends the bucket.
    pub(crate) fn right_edge(&self, header: &[u8]) -> io::Result<Vec<Vec<Entry>>> {
        let (mut header, mut levels) = (header.to_vec(), Vec::new());
        for _ in 0..DEPTH_LIMIT {
            let root = u64_at(&header, 0)
                .filter(|root| *root != 0)
                .map(|root| self.page(root))
                .transpose()?;
            let Some(page) = root.filter(|page| u16_at(page, 8) == Some(BRANCH)) else {
                levels.insert(0, self.collect(&header)?);
                return Ok(levels);
            };
            let children = elements(&page).map(|at| {
                let key = page
                    .get(at + u32_at(&page, at)?..)?
                    .get(..u32_at(&page, at + 4)?)?;
                Some((key.to_vec(), page.get(at + 8..at + ELEMENT)?.to_vec()))
            });
            let mut children: Vec<Entry> =
                children.collect::<Option<_>>().ok_or_else(damaged_error)?;
            (_, header) = children.pop().ok_or_else(damaged_error)?;
            levels.insert(0, children);
        }
        Err(damaged_error())
    }

    fn walk(&self, page: &[u8], depth: u8, visit: EntryVisitor<'_>) -> io::Result<()> {
        for element_offset in elements(page) {
            if u16_at(page, 8) == Some(BRANCH) {
                let child = child_page(page, element_offset, depth)?;
                self.walk(&self.page(child)?, depth + 1, visit)?;
            } else {
                let (key, value, _) =
                    pair(page, element_offset).ok_or_else(damaged_error)?;
                visit(key, value)?;
            }
        }
        Ok(())
    }

    fn page(&self, number: u64) -> io::Result<Vec<u8>> {
        let size = self.meta.page_size;
        let (mut page, offset) = (
            vec![0; size],
            number.checked_mul(size as u64).ok_or_else(damaged_error)?,
        );
        self.file.read_exact_at(&mut page, offset)?;
        let length = (u32_at(&page, 12).unwrap_or_default() + 1) * size;
        if u64_at(&page, 0) != Some(number)
            || !matches!(u16_at(&page, 8), Some(BRANCH | LEAF))
            || length as u64 > LONGEST_PAGE
        {
            return Err(damaged_error());
        }
        page.resize(length, 0);
        self.file
            .read_exact_at(&mut page[size..], offset + size as u64)?;
        Ok(page)
    }
}

#[derive(Clone, Copy, PartialEq)]
enum PageKind {
    Leaf,
    /// A branch page, whose values are page numbers.
    Branch,
    /// The leaf page of the root bucket, whose values are bucket headers.
    Root,
}

fn encode_page(
    number: u64,
    kind: PageKind,
    entries: &[Entry],
    page_size: usize,
) -> Vec<u8> {
    let mut page = vec![0; HEADER + ELEMENT * entries.len()];
    for (at, (key, value)) in (HEADER..).step_by(ELEMENT).zip(entries) {
        let [offset, key_length, value_length] =
            [page.len() - at, key.len(), value.len()].map(|it| (it as u32).to_le_bytes());
        page.extend(key);
        if kind == PageKind::Branch {
            page[at..at + 8].copy_from_slice([offset, key_length].as_flattened());
            page[at + 8..at + ELEMENT].copy_from_slice(value);
        } else {
            let flags = u32::from(kind == PageKind::Root).to_le_bytes();
            page[at..at + ELEMENT].copy_from_slice(
                [flags, offset, key_length, value_length].as_flattened(),
            );
            page.extend(value);
        }
    }
    let overflow = (page.len().div_ceil(page_size) - 1) as u32;
    let flags = if kind == PageKind::Branch {
        BRANCH
    } else {
        LEAF
    };
    page[..8].copy_from_slice(&number.to_le_bytes());
    page[8..12].copy_from_slice(
        [flags, entries.len() as u16]
            .map(u16::to_le_bytes)
            .as_flattened(),
    );
    page[12..HEADER].copy_from_slice(&overflow.to_le_bytes());
    page
}

fn encoded_length(entries: &[Entry]) -> usize {
    HEADER
        + entries
            .iter()
            .map(|(key, value)| ELEMENT + key.len() + value.len())
            .sum::<usize>()
}

pub(crate) struct Writer {
    file: BufWriter<File>,
    page_size: usize,
    page_count: u64,
    /// The unwritten entries of each level of the current bucket, the leaves first.
    levels: Vec<Vec<Entry>>,
    buckets: Vec<Entry>,
}

impl Writer {
    pub(crate) fn new(file: File) -> io::Result<Self> {
        Self::with_page_size(file, DEFAULT_PAGE_SIZE)
    }

    pub(crate) fn with_page_size(file: File, page_size: usize) -> io::Result<Self> {
        let mut file = BufWriter::with_capacity(256 << 10, file);
        file.write_all(&vec![0; 2 * page_size])?;
        Ok(Writer {
            file,
            page_size,
            page_count: 2,
            levels: vec![Vec::new()],
            buckets: Vec::new(),
        })
    }

    /// Creates a writer that appends pages to an existing database. After [`Self::commit`], the
    /// database contains only the buckets written by this writer.
    pub(crate) fn append(database: &Reader<'_>) -> io::Result<Self> {
        let mut file = database.file.try_clone()?;
        let end = database.meta.length().ok_or_else(damaged_error)?;
        file.seek(SeekFrom::Start(end))?;
        Ok(Writer {
            file: BufWriter::new(file),
            page_size: database.meta.page_size,
            page_count: database.meta.pages,
            levels: vec![Vec::new()],
            buckets: Vec::new(),
        })
    }

    /// Continues a bucket of the database that is being appended to, from the bucket's
    /// [`Reader::right_edge`].
    pub(crate) fn resume_bucket(&mut self, right_edge: Vec<Vec<Entry>>) {
        self.levels = right_edge;
    }

    /// Adds an entry to the current bucket. Keys must be added in ascending order.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.push(0, (key.to_vec(), value.to_vec()))
    }

    /// Adds an entry to one level of the tree, and writes a page when it is full. bbolt needs at
    /// least two children in each branch, so two entries are always held back for the next page.
    fn push(&mut self, level: usize, entry: Entry) -> io::Result<()> {
        if level == self.levels.len() {
            self.levels.push(Vec::new());
        }
        let entries = &mut self.levels[level];
        entries.push(entry);
        let count = entries.len().saturating_sub(2);
        let pages =
            |count: usize| encoded_length(&entries[..count]).div_ceil(self.page_size);
        match count >= 2 && pages(count + 1) > pages(count) {
            true => self.flush(level, count),
            false => Ok(()),
        }
    }

    fn flush(&mut self, level: usize, count: usize) -> io::Result<()> {
        let mut entries: Vec<Entry> = self.levels[level].drain(..count).collect();
        let number = self.write(
            if level == 0 {
                PageKind::Leaf
            } else {
                PageKind::Branch
            },
            &entries,
        )?;
        self.push(
            level + 1,
            (entries.swap_remove(0).0, number.to_le_bytes().to_vec()),
        )
    }

    fn write(&mut self, kind: PageKind, entries: &[Entry]) -> io::Result<u64> {
        let number = self.page_count;
        let mut page = encode_page(number, kind, entries, self.page_size);
        page.resize(page.len().next_multiple_of(self.page_size), 0);
        self.page_count += (page.len() / self.page_size) as u64;
        self.file.write_all(&page).map(|()| number)
    }

    /// Ends the current bucket. As in bbolt, a small bucket is stored inline in its header.
    pub(crate) fn end_bucket(&mut self, name: &[u8]) -> io::Result<()> {
        let mut header = vec![0; BUCKET];
        if self.levels.len() == 1 && encoded_length(&self.levels[0]) <= self.page_size / 4
        {
            header.extend(encode_page(
                0,
                PageKind::Leaf,
                &self.levels[0],
                self.page_size,
            ));
        } else {
            let mut level = 0;
            while level == 0
                || level + 1 < self.levels.len()
                || self.levels[level].len() > 1
            {
                self.flush(level, self.levels[level].len())?;
                level += 1;
            }
            header[..8].copy_from_slice(&self.levels[level][0].1);
        }
        self.levels = vec![Vec::new()];
        self.buckets.push((name.to_vec(), header));
        Ok(())
    }

    /// Completes a new database, and returns its file.
    pub(crate) fn finish(self) -> io::Result<File> {
        self.write_roots(2, |_| Ok(()))
    }

    /// Makes the appended pages the current state of `database`, and syncs the file.
    pub(crate) fn commit(self, database: &Reader<'_>) -> io::Result<()> {
        self.write_roots(database.meta.transaction + 1, File::sync_all)?
            .sync_all()
    }

    /// Writes the root bucket and then both meta pages, overwriting the older meta page first.
    /// `barrier` runs before each meta page is written.
    fn write_roots(
        mut self,
        first_transaction: u64,
        barrier: fn(&File) -> io::Result<()>,
    ) -> io::Result<File> {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort();
        let root = self.write(PageKind::Root, &buckets)?;
        let file = self.file.into_inner()?;
        for transaction in first_transaction..first_transaction + 2 {
            barrier(&file)?;
            let number = transaction % 2;
            let mut page = [number, META_KIND.into()].map(u64::to_le_bytes).concat();
            page.extend(
                [MAGIC, BBOLT_VERSION, self.page_size as u32, 0]
                    .map(u32::to_le_bytes)
                    .as_flattened(),
            );
            page.extend(
                [root, 0, NO_FREELIST, self.page_count, transaction]
                    .map(u64::to_le_bytes)
                    .as_flattened(),
            );
            page.extend(checksum(&page[HEADER..]).to_le_bytes());
            file.write_all_at(&page, number * self.page_size as u64)?;
        }
        Ok(file)
    }
}
