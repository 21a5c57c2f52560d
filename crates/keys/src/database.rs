//! A database that was read: its keys in their order, alone or beside those of another one.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};

use crate::auth::AuthData;
use crate::pages::{Bucket, Tree};
use crate::report::User;
use crate::scratch::Tape;
use crate::sorting::{Sorted, Sorter};

/// What was wanted of a database. The keys are in temporary files.
pub struct Database {
    /// The newest revision.
    pub revision: i64,
    /// What happened up to this revision is not known any more.
    pub compacted: i64,
    /// The length of the file.
    pub file_bytes: u64,
    /// The ids of all leases, in order, and for how many seconds each was granted.
    pub leases: Vec<(i64, i64)>,
    /// etcd's own users, by name.
    pub users: Vec<User>,
    /// All that it has about users and roles.
    pub auth: AuthData,
    pub(crate) tree: Tree,
    pub(crate) revisions: Sorter,
    pub(crate) values: Option<Tape>,
}

/// What a key was after one put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// The revision of the put.
    pub mod_revision: i64,
    /// The revision that created the key.
    pub create_revision: i64,
    /// How many puts there were since then.
    pub version: i64,
    /// The id of the lease, or 0.
    pub lease: i64,
    /// The length of the value.
    pub value_bytes: u64,
    /// What key, value and etcd's numbers take of a page.
    pub stored_bytes: u64,
    pub(crate) hash: u64,
    pub(crate) value_at: u64,
}

impl Version {
    pub(crate) fn has_value_of(&self, other: &Version) -> bool {
        (self.hash, self.value_bytes) == (other.hash, other.value_bytes)
    }
}

/// A put, or with version 0 a deletion.
pub(crate) struct Revision {
    pub(crate) version: Version,
    /// Its place in its transaction.
    pub(crate) sub: i64,
    pub(crate) page: u64,
}

impl Revision {
    /// The first two give the order.
    pub(crate) fn numbers(&self) -> [i64; 10] {
        let it = &self.version;
        [
            it.mod_revision,
            self.sub,
            self.page as i64,
            it.create_revision,
            it.version,
            it.lease,
            it.value_bytes as i64,
            it.stored_bytes as i64,
            it.hash as i64,
            it.value_at as i64,
        ]
    }

    fn of(numbers: [i64; 10]) -> Self {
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
            value_at,
        };
        Revision {
            version,
            sub,
            page: page as u64,
        }
    }
}

/// What a database knows of a key.
#[derive(Clone, Copy, Debug, Default)]
pub struct Key {
    /// `None` if the key does not exist.
    pub now: Option<Version>,
    /// The same at the revision that was asked for.
    pub then: Option<Version>,
    /// The revision of the last put or deletion. 0 if none is known.
    pub changed: i64,
    /// What its other revisions take, in bytes.
    pub old_bytes: u64,
}

type Each<'a, T> = &'a mut dyn FnMut(&[u8], T) -> io::Result<()>;

impl Database {
    /// The length of the pages in use.
    pub fn live_bytes(&self) -> u64 {
        self.tree.contents.live_bytes
    }

    /// Whether authentication is enabled.
    pub fn has_auth(&self) -> bool {
        self.tree.contents.has_users
    }

    /// For how many seconds a lease was granted, if it exists.
    pub fn lease(&self, id: i64) -> Option<i64> {
        let found = self.leases.binary_search_by_key(&id, |(id, _)| *id);
        found.ok().map(|at| self.leases[at].1)
    }

    /// The value, if values were wanted.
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
            .part(version.value_at..values.length())
            .read_exact(&mut value)?;
        Ok(Some(value))
    }

    /// Goes through all keys that have a revision, also deleted ones.
    ///
    /// # Errors
    ///
    /// Those of `each`, and if a temporary file cannot be read.
    pub fn keys(&self, then: i64, each: Each<'_, Key>) -> io::Result<()> {
        let mut rows = self.revisions.sorted()?;
        while let Some(name) = rows.key().map(<[u8]>::to_vec) {
            let key = self.gather(&mut rows, &name, then)?;
            if key.changed > 0 {
                each(&name, key)?;
            }
        }
        Ok(())
    }

    /// A hash of all keys as they were at a revision, comparable within this process. `None` if that revision
    /// is compacted or has not been reached.
    ///
    /// # Errors
    ///
    /// If a temporary file cannot be read.
    pub fn digest(&self, revision: i64) -> io::Result<Option<u64>> {
        if !(self.compacted..=self.revision).contains(&revision) {
            return Ok(None);
        }
        let mut hasher = DefaultHasher::new();
        self.keys(revision, &mut |name, key| {
            if let Some(it) = key.then {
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

    /// Goes through the keys of two databases side by side.
    pub(crate) fn beside(
        &self,
        other: &Database,
        then: i64,
        each: Each<'_, (Option<Version>, Key)>,
    ) -> io::Result<()> {
        let (mut own, mut others) = (self.revisions.sorted()?, other.revisions.sorted()?);
        while let Some(name) = own.key().into_iter().chain(others.key()).min() {
            let name = name.to_vec();
            let here = self.gather(&mut own, &name, 0)?.now;
            each(&name, (here, other.gather(&mut others, &name, then)?))?;
        }
        Ok(())
    }

    fn gather(&self, rows: &mut Sorted<'_>, name: &[u8], then: i64) -> io::Result<Key> {
        let mut key = Key::default();
        while let Some((_, numbers)) = rows.next_of(name)? {
            let Revision { version, page, .. } = Revision::of(numbers);
            // A few keys lie inside of the root.
            if !matches!(self.tree.bucket(page), Bucket::Keys | Bucket::Root) {
                continue;
            }
            key.now = Some(version).filter(|it| it.version > 0);
            key.changed = version.mod_revision;
            key.old_bytes += version.stored_bytes;
            if key.changed <= then {
                key.then = key.now;
            }
        }
        key.old_bytes -= key.now.map_or(0, |it| it.stored_bytes);
        Ok(key)
    }
}
