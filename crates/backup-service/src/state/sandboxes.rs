//! The sandboxes of earlier schedulers that still have backups. This module does no I/O.
//!
//! On DC/OS the default store is in the scheduler's sandbox, and Marathon gives each scheduler a new one. So each scheduler
//! persists where its own store is, and the next one fetches from there (`repository/fetching.rs`). A sandbox stays in that
//! list until all of it has arrived, so a scheduler that is killed meanwhile leaves its successor both.

use std::collections::BTreeSet;

use etcd_api::backups::{NAMED_USERS, name_some};
use etcd_backup::catalog::Warning;
use etcd_backup::sandbox::{SANDBOX_SCHEME, SandboxFiles};
use serde::{Deserialize, Serialize};

/// DC/OS collects a sandbox after two days at the latest (`--gc_delay`).
const GIVEN_UP_AFTER_MS: u64 = 2 * 24 * 3600 * 1000;

/// A restarting agent answers before it has attached its sandboxes again.
const GONE_AFTER_MS: u64 = 30_000;

/// The state store limits the size of an entry, and a message names no more.
const REMEMBERED_IDS: usize = NAMED_USERS;

/// A default store in a sandbox. It is persisted in `backup-state`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SandboxStore {
    /// The agent's host name.
    pub(crate) host: String,
    /// The store's path on that host.
    pub(crate) directory: String,
    /// The IDs of its newest backups, so that their loss is noticed and named.
    pub(crate) backups: Vec<String>,
    /// The one of `backups` that was still being written, and so is no loss if the sandbox lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unfinished: Option<String>,
    /// When the next scheduler started, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    left_at_ms: Option<u64>,
    /// The backups that were deleted since, or reported as damaged. They must not come back from here.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    deleted: BTreeSet<String>,
}

impl SandboxStore {
    /// `backups` has the oldest first.
    pub(crate) fn new(
        host: String,
        directory: String,
        mut backups: Vec<String>,
        unfinished: Option<String>,
    ) -> Self {
        backups.extend(unfinished.clone());
        backups.drain(..backups.len().saturating_sub(REMEMBERED_IDS));
        SandboxStore {
            host,
            directory,
            backups,
            unfinished,
            left_at_ms: None,
            deleted: BTreeSet::new(),
        }
    }

    pub(crate) fn url(&self) -> String {
        format!("{SANDBOX_SCHEME}{}{}", self.host, self.directory)
    }
}

/// An earlier sandbox, and how far this scheduler has got with it.
pub(crate) struct Source {
    pub(crate) store: SandboxStore,
    /// `None` while the agent does not list them.
    pub(crate) files: Option<SandboxFiles>,
    pub(crate) phase: Phase,
    /// Why the last attempt has failed. It stays during the next one.
    pub(crate) failure: Option<String>,
    /// Since when the agent has said that it lacks the sandbox, or has listed it without some of its backups.
    absent_since_ms: Option<u64>,
    /// The segments whose damage has had its event. Each further attempt skips them.
    pub(crate) damaged_segments: BTreeSet<String>,
    /// The backups whose pins have been copied. A further attempt must not bring back a pin that an operator has ended since.
    pub(crate) with_copied_pins: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Untried,
    Fetching,
    AwaitingRetry,
}

impl Source {
    pub(crate) fn begin_fetch(&mut self, mut files: SandboxFiles) {
        for id in &self.store.deleted {
            files.remove_backup(id);
        }
        (self.files, self.phase) = (Some(files), Phase::Fetching);
    }

    /// Ends an attempt. `absent_at_ms` is the current time if the agent has said that it lacks what is still missing.
    pub(crate) fn fail(&mut self, failure: String, absent_at_ms: Option<u64>) {
        (self.phase, self.failure) = (Phase::AwaitingRetry, Some(failure));
        self.absent_since_ms =
            absent_at_ms.map(|now_ms| self.absent_since_ms.unwrap_or(now_ms));
    }

    /// Gives up a backup whose loss has had its event.
    pub(crate) fn write_off(&mut self, id: &str) {
        self.store.deleted.insert(id.to_owned());
    }

    pub(crate) fn is_hopeless(&self, now_ms: u64) -> bool {
        let is_gone = self
            .absent_since_ms
            .is_some_and(|since_ms| now_ms >= since_ms + GONE_AFTER_MS);
        let is_late = self
            .store
            .left_at_ms
            .is_some_and(|at_ms| now_ms >= at_ms + GIVEN_UP_AFTER_MS);
        self.phase == Phase::AwaitingRetry && (is_gone || is_late)
    }
}

/// All earlier sandboxes, the newest first: it has the latest pins and verifications.
#[derive(Default)]
pub(crate) struct Sandboxes {
    pub(crate) sources: Vec<Source>,
    /// The restores that wait for these backups, which are fetched first.
    pub(crate) wanted: BTreeSet<String>,
    /// The backups that this scheduler has deleted while it had sandboxes to fetch.
    excluded: BTreeSet<String>,
    /// Set once an agent has failed to show a sandbox: the store needs a backup from after this time.
    pub(crate) backup_needed_after_ms: Option<u64>,
}

impl Sandboxes {
    /// Takes over what the previous scheduler has persisted.
    pub(crate) fn resume(stores: Vec<SandboxStore>, now_ms: u64) -> Self {
        let sources = stores.into_iter().map(|mut store| {
            store.left_at_ms.get_or_insert(now_ms);
            Source {
                store,
                files: None,
                phase: Phase::Untried,
                failure: None,
                absent_since_ms: None,
                damaged_segments: BTreeSet::new(),
                with_copied_pins: BTreeSet::new(),
            }
        });
        Sandboxes {
            sources: sources.collect(),
            ..Sandboxes::default()
        }
    }

    pub(crate) fn stores(&self) -> Vec<SandboxStore> {
        self.sources
            .iter()
            .map(|source| source.store.clone())
            .collect()
    }

    pub(crate) fn get_mut(&mut self, url: &str) -> Option<&mut Source> {
        self.sources
            .iter_mut()
            .find(|source| source.store.url() == url)
    }

    pub(crate) fn are_all_tried(&self) -> bool {
        self.sources
            .iter()
            .all(|source| source.phase != Phase::Untried)
    }

    /// Whether the store is about to get more files. An agent that is away does not count, since that may last for days.
    pub(crate) fn is_fetching(&self) -> bool {
        self.sources
            .iter()
            .any(|source| source.phase != Phase::AwaitingRetry)
    }

    /// Notes that an agent does not show a sandbox.
    pub(crate) fn fail_to_open(
        &mut self,
        url: &str,
        failure: String,
        is_absent: bool,
        now_ms: u64,
    ) {
        let Some(source) = self.get_mut(url) else {
            return;
        };
        source.fail(failure, is_absent.then_some(now_ms));
        source.files = None;
        let left_at_ms = source.store.left_at_ms;
        self.backup_needed_after_ms = self.backup_needed_after_ms.max(left_at_ms);
    }

    /// Keeps a backup from being fetched.
    pub(crate) fn exclude(&mut self, id: &str) {
        for source in &mut self.sources {
            self.excluded.insert(id.to_owned());
            if source
                .store
                .backups
                .last()
                .is_some_and(|newest| id <= newest.as_str())
            {
                source.store.deleted.insert(id.to_owned());
            }
            if let Some(files) = &mut source.files {
                files.remove_backup(id);
            }
        }
    }

    pub(crate) fn is_excluded(&self, id: &str) -> bool {
        self.excluded.contains(id)
    }

    /// The backups of a sandbox that are in no other place, as far as their IDs are known.
    pub(crate) fn unfetched(
        store: &SandboxStore,
        is_stored: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut ids = store.backups.clone();
        ids.retain(|id| !is_stored(id) && !store.deleted.contains(id));
        ids
    }

    /// The backups that were complete in a sandbox, and have not arrived.
    pub(crate) fn missing(
        store: &SandboxStore,
        is_stored: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut ids = Self::unfetched(store, is_stored);
        ids.retain(|id| store.unfinished.as_ref() != Some(id));
        ids
    }

    /// The missing backups of a sandbox that has been given up, apart from those that another sandbox may still give.
    pub(crate) fn lost_with(
        &self,
        store: &SandboxStore,
        is_stored: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut ids = Self::missing(store, &is_stored);
        for other in &self.sources {
            let elsewhere = Self::missing(&other.store, &is_stored);
            ids.retain(|id| !elsewhere.contains(id));
        }
        ids
    }

    /// One warning for all sandboxes, since they often have the same backups and fail for the same reason.
    pub(crate) fn warning(&self, is_stored: impl Fn(&str) -> bool) -> Option<Warning> {
        let mut ids = BTreeSet::new();
        let mut failures: Vec<&str> = Vec::new();
        let mut left_at_ms = None;
        for Source { store, failure, .. } in &self.sources {
            let Some(failure) = failure else { continue };
            ids.extend(Self::unfetched(store, &is_stored));
            left_at_ms = left_at_ms.max(store.left_at_ms);
            if !failures.contains(&failure.as_str()) {
                failures.push(failure);
            }
        }
        if failures.is_empty() {
            return None;
        }
        let ids = Vec::from_iter(ids);
        let what = if ids.is_empty() {
            "The last files".to_owned()
        } else {
            format!("Backups {}", name_some(&ids, ids.len()))
        };
        let until =
            etcd_backup::catalog::utc(left_at_ms.unwrap_or_default() + GIVEN_UP_AFTER_MS);
        Some(Warning::NotFetched(format!(
            "{what} cannot be fetched from an earlier scheduler's sandbox. {}. The scheduler tries until {until}",
            failures.join(". ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sandbox_is_given_up_after_two_days_or_once_it_stays_absent() {
        for (absences, last_ms, expected) in [
            ([false, false], GIVEN_UP_AFTER_MS - 1, false),
            ([false, false], GIVEN_UP_AFTER_MS, true),
            ([true, true], GONE_AFTER_MS - 1, false),
            ([true, true], GONE_AFTER_MS, true),
            ([false, true], GONE_AFTER_MS, false),
            ([true, false], GONE_AFTER_MS, false),
        ] {
            let store = SandboxStore::new(
                "a".to_owned(),
                "/1".to_owned(),
                vec!["1".to_owned()],
                None,
            );
            // The two days count from the first successor's start.
            let first = Sandboxes::resume(vec![store.clone()], 0);
            let mut sandboxes = Sandboxes::resume(first.stores(), 10);
            for (is_absent, now_ms) in absences.into_iter().zip([0, last_ms]) {
                sandboxes.fail_to_open(&store.url(), String::new(), is_absent, now_ms);
            }
            assert_eq!(
                sandboxes.sources[0].is_hopeless(last_ms),
                expected,
                "{absences:?} at {last_ms}"
            );
        }
    }
}
