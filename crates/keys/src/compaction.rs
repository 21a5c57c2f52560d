//! Finds a revision at which a compaction loses no key, in a snapshot that passes by.
//!
//! etcd#22376: a compaction at the very revision of a transaction that has deleted a key and put it again drops
//! that key's current value. A watch would show such a transaction too, but etcd loads all later history into its
//! memory to serve one.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::RangeInclusive;

use prost::Message;

use crate::pages::{Pages, Pair};
use crate::reading::revision;

/// A client that replaces its keys in every transaction leaves no safe revision.
const REVISIONS_TO_TRY: i64 = 16;

/// A range delete can have millions of keys. Beyond this number, it is assumed to include every key.
const MAX_DELETED_KEYS: usize = 50_000;

/// Why no revision was found.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompactionError {
    /// The data is no complete database.
    #[error(
        "cannot choose a revision for the compaction, since the snapshot is unreadable: {0}"
    )]
    Unreadable(String),
    /// No revision close to this one is safe.
    #[error(
        "each of the {REVISIONS_TO_TRY} revisions up to {0} deletes a key and puts it again, and a compaction \
         there would lose it (etcd#22376). Delete any key, or raise etcd.quota"
    )]
    NoSafeRevision(i64),
}

/// A `KeyValue` without a copy of its value.
#[derive(Message)]
struct KeyOnly {
    #[prost(bytes, tag = 1)]
    key: Vec<u8>,
}

/// The hashes of the keys of one revision. Its puts fit into one request.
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

/// The search in one snapshot. It needs no disk, and a few bytes of memory for each page.
#[derive(Debug)]
pub struct SafeRevisionSearch {
    candidates: RangeInclusive<i64>,
    pages: Pages,
    hasher: RandomState,
    transactions: BTreeMap<i64, Transaction>,
}

impl SafeRevisionSearch {
    /// For the newest safe revision up to `wanted`, which the snapshot must contain.
    #[must_use]
    pub fn new(wanted: i64) -> Self {
        SafeRevisionSearch {
            candidates: wanted.saturating_sub(REVISIONS_TO_TRY - 1).max(1)..=wanted,
            pages: Pages::default(),
            hasher: RandomState::new(),
            transactions: BTreeMap::new(),
        }
    }

    /// Takes the next part of the snapshot.
    pub fn feed(&mut self, piece: &[u8]) {
        // Free pages count too. What they have of these revisions is a copy, or was compacted.
        let mut record = |pair: &Pair<'_>| {
            if let Some((main, _, is_deletion)) = revision(pair.key)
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
        // Only a visitor can fail.
        let _ = self.pages.visit(piece, Some(&mut record));
    }

    /// The revision, after all of the snapshot.
    ///
    /// # Errors
    ///
    /// If a page in use was not read, or no revision is safe.
    pub fn finish(self) -> Result<i64, CompactionError> {
        self.pages
            .finish()
            .map_err(|why| CompactionError::Unreadable(why.to_string()))?;
        let wanted = *self.candidates.end();
        let is_safe = |candidate: &i64| {
            !self
                .transactions
                .get(candidate)
                .is_some_and(Transaction::may_recreate_a_key)
        };
        let mut candidates = self.candidates.rev();
        candidates
            .find(is_safe)
            .ok_or(CompactionError::NoSafeRevision(wanted))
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
