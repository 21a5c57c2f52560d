//! A parsed etcd database. Its keys can be iterated in order, alone or side by side with those of
//! another database.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};

use crate::auth::AuthData;
use crate::pages::{Bucket, Tree};
use crate::report::User;
use crate::scratch::SpillBuffer;
use crate::sorting::{SortedRows, Sorter};

/// The parts of an etcd database that a reader has selected with a `ReadFilter`. The keys are kept
/// in temporary files.
pub struct Database {
    /// The newest revision.
    pub revision: i64,
    /// The revision of the last compaction. The history before it is gone.
    pub compacted: i64,
    pub file_bytes: u64,
    /// The ID and the granted TTL in seconds of each lease, sorted by ID.
    pub leases: Vec<(i64, i64)>,
    /// etcd's users, sorted by name.
    pub users: Vec<User>,
    /// The authentication settings, users and roles, as etcd has stored them.
    pub auth: AuthData,
    pub(crate) tree: Tree,
    pub(crate) revisions: Sorter,
    pub(crate) values: Option<SpillBuffer>,
}

/// The state of a key after one put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// The revision of the put.
    pub mod_revision: i64,
    /// The revision that created the key.
    pub create_revision: i64,
    /// The number of puts since the key was created, including the first.
    pub version: i64,
    /// The id of the lease, or 0.
    pub lease: i64,
    pub value_bytes: u64,
    /// The bytes that the key, the value and etcd's metadata take in a database page.
    pub stored_bytes: u64,
    pub(crate) hash: u64,
    /// The offset of the value in the database's buffer of values.
    pub(crate) value_offset: u64,
}

impl Version {
    pub(crate) fn has_same_value(&self, other: &Version) -> bool {
        (self.hash, self.value_bytes) == (other.hash, other.value_bytes)
    }
}

/// One stored change of a key: a put, or a deletion if its `version` is 0.
pub(crate) struct StoredRevision {
    pub(crate) version: Version,
    /// etcd's sub-revision, which is the position of the change within its transaction.
    pub(crate) sub_revision: i64,
    pub(crate) page: u64,
}

impl StoredRevision {
    /// Returns the fields as an array for the sorter. The first two, the revision and the
    /// sub-revision, determine the sort order.
    pub(crate) fn to_sort_fields(&self) -> [i64; 10] {
        let version = &self.version;
        [
            version.mod_revision,
            self.sub_revision,
            self.page as i64,
            version.create_revision,
            version.version,
            version.lease,
            version.value_bytes as i64,
            version.stored_bytes as i64,
            version.hash as i64,
            version.value_offset as i64,
        ]
    }

    fn from_sort_fields(numbers: [i64; 10]) -> Self {
        let [
            mod_revision,
            sub,
            page,
            create_revision,
            version,
            lease,
            rest @ ..,
        ] = numbers;
        let [value_bytes, stored_bytes, hash, value_at] = rest.map(i64::cast_unsigned);
        let version = Version {
            mod_revision,
            create_revision,
            version,
            lease,
            value_bytes,
            stored_bytes,
            hash,
            value_offset: value_at,
        };
        StoredRevision {
            version,
            sub_revision: sub,
            page: page as u64,
        }
    }
}

/// The current and an earlier state of one key in a database.
#[derive(Clone, Copy, Debug, Default)]
pub struct Key {
    /// The key's current version, or `None` if it does not exist.
    pub current: Option<Version>,
    /// The key's version at the earlier revision that the caller asked for, or `None` if it did not
    /// exist at that revision.
    pub at_revision: Option<Version>,
    /// The revision of the last put or deletion. 0 if none is known.
    pub last_changed_revision: i64,
    /// The bytes that the key's old revisions take in the database.
    pub old_bytes: u64,
}

type KeyVisitor<'a, T> = &'a mut dyn FnMut(&[u8], T) -> io::Result<()>;

impl Database {
    /// Returns the total size of the database pages that are in use.
    pub fn live_bytes(&self) -> u64 {
        self.tree.contents.live_bytes
    }

    /// Whether authentication is enabled.
    pub fn has_auth(&self) -> bool {
        self.tree.contents.has_users
    }

    /// Returns the TTL in seconds with which the lease was granted, or `None` if it does not exist.
    pub fn lease_ttl(&self, id: i64) -> Option<i64> {
        let found = self.leases.binary_search_by_key(&id, |(id, _)| *id);
        found.ok().map(|at| self.leases[at].1)
    }

    /// Returns the value of a key's version, or `None` if the database was read without values.
    ///
    /// # Errors
    ///
    /// If a temporary file cannot be read.
    pub fn value(&self, version: &Version) -> io::Result<Option<Vec<u8>>> {
        let Some(values) = &self.values else {
            return Ok(None);
        };
        let mut value = vec![0; version.value_bytes as usize];
        values
            .range_reader(version.value_offset..values.length())
            .read_exact(&mut value)?;
        Ok(Some(value))
    }

    /// Calls `visit` for every key in order, including deleted keys whose history is not compacted
    /// yet. `earlier_revision` is the revision for [`Key::at_revision`].
    ///
    /// # Errors
    ///
    /// If `visit` fails, or a temporary file cannot be read.
    pub fn for_each_key(
        &self,
        earlier_revision: i64,
        visit: KeyVisitor<'_, Key>,
    ) -> io::Result<()> {
        let mut rows = self.revisions.sorted()?;
        while let Some(name) = rows.peek_key().map(<[u8]>::to_vec) {
            let key = self.read_key(&mut rows, &name, earlier_revision)?;
            if key.last_changed_revision > 0 {
                visit(&name, key)?;
            }
        }
        Ok(())
    }

    /// Returns a hash of all keys as they were at `revision`, or `None` if that revision is
    /// compacted or has not been reached. Hashes can be compared only within this process.
    ///
    /// # Errors
    ///
    /// If a temporary file cannot be read.
    pub fn digest(&self, revision: i64) -> io::Result<Option<u64>> {
        if !(self.compacted..=self.revision).contains(&revision) {
            return Ok(None);
        }
        let mut hasher = DefaultHasher::new();
        self.for_each_key(revision, &mut |name, key| {
            if let Some(it) = key.at_revision {
                (
                    name,
                    it.create_revision,
                    it.mod_revision,
                    it.version,
                    it.lease,
                    it.hash,
                )
                    .hash(&mut hasher);
            }
            Ok(())
        })?;
        Ok(Some(hasher.finish()))
    }

    /// Calls `visit` for every key of either database, in order, with its current version in `self`
    /// and its state in `other`. `earlier_revision` is the revision for [`Key::at_revision`] in
    /// `other`.
    pub(crate) fn zip_keys(
        &self,
        other: &Database,
        earlier_revision: i64,
        visit: KeyVisitor<'_, (Option<Version>, Key)>,
    ) -> io::Result<()> {
        let (mut own, mut others) = (self.revisions.sorted()?, other.revisions.sorted()?);
        while let Some(name) = own.peek_key().into_iter().chain(others.peek_key()).min() {
            let name = name.to_vec();
            let own_version = self.read_key(&mut own, &name, 0)?.current;
            visit(
                &name,
                (
                    own_version,
                    other.read_key(&mut others, &name, earlier_revision)?,
                ),
            )?;
        }
        Ok(())
    }

    fn read_key(
        &self,
        rows: &mut SortedRows<'_>,
        name: &[u8],
        earlier_revision: i64,
    ) -> io::Result<Key> {
        let mut key = Key::default();
        while let Some((_, numbers)) = rows.next_with_key(name)? {
            let StoredRevision { version, page, .. } =
                StoredRevision::from_sort_fields(numbers);
            // Skip records from free pages and other buckets. The root page counts, because bbolt
            // stores a bucket with few keys inline there.
            if !matches!(self.tree.bucket(page), Bucket::Keys | Bucket::Root) {
                continue;
            }
            key.current = Some(version).filter(|it| it.version > 0);
            key.last_changed_revision = version.mod_revision;
            key.old_bytes += version.stored_bytes;
            if key.last_changed_revision <= earlier_revision {
                key.at_revision = key.current;
            }
        }
        key.old_bytes -= key.current.map_or(0, |it| it.stored_bytes);
        Ok(key)
    }
}
