//! Decodes the records that etcd stores in bbolt pages (see etcd's `server/storage/schema`,
//! `mvccpb`, `leasepb` and `authpb`).
//!
//! The file is read as a stream. Free pages look like pages in use, and which are which is known
//! only at the end of the file. So each record is kept with its page number, and records from free
//! pages are filtered out afterwards.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};
use std::sync::LazyLock;

use prost::Message;
use sha2::{Digest, Sha256};

use crate::auth::{AuthData, StoredUser};
use crate::database::{StoredRevision, Version};
use crate::pages::{Bucket, Pages, Pair};
use crate::report::User;
use crate::scratch::SpillBuffer;
use crate::sorting::Sorter;
use crate::{Database, KeysError, Scratch};

/// How many bytes are read at a time. This is a multiple of every page size, so a snapshot's
/// trailing checksum is never split across two reads.
const READ_CHUNK_BYTES: usize = 256 << 10;
const MIN_PAGE_SIZE: usize = 512;

/// The hasher with which values are compared. Its key is random, so no client can craft two values
/// that collide.
static VALUE_HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// Selects which keys to keep while reading a database, and how to read it.
#[derive(Clone, Debug, Default)]
pub struct ReadFilter {
    /// Only keys with this prefix are kept.
    pub prefix: Vec<u8>,
    /// Further prefixes whose keys are kept too.
    pub more_prefixes: Vec<Vec<u8>>,
    /// Whether `prefix` must match the whole key.
    pub is_exact: bool,
    /// Whether values are kept too. They take up space in a temporary file.
    pub keeps_values: bool,
    /// Whether the input stream verifies the snapshot's checksum itself, so that the reader can
    /// skip it.
    pub skips_checksum: bool,
}

impl ReadFilter {
    pub(crate) fn includes(&self, key: &[u8]) -> bool {
        let rest = key.strip_prefix(&self.prefix[..]);
        rest.is_some_and(|rest| rest.is_empty() || !self.is_exact)
            || self.more_prefixes.iter().any(|it| key.starts_with(it))
    }

    /// Selects the single `key` with its value if one is given, and otherwise the keys with
    /// `prefix`. Both are escaped as described in [`crate::text`].
    pub fn for_prefix_or_key(prefix: &str, key: Option<&str>, values: bool) -> Self {
        ReadFilter {
            prefix: crate::text::unescape(key.unwrap_or(prefix)),
            is_exact: key.is_some(),
            keeps_values: values || key.is_some(),
            ..ReadFilter::default()
        }
    }
}

#[derive(Message)]
pub(crate) struct StoredKey {
    #[prost(bytes, tag = 1)]
    pub(crate) key: Vec<u8>,
    #[prost(int64, tag = 2)]
    pub(crate) create_revision: i64,
    #[prost(int64, tag = 3)]
    pub(crate) mod_revision: i64,
    #[prost(int64, tag = 4)]
    pub(crate) version: i64,
    #[prost(bytes, tag = 5)]
    pub(crate) value: Vec<u8>,
    #[prost(int64, tag = 6)]
    pub(crate) lease: i64,
}

#[derive(Message)]
pub(crate) struct StoredLease {
    #[prost(int64, tag = 1)]
    pub(crate) id: i64,
    #[prost(int64, tag = 2)]
    pub(crate) ttl: i64,
}

/// Parses a key of the `key` bucket into its main revision, its sub-revision, and whether it is a
/// tombstone.
pub(crate) fn parse_revision_key(name: &[u8]) -> Option<(i64, i64, bool)> {
    let (main, rest) = name.split_first_chunk()?;
    let (sub, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
    // A user name can have the same length and layout, but begins with a letter.
    let is_revision = main[0] < b' ' && matches!(mark, b"" | b"t");
    is_revision.then(|| {
        (
            i64::from_be_bytes(*main),
            i64::from_be_bytes(*sub),
            mark == b"t",
        )
    })
}

/// The records collected from all pages, including free pages.
struct PageRecords<'a> {
    filter: &'a ReadFilter,
    revisions: Sorter,
    values: SpillBuffer,
    /// The entries of buckets other than `key`, and the newest revision on each page.
    other_records: SpillBuffer,
}

impl PageRecords<'_> {
    fn add_pair(&mut self, pair: &Pair<'_>) -> io::Result<()> {
        let (page, inline_bucket) = (pair.page as i64, pair.inside as i64);
        // `etcdutl snapshot restore --bump-revision` stores the new revision with an empty record.
        if let (Some((main @ 1.., 0, false)), []) =
            (parse_revision_key(pair.key), pair.value)
        {
            return self
                .other_records
                .append_record(&[page, inline_bucket, main, 0], &[]);
        }
        let decoded =
            parse_revision_key(pair.key).and_then(|(main, sub, is_tombstone)| {
                let stored = StoredKey::decode(pair.value).ok()?;
                let is_consistent = match is_tombstone {
                    true => stored.version == 0,
                    false => stored.version > 0 && stored.mod_revision == main,
                };
                (is_consistent && main > 0 && !stored.key.is_empty())
                    .then_some((main, sub, stored))
            });
        let Some((main, sub, stored)) = decoded else {
            let numbers = [page, inline_bucket, 0, pair.key.len() as i64];
            return self
                .other_records
                .append_record(&numbers, &[pair.key, pair.value].concat());
        };
        if pair.is_last {
            self.other_records
                .append_record(&[page, inline_bucket, main, 0], &[])?;
        }
        if !self.filter.includes(&stored.key) {
            return Ok(());
        }
        let version = Version {
            mod_revision: main,
            create_revision: stored.create_revision,
            version: stored.version,
            lease: stored.lease,
            value_bytes: stored.value.len() as u64,
            stored_bytes: pair.bytes(),
            hash: VALUE_HASHER.hash_one(&stored.value),
            value_offset: self.values.length(),
        };
        if self.filter.keeps_values {
            self.values.append(&stored.value)?;
        }
        let revision = StoredRevision {
            version,
            sub_revision: sub,
            page: pair.page,
        };
        self.revisions.add((stored.key, revision.to_sort_fields()))
    }
}

impl Database {
    /// Reads a snapshot, or a copy of `member/snap/db`.
    ///
    /// # Errors
    ///
    /// If the data is damaged or truncated, or there is no space for temporary files.
    pub fn read(
        data: &mut dyn Read,
        filter: &ReadFilter,
        scratch: &Scratch,
    ) -> Result<Self, KeysError> {
        let mut records = PageRecords {
            filter,
            revisions: Sorter::new(scratch),
            values: SpillBuffer::new(scratch),
            other_records: SpillBuffer::new(scratch),
        };
        let (mut pages, mut sum, mut length) = (Pages::default(), Sha256::new(), 0);
        let mut piece = Vec::with_capacity(READ_CHUNK_BYTES);
        let checksum = loop {
            piece.clear();
            let read = data.take(READ_CHUNK_BYTES as u64).read_to_end(&mut piece);
            read.map_err(|why| KeysError::ReadFailed(length + piece.len() as u64, why))?;
            let (whole_pages, rest) =
                piece.split_at(piece.len() - piece.len() % MIN_PAGE_SIZE);
            length += whole_pages.len() as u64;
            if !filter.skips_checksum {
                sum.update(whole_pages);
            }
            pages.visit(whole_pages, Some(&mut |pair| records.add_pair(pair)))?;
            if piece.len() < READ_CHUNK_BYTES || pages.is_other {
                break rest;
            }
        };
        records.revisions.end_run()?;
        let mut database = Database {
            // A cluster that was never written to is at revision 1.
            revision: 1,
            compacted: 0,
            file_bytes: length,
            leases: Vec::new(),
            users: Vec::new(),
            auth: AuthData::default(),
            tree: pages.tree()?,
            revisions: records.revisions,
            values: filter.keeps_values.then_some(records.values),
        };
        database.load_live_records(&records.other_records)?;
        match filter.skips_checksum
            || checksum.is_empty()
            || *checksum == sum.finalize()[..]
        {
            true => Ok(database),
            false => Err(KeysError::Checksum(length)),
        }
    }

    /// Loads the revision, leases and auth data from the collected records, ignoring records from
    /// free pages.
    fn load_live_records(&mut self, others: &SpillBuffer) -> Result<(), KeysError> {
        let mut records = others.records(0..others.length());
        while let Some(([page, inline_bucket, newest, key_length], pair)) =
            records.next()?
        {
            let (key, value) = pair.split_at(key_length as usize);
            let damaged = |what| self.tree.damaged(page as u64, what);
            let bucket = match self.tree.bucket(page as u64) {
                Bucket::Root => Bucket::numbered(inline_bucket),
                bucket => bucket,
            };
            match (bucket, key) {
                (Bucket::Keys, _) if newest == 0 => {
                    return Err(damaged("has a damaged key"));
                }
                (Bucket::Keys, _) => self.revision = self.revision.max(newest),
                (Bucket::Meta, b"scheduledCompactRev" | b"finishedCompactRev") => {
                    let (main, ..) = parse_revision_key(value)
                        .ok_or_else(|| damaged("has a damaged revision"))?;
                    self.compacted = self.compacted.max(main);
                }
                (Bucket::Leases, _) => {
                    let lease = StoredLease::decode(value)
                        .map_err(|_| damaged("has a damaged lease"))?;
                    self.leases.push((lease.id, lease.ttl));
                }
                (Bucket::Users, _) => {
                    let user = StoredUser::decode(value)
                        .map_err(|_| damaged("has a damaged user"))?;
                    self.users.push(User {
                        name: crate::text::escape_bytes(key),
                        roles: user.roles,
                    });
                    self.auth.users.insert(key.to_vec(), value.to_vec());
                }
                (Bucket::Roles, _) => {
                    self.auth.roles.insert(key.to_vec(), value.to_vec());
                }
                (Bucket::Auth, _) => {
                    self.auth.settings.insert(key.to_vec(), value.to_vec());
                }
                _ => {}
            }
        }
        // A compaction can remove the newest revision, if that revision deleted a key.
        self.revision = self.revision.max(self.compacted);
        self.leases.sort_unstable();
        self.users.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(())
    }
}
