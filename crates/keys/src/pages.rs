//! What a copy of etcd's database says about itself, read while it passes by.
//!
//! The file is a tree of pages (bbolt: `internal/common/page.go`, `meta.go`, `bucket.go`). Its first
//! two pages name the root. etcd does not store which pages are free, so those in use are found from
//! the root. Numbers have the byte order of the machine that wrote them. All that etcd supports are
//! little-endian.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;

use crate::KeysError;

pub(crate) mod bulk;
pub mod in_place;
#[doc(hidden)]
pub mod sample;

/// The length of a page's header: its own number, kind, count of elements, and how many more pages it
/// takes.
const HEADER: usize = 16;
/// The length of an element's header, in each kind of page.
const ELEMENT: usize = 16;
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const MAGIC: u32 = 0xED0C_DAED;
/// What a bucket has before its page, if that lies inside of another one.
const BUCKET: usize = 16;
/// How much of the first page names the root. The last eight bytes are a checksum.
const META: usize = 80;
const PAGE_SIZES: std::ops::RangeInclusive<usize> = 1024..=65536;
/// A leaf has a few values of some megabytes at most. A header that claims more must not fill the memory.
const LONGEST_PAGE: u64 = 256 << 20;
/// How many long pages may claim the same place. All but one of them are free.
const OVERLAPS: usize = 1024;

/// The key of [`Contents::applied_index`]. Its value follows it directly, in big-endian order.
pub const APPLIED_INDEX_KEY: &[u8] = b"consistent_index";

/// So many bytes from the beginning tell the length of each database.
pub const BEGINNING: usize = *PAGE_SIZES.end() + META;

/// What is in a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The length of the pages in use, in bytes. A defragmentation frees the others.
    pub live_bytes: u64,
    /// Whether etcd's own users are on.
    pub has_users: bool,
    /// The version of the cluster, such as `3.5.0`. Its members had this minor version.
    pub cluster_version: Option<String>,
    /// The raft index of the last entry that was applied to it.
    pub applied_index: u64,
    /// The term of that entry. 0 before etcd 3.5.
    pub applied_term: u64,
    /// The offset of the page that stores them.
    pub applied_page_offset: u64,
}

/// The newest state that the first pages name.
#[derive(Clone, Copy, Debug)]
struct Meta {
    page_size: usize,
    root: u64,
    /// The page with the list of free pages, which etcd stores only on other systems than Linux.
    freelist: u64,
    /// The number of pages that were ever in use.
    pages: u64,
    transaction: u64,
}

/// What a page is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bucket {
    Free,
    /// The list of buckets.
    Root,
    Keys,
    Leases,
    Auth,
    Users,
    Roles,
    Meta,
    Other,
}

impl Bucket {
    const NAMES: [(&[u8], Bucket); 6] = [
        (b"key", Bucket::Keys),
        (b"lease", Bucket::Leases),
        (b"auth", Bucket::Auth),
        (b"authUsers", Bucket::Users),
        (b"authRoles", Bucket::Roles),
        (b"meta", Bucket::Meta),
    ];

    fn named(name: &[u8]) -> Self {
        let found = Self::NAMES.iter().find(|it| it.0 == name);
        found.map_or(Bucket::Other, |it| it.1)
    }

    pub(crate) fn numbered(number: i64) -> Self {
        let found = Self::NAMES.iter().find(|it| it.1 as i64 == number);
        found.map_or(Bucket::Other, |it| it.1)
    }
}

/// An entry of a page that may be free.
pub(crate) struct Pair<'a> {
    pub(crate) page: u64,
    /// Its bucket, if that lies inside of the page.
    pub(crate) inside: Bucket,
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    pub(crate) is_last: bool,
}

impl Pair<'_> {
    pub(crate) fn bytes(&self) -> u64 {
        (ELEMENT + self.key.len() + self.value.len()) as u64
    }
}

type Visitor<'a> = Option<&'a mut dyn FnMut(&Pair<'_>) -> io::Result<()>>;

/// Reads a database piece by piece. Memory grows by some bytes for each page.
#[derive(Clone, Debug, Default)]
pub struct Pages {
    /// The data from the page `first` on.
    window: Vec<u8>,
    first: u64,
    /// Pages whose end has not come yet. A free one can claim others that are in use.
    open: Vec<Range<u64>>,
    meta: Option<Meta>,
    /// How many pages each one takes. 0 if it is not the first one of them.
    taken: Vec<u32>,
    /// Pages that name others, or are damaged.
    nodes: BTreeMap<u64, Node>,
    /// Whether the data is no database.
    pub(crate) is_other: bool,
}

/// What a page says beside its pairs.
#[derive(Clone, Debug, Default, PartialEq)]
struct Node {
    below: Vec<u32>,
    buckets: Vec<(u64, Bucket)>,
    has_users: bool,
    cluster_version: Option<String>,
    applied_index: u64,
    applied_term: u64,
    is_damaged: bool,
}

/// The pages in use.
pub(crate) struct Tree {
    pub(crate) contents: Contents,
    page_size: u64,
    buckets: Vec<Bucket>,
}

impl Tree {
    pub(crate) fn bucket(&self, page: u64) -> Bucket {
        self.buckets
            .get(page as usize)
            .copied()
            .unwrap_or(Bucket::Free)
    }

    pub(crate) fn damaged(&self, page: u64, what: &'static str) -> KeysError {
        let byte = page.saturating_mul(self.page_size);
        KeysError::Damaged { page, byte, what }
    }
}

fn number<const N: usize>(data: &[u8], at: usize) -> Option<[u8; N]> {
    data.get(at..at.checked_add(N)?)?.try_into().ok()
}

fn u16_at(data: &[u8], at: usize) -> Option<u16> {
    number(data, at).map(u16::from_le_bytes)
}

fn u32_at(data: &[u8], at: usize) -> Option<usize> {
    number(data, at)
        .map(u32::from_le_bytes)
        .and_then(|it| it.try_into().ok())
}

fn u64_at(data: &[u8], at: usize) -> Option<u64> {
    number(data, at).map(u64::from_le_bytes)
}

impl Meta {
    fn read(page: &[u8]) -> Option<Self> {
        let is_one = number(page, HEADER).map(u32::from_le_bytes) == Some(MAGIC)
            && u64_at(page, META - 8) == Some(checksum(page.get(HEADER..META - 8)?));
        let page_size = u32_at(page, 24).filter(|_| is_one)?;
        let is_possible = page_size.is_power_of_two() && PAGE_SIZES.contains(&page_size);
        is_possible.then_some(Meta {
            page_size,
            root: u64_at(page, 32)?,
            freelist: u64_at(page, 48)?,
            pages: u64_at(page, 56)?,
            transaction: u64_at(page, 64)?,
        })
    }

    fn length(self) -> Option<u64> {
        self.pages.checked_mul(self.page_size as u64)
    }
}

/// The length of a database in bytes, without what may follow it. `None` if the data does not begin
/// like a database. Needs [`BEGINNING`], unless the whole database is shorter.
pub fn database_length(beginning: &[u8]) -> Option<u64> {
    let first = Meta::read(beginning)?;
    let second = beginning.get(first.page_size..).and_then(Meta::read);
    let newest = second.filter(|it| it.transaction > first.transaction);
    newest.unwrap_or(first).length()
}

/// The members that a database lists, each as etcd's JSON. Only the pages of that bucket are read.
///
/// # Errors
///
/// If the file cannot be read, or the database is damaged.
pub fn read_members(database: &File) -> io::Result<Vec<Vec<u8>>> {
    let reader = bulk::Reader::open(database)?;
    for (name, header) in reader.buckets()? {
        if name == b"members" {
            let members = reader.collect(&header)?;
            return Ok(members.into_iter().map(|(_, json)| json).collect());
        }
    }
    Ok(Vec::new())
}

/// FNV-1a.
fn checksum(data: &[u8]) -> u64 {
    data.iter().fold(0xcbf2_9ce4_8422_2325, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// The elements of a page: where each one begins.
fn elements(page: &[u8]) -> impl Iterator<Item = usize> {
    let count = u16_at(page, 10).unwrap_or_default();
    (0..usize::from(count)).map(|element| HEADER + element * ELEMENT)
}

/// Key, value, and whether the value is a bucket.
fn pair(page: &[u8], at: usize) -> Option<(&[u8], &[u8], bool)> {
    let key = at.checked_add(u32_at(page, at + 4)?)?;
    let value = key.checked_add(u32_at(page, at + 8)?)?;
    let end = value.checked_add(u32_at(page, at + 12)?)?;
    let is_bucket = u32_at(page, at)? & 1 == 1;
    Some((page.get(key..value)?, page.get(value..end)?, is_bucket))
}

impl Node {
    fn read_branch(&mut self, page: &[u8]) {
        let below = elements(page).map(|at| u32::try_from(u64_at(page, at + 8)?).ok());
        self.below = below.collect::<Option<_>>().unwrap_or_default();
        self.below.shrink_to_fit();
        self.is_damaged = self.below.is_empty();
    }

    /// Only leaves of the root have buckets. The small ones lie inside, as a leaf with a `name`.
    fn read_leaf(
        &mut self,
        number: u64,
        page: &[u8],
        name: &[u8],
        visitor: &mut Visitor<'_>,
    ) -> io::Result<()> {
        let (mut elements, mut room) = (elements(page).peekable(), page.len());
        while let Some(at) = elements.next() {
            let fitting = pair(page, at).filter(|it| it.0.len() + it.1.len() <= room);
            let Some((key, value, is_bucket)) = fitting else {
                self.is_damaged = true;
                break;
            };
            room -= key.len() + value.len();
            match (name, key) {
                (b"", [_, ..]) if is_bucket => {
                    match u64_at(value, 0).zip(value.get(BUCKET..)) {
                        Some((0, inside)) => {
                            self.read_leaf(number, inside, key, visitor)?
                        }
                        Some((root, _)) => self.buckets.push((root, Bucket::named(key))),
                        None => self.is_damaged = true,
                    }
                    continue;
                }
                (b"auth", b"authEnabled") => self.has_users = value == [1],
                (b"meta", APPLIED_INDEX_KEY) => {
                    self.applied_index = value.try_into().map_or(0, u64::from_be_bytes)
                }
                (b"meta", b"term") => {
                    self.applied_term = value.try_into().map_or(0, u64::from_be_bytes)
                }
                (b"cluster", b"clusterVersion") => {
                    self.cluster_version = Some(String::from_utf8_lossy(value).into());
                }
                _ => {}
            }
            if let Some(visit) = visitor {
                visit(&Pair {
                    page: number,
                    inside: Bucket::named(name),
                    key,
                    value,
                    is_last: elements.peek().is_none(),
                })?;
            }
        }
        Ok(())
    }
}

impl Pages {
    /// Reads a whole file.
    ///
    /// # Errors
    ///
    /// Those of the reader.
    pub fn read(mut file: impl io::Read) -> io::Result<Self> {
        let (mut pages, mut piece) = (Pages::default(), vec![0; 1 << 20]);
        loop {
            match file.read(&mut piece)? {
                0 => return Ok(pages),
                length => pages.feed(&piece[..length]),
            }
        }
    }

    /// Takes the next part of the database.
    pub fn feed(&mut self, piece: &[u8]) {
        // Only a visitor can fail.
        let _ = self.visit(piece, None);
    }

    /// The same, and shows the pairs of each leaf that is complete.
    pub(crate) fn visit(
        &mut self,
        mut piece: &[u8],
        mut visitor: Visitor<'_>,
    ) -> io::Result<()> {
        while !piece.is_empty() && !self.is_other {
            let size = self.meta.map_or(META, |meta| meta.page_size);
            let missing = size - self.window.len() % size;
            let (next, rest) = piece.split_at(missing.min(piece.len()));
            self.window.extend_from_slice(next);
            piece = rest;
            if next.len() < missing {
                break;
            }
            if self.meta.is_none() {
                self.meta = Meta::read(&self.window);
                self.is_other = self.meta.is_none();
                continue;
            }
            self.note_header(size, visitor.is_some());
            self.read_complete(size, &mut visitor)?;
        }
        Ok(())
    }

    /// Looks at the page that has just come.
    fn note_header(&mut self, size: usize, wants_pairs: bool) {
        let page = &self.window[self.window.len() - size..];
        let number = self.taken.len() as u64;
        if number == 1 {
            let before = self.meta.map_or(0, |meta| meta.transaction);
            let newer = Meta::read(page)
                .filter(|it| it.transaction > before && it.page_size == size);
            self.meta = newer.or(self.meta);
        }
        // Client data inside of a long page has no such header, or belongs to no tree.
        let kind = u16_at(page, 8).filter(|_| u64_at(page, 0) == Some(number));
        let taken = u32_at(page, 12).unwrap_or_default() as u64 + 1;
        let has_buckets = page[HEADER] & 1 == 1;
        let can_be_held =
            taken * size as u64 <= LONGEST_PAGE && self.open.len() < OVERLAPS;
        self.taken.push(match kind {
            Some(LEAF) if !wants_pairs && !has_buckets => taken as u32,
            Some(BRANCH | LEAF) if can_be_held => {
                self.open.push(number..number + taken);
                taken as u32
            }
            _ => 0,
        });
    }

    /// Reads the pages that end here.
    fn read_complete(
        &mut self,
        size: usize,
        visitor: &mut Visitor<'_>,
    ) -> io::Result<()> {
        let end = self.taken.len() as u64;
        for Range { start, .. } in self.open.extract_if(.., |it| it.end == end) {
            let page = &self.window[(start - self.first) as usize * size..];
            let mut node = Node::default();
            match u16_at(page, 8) {
                Some(BRANCH) => node.read_branch(page),
                _ => node.read_leaf(start, page, b"", visitor)?,
            }
            if node != Node::default() {
                self.nodes.insert(start, node);
            }
        }
        let needed = self.open.first().map_or(end, |it| it.start);
        self.window.drain(..(needed - self.first) as usize * size);
        self.first = needed;
        Ok(())
    }

    /// What is in the database. Call it after all of its data.
    ///
    /// # Errors
    ///
    /// If it is no database, or pages are missing.
    pub fn finish(self) -> Result<Contents, KeysError> {
        self.tree().map(|tree| tree.contents)
    }

    pub(crate) fn tree(mut self) -> Result<Tree, KeysError> {
        let meta = self.meta.ok_or(KeysError::NoDatabase)?;
        let mut tree = Tree {
            contents: Contents::default(),
            page_size: meta.page_size as u64,
            buckets: vec![Bucket::Free; self.taken.len().min(meta.pages as usize)],
        };
        // The first two pages are always in use.
        let (mut live, mut next) = (2, vec![(meta.root, Bucket::Root)]);
        while let Some((page, bucket)) = next.pop() {
            let first = page as usize;
            let taken = self.taken.get(first).map_or(0, |it| *it as usize);
            let Some(own @ [_, ..]) = tree.buckets.get_mut(first..first + taken) else {
                return Err(tree.damaged(page, "is missing"));
            };
            if own.iter().any(|it| *it != Bucket::Free) {
                return Err(
                    tree.damaged(page, "is used twice, so another one is missing")
                );
            }
            // What looks like a page inside of this one is none.
            own.fill(Bucket::Other);
            own[0] = bucket;
            live += taken as u64;
            let Some(node) = self.nodes.remove(&page) else {
                continue;
            };
            if node.is_damaged {
                return Err(tree.damaged(page, "has an entry that does not fit into it"));
            }
            next.extend(node.below.iter().map(|it| (u64::from(*it), bucket)));
            next.extend(node.buckets);
            let contents = &mut tree.contents;
            contents.has_users |= node.has_users;
            if node.applied_index > 0 {
                contents.applied_index = node.applied_index;
                contents.applied_term = node.applied_term;
                contents.applied_page_offset = page * tree.page_size;
            }
            contents.cluster_version =
                contents.cluster_version.take().or(node.cluster_version);
        }
        tree.contents.live_bytes = live * tree.page_size;
        Ok(tree)
    }
}

#[cfg(test)]
mod tests {
    use super::sample::{PAGE, database};
    use super::*;

    #[test]
    fn contents() {
        for has_users in [false, true] {
            for size in [1, 1000, PAGE, 1 << 20] {
                let mut pages = Pages::default();
                let database = database(7, 2, has_users);
                database.chunks(size).for_each(|it| pages.feed(it));
                // The checksum after it.
                pages.feed(&[9; 32]);
                let expected = Contents {
                    live_bytes: 7 * PAGE as u64,
                    has_users,
                    cluster_version: Some("3.5.0".to_owned()),
                    ..Contents::default()
                };
                assert_eq!(pages.finish().unwrap(), expected, "{size}");
            }
        }
    }

    #[test]
    fn what_is_missing() {
        let whole = database(7, 1, false);
        assert_eq!(database_length(&whole), Some(8 * PAGE as u64));
        assert_eq!(database_length(&whole[..META - 1]), None);
        assert_eq!(database_length(&[7; 9000]), None);
        let judge = |data: &[u8]| {
            let mut pages = Pages::default();
            pages.feed(data);
            pages
                .finish()
                .map_err(|why| why.to_string().contains("missing"))
        };
        assert_eq!(judge(&whole[..6 * PAGE]), Err(true));
        assert_eq!(judge(&whole[..2 * PAGE]), Err(true));
        assert_eq!(judge(b"hello"), Err(false));
        let mut torn = whole.clone();
        torn[4 * PAGE] = 5;
        assert_eq!(judge(&torn), Err(true));
        // A page that is below itself.
        let mut endless = whole;
        endless[3 * PAGE + HEADER + 8] = 3;
        assert_eq!(judge(&endless), Err(true));
    }
}
