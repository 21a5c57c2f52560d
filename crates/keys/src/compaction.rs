//! Scans a streamed snapshot for a revision at which a compaction loses no key.
//!
//! etcd#22376: a compaction at exactly the revision of a transaction that has deleted a key and put
//! it again drops that key's current value. A watch would also reveal such a transaction, but etcd
//! loads all later history into memory to serve a watch.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::RangeInclusive;

use prost::Message;

use crate::pages::{Pages, Pair};
use crate::reading::parse_revision_key;

/// How many revisions are considered, counting back from the requested one. The search is limited,
/// because no revision is safe if a client deletes and recreates its keys in every transaction.
const REVISIONS_TO_TRY: i64 = 16;

/// The most deleted keys that are tracked per revision, since a range delete can have millions. A
/// revision that reaches this number is assumed to have deleted every key.
const MAX_DELETED_KEYS: usize = 50_000;

/// Why no safe revision for a compaction was found.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompactionError {
    /// The snapshot is not a complete database.
    #[error(
        "cannot choose a revision for the compaction, since the snapshot is unreadable: {0}"
    )]
    Unreadable(String),
    /// Neither the given revision nor any of those shortly before it is safe.
    #[error(
        "each of the {REVISIONS_TO_TRY} revisions up to {0} deletes a key and puts it again, and a compaction \
         there would lose it (etcd#22376). Delete any key, or raise etcd.quota"
    )]
    NoSafeRevision(i64),
}

/// The key of etcd's `KeyValue`, for decoding it without copying its value.
#[derive(Message)]
struct KeyOnly {
    #[prost(bytes, tag = 1)]
    key: Vec<u8>,
}

/// The hashes of the keys that one revision deletes and puts. The puts need no limit, because they
/// all fit into one etcd request.
#[derive(Debug, Default)]
struct Transaction {
    deleted: HashSet<u64>,
    put: HashSet<u64>,
}

impl Transaction {
    fn may_recreate_a_key(&self) -> bool {
        if self.deleted.len() >= MAX_DELETED_KEYS {
            !self.put.is_empty()
        } else {
            !self.deleted.is_disjoint(&self.put)
        }
    }
}

/// Searches one snapshot for a revision that is safe to compact at. It needs no disk space, and
/// only a few bytes of memory per database page.
#[derive(Debug)]
pub struct SafeRevisionSearch {
    candidates: RangeInclusive<i64>,
    pages: Pages,
    hasher: RandomState,
    transactions: BTreeMap<i64, Transaction>,
}

impl SafeRevisionSearch {
    /// Starts a search for the newest safe revision up to `requested_revision`. The snapshot must
    /// contain the revision `requested_revision`.
    #[must_use]
    pub fn new(requested_revision: i64) -> Self {
        SafeRevisionSearch {
            candidates: requested_revision
                .saturating_sub(REVISIONS_TO_TRY - 1)
                .max(1)..=requested_revision,
            pages: Pages::default(),
            hasher: RandomState::new(),
            transactions: BTreeMap::new(),
        }
    }

    /// Processes the next chunk of the snapshot.
    pub fn feed(&mut self, piece: &[u8]) {
        // Records on bbolt's free pages are included too. That is harmless, because they are either
        // copies of live records or already compacted.
        let mut record = |pair: &Pair<'_>| {
            if let Some((main, _, is_deletion)) = parse_revision_key(pair.key)
                && self.candidates.contains(&main)
                && let Ok(KeyOnly { key }) = KeyOnly::decode(pair.value)
            {
                let transaction = self.transactions.entry(main).or_default();
                if !is_deletion {
                    transaction.put.insert(self.hasher.hash_one(key));
                } else if transaction.deleted.len() < MAX_DELETED_KEYS {
                    transaction.deleted.insert(self.hasher.hash_one(key));
                }
            }
            Ok(())
        };
        // `visit` fails only if its callback does, and `record` never fails.
        let _ = self.pages.visit(piece, Some(&mut record));
    }

    /// Returns the newest safe revision. Call this after the whole snapshot has been fed.
    ///
    /// # Errors
    ///
    /// If the snapshot lacked a page that is in use, or no revision is safe.
    pub fn finish(self) -> Result<i64, CompactionError> {
        self.pages
            .finish()
            .map_err(|why| CompactionError::Unreadable(why.to_string()))?;
        let requested_revision = *self.candidates.end();
        let is_safe = |candidate: &i64| {
            !self
                .transactions
                .get(candidate)
                .is_some_and(Transaction::may_recreate_a_key)
        };
        let mut candidates = self.candidates.rev();
        candidates
            .find(is_safe)
            .ok_or(CompactionError::NoSafeRevision(requested_revision))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_that_is_no_whole_database_has_no_safe_revision() {
        let database = crate::pages::sample::database(8, 0, false);
        let search = |data: &[u8]| {
            let mut search = SafeRevisionSearch::new(7);
            search.feed(data);
            search.finish()
        };
        assert_eq!(search(&database), Ok(7));
        let half = search(&database[..database.len() / 2]);
        assert!(
            matches!(half, Err(CompactionError::Unreadable(_))),
            "{half:?}"
        );
    }

    #[test]
    fn a_huge_deletion_is_safe_unless_its_transaction_puts_a_key() {
        let mut transaction = Transaction {
            deleted: (0..).take(MAX_DELETED_KEYS).collect(),
            put: HashSet::new(),
        };
        assert!(!transaction.may_recreate_a_key());
        transaction.put.insert(u64::MAX);
        assert!(transaction.may_recreate_a_key());
    }
}
