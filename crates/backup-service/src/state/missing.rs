//! Detects backups that disappear from the store although this scheduler has not deleted them.

use std::collections::{BTreeMap, BTreeSet};

use etcd_backup::catalog::{Catalog, Entry, Location, Warning};

/// How long the warning about a missing backup lasts. It has to expire by itself, because a
/// manually deleted backup will never return.
const WARNING_DURATION_MS: u64 = 24 * 3600 * 1000;

/// This installation's backups that are expected in the current store, based on earlier listings.
#[derive(Debug, Default)]
pub(crate) struct ExpectedBackups {
    backups: BTreeMap<String, Presence>,
    /// The ID of the newest backup that the previous scheduler knew. The first listing checks and
    /// clears it.
    previous_newest_id: Option<String>,
}

#[derive(Clone, Copy, Debug)]
enum Presence {
    Expected,
    /// Retention no longer keeps the backup, so there is no warning if a lifecycle rule of the
    /// store deletes it.
    Expired,
    BeingDeleted,
    Missing {
        since_ms: u64,
    },
}

impl ExpectedBackups {
    /// Creates the state from the result of [`Self::newest_id`] that the previous scheduler has
    /// persisted.
    pub(crate) fn resume(newest: Option<String>) -> Self {
        ExpectedBackups {
            backups: BTreeMap::new(),
            previous_newest_id: newest,
        }
    }

    /// Returns the ID of the newest expected backup, which is the only one that is persisted. Older
    /// backups may have been deleted by a scheduler whose state was not saved afterwards, and would
    /// cause false warnings.
    pub(crate) fn newest_id(&self) -> Option<String> {
        let mut backups = self.backups.iter().rev();
        let newest =
            backups.find(|(_, presence)| !matches!(presence, Presence::BeingDeleted));
        newest
            .map(|(id, _)| id)
            .max(self.previous_newest_id.as_ref())
            .cloned()
    }

    pub(crate) fn add(&mut self, id: &str) {
        self.backups.insert(id.to_owned(), Presence::Expected);
    }

    pub(crate) fn begin_deletion(&mut self, id: &str) {
        self.backups.insert(id.to_owned(), Presence::BeingDeleted);
    }

    /// Compares the expected backups with `catalog`, and marks those that have disappeared as
    /// missing. Call this after each listing.
    pub(crate) fn compare(&mut self, catalog: &Catalog) {
        let stored = catalog
            .listing()
            .backups
            .iter()
            .filter(|entry| entry.location == Location::Current);
        let listed: BTreeSet<&str> = stored.clone().map(|entry| &*entry.id).collect();
        // Expect the inherited backup only if the store has no later backup. A later backup shows
        // that the persisted state is outdated.
        if let Some(id) = self.previous_newest_id.take()
            && listed.last().is_none_or(|newest| **newest < *id)
        {
            self.add(&id);
        }

        let now_ms = catalog.now_ms();
        self.backups.retain(|id, presence| match *presence {
            _ if listed.contains(id.as_str()) => true,
            Presence::Expected => {
                *presence = Presence::Missing { since_ms: now_ms };
                true
            }
            Presence::Missing { since_ms } => now_ms < since_ms + WARNING_DURATION_MS,
            Presence::Expired | Presence::BeingDeleted => false,
        });

        let expired: BTreeSet<&str> = catalog
            .expired_backups()
            .into_iter()
            .map(|entry| &*entry.id)
            .collect();
        let is_own = |entry: &&Entry| {
            !entry.manifest.is_placeholder()
                && catalog.is_own_timeline(&entry.manifest.cluster_id)
        };
        for entry in stored.filter(is_own) {
            let presence = self
                .backups
                .entry(entry.id.to_string())
                .or_insert(Presence::Expected);
            *presence = match presence {
                Presence::BeingDeleted => Presence::BeingDeleted,
                _ if expired.contains(&*entry.id) => Presence::Expired,
                _ => Presence::Expected,
            };
        }
    }

    pub(crate) fn warning(&self) -> Option<Warning> {
        let missing = self
            .backups
            .iter()
            .filter(|(_, presence)| matches!(presence, Presence::Missing { .. }));
        let ids: Vec<String> = missing.map(|(id, _)| id.clone()).collect();
        (!ids.is_empty()).then_some(Warning::Missing(ids))
    }
}
