//! Tracks the sandboxes of earlier schedulers that still hold backups. This module does no I/O.
//!
//! On DC/OS the default store is in the scheduler's sandbox, and Marathon gives each scheduler a
//! new sandbox. Each scheduler therefore persists the location of its own store, and the next
//! scheduler fetches the backups from there (`repository/fetching.rs`). A sandbox stays in the
//! persisted list until all its files have been copied, so if a scheduler is killed during the
//! fetch, its successor knows both sandboxes.

use std::collections::BTreeSet;

use etcd_api::backups::{NAMED_USERS, name_some};
use etcd_backup::catalog::Warning;
use etcd_backup::sandbox::{SANDBOX_SCHEME, SandboxFiles};
use serde::{Deserialize, Serialize};

/// How long the scheduler keeps trying to fetch from an earlier sandbox. DC/OS garbage-collects a
/// sandbox after two days at the latest (`--gc_delay`).
const FETCH_TIMEOUT_MS: u64 = 2 * 24 * 3600 * 1000;

/// How long an agent has to keep reporting a sandbox or its backups as absent before they count as
/// lost. A restarting agent answers requests before it has attached its sandboxes again.
const ABSENCE_TIMEOUT_MS: u64 = 30_000;

/// How many backup IDs are persisted for each sandbox. The state store limits the size of an entry,
/// and a message lists no more IDs than this anyway.
const MAX_PERSISTED_IDS: usize = NAMED_USERS;

/// The location and contents of a default backup store in a scheduler's sandbox. It is persisted in
/// the state store's entry `backup-state`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SandboxStore {
    /// The agent's host name.
    pub(crate) host: String,
    /// The absolute path of the store's directory on the agent.
    pub(crate) directory: String,
    /// The IDs of the newest backups in this sandbox, so that their loss can be detected and
    /// reported.
    pub(crate) backups: Vec<String>,
    /// The ID in `backups` of a backup that was still being written. It is not reported as lost if
    /// the sandbox lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unfinished: Option<String>,
    /// When the scheduler that succeeded this sandbox's owner started, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    left_at_ms: Option<u64>,
    /// The IDs of the backups that a later scheduler has deleted or reported as damaged. They must
    /// not be fetched from this sandbox again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    deleted: BTreeSet<String>,
}

impl SandboxStore {
    /// Describes the store in `directory` on `host`. `backups` must be ordered from oldest to
    /// newest, because only the newest IDs are kept.
    pub(crate) fn new(
        host: String,
        directory: String,
        mut backups: Vec<String>,
        unfinished: Option<String>,
    ) -> Self {
        backups.extend(unfinished.clone());
        backups.drain(..backups.len().saturating_sub(MAX_PERSISTED_IDS));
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

/// The sandbox of an earlier scheduler, with the progress of fetching its backups.
pub(crate) struct SandboxFetch {
    pub(crate) store: SandboxStore,
    /// The files in the sandbox, or `None` while the agent has not listed them.
    pub(crate) files: Option<SandboxFiles>,
    pub(crate) phase: Phase,
    /// The error of the last fetch attempt. It remains set while the next attempt runs.
    pub(crate) failure: Option<String>,
    /// Since when the agent has been reporting the sandbox as absent, or listing it without some of
    /// its backups.
    absent_since_ms: Option<u64>,
    /// The names of the damaged segments that have already been reported in an event. Later
    /// attempts skip them.
    pub(crate) damaged_segments: BTreeSet<String>,
    /// The IDs of the backups whose pin files have been copied. A later attempt must not copy them
    /// again, or it would restore a pin that an operator has removed since.
    pub(crate) backups_with_copied_pins: BTreeSet<String>,
}

/// How far the fetch from one sandbox has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Untried,
    Fetching,
    AwaitingRetry,
}

impl SandboxFetch {
    pub(crate) fn begin_fetch(&mut self, mut files: SandboxFiles) {
        for id in &self.store.deleted {
            files.remove_backup(id);
        }
        (self.files, self.phase) = (Some(files), Phase::Fetching);
    }

    /// Records a failed fetch attempt. `absent_at_ms` is the current time if the agent has reported
    /// the sandbox or the remaining backups as absent, and `None` after any other failure.
    pub(crate) fn record_failure(&mut self, failure: String, absent_at_ms: Option<u64>) {
        (self.phase, self.failure) = (Phase::AwaitingRetry, Some(failure));
        self.absent_since_ms =
            absent_at_ms.map(|now_ms| self.absent_since_ms.unwrap_or(now_ms));
    }

    /// Stops trying to fetch a backup whose loss has been reported in an event.
    pub(crate) fn mark_lost(&mut self, id: &str) {
        self.store.deleted.insert(id.to_owned());
    }

    pub(crate) fn should_give_up(&self, now_ms: u64) -> bool {
        let is_gone = self
            .absent_since_ms
            .is_some_and(|since_ms| now_ms >= since_ms + ABSENCE_TIMEOUT_MS);
        let has_timed_out = self
            .store
            .left_at_ms
            .is_some_and(|at_ms| now_ms >= at_ms + FETCH_TIMEOUT_MS);
        self.phase == Phase::AwaitingRetry && (is_gone || has_timed_out)
    }
}

/// The sandboxes of all earlier schedulers. The newest sandbox comes first, because it has the
/// latest pins and verification results.
#[derive(Default)]
pub(crate) struct Sandboxes {
    pub(crate) fetches: Vec<SandboxFetch>,
    /// The IDs of the backups that restores are waiting for. These backups are fetched first.
    pub(crate) priority_backups: BTreeSet<String>,
    /// The IDs of the backups that this scheduler has deleted while sandboxes were still to be
    /// fetched. They must not be fetched again.
    excluded: BTreeSet<String>,
    /// The time after which the current store needs a backup. It is set when an agent fails to list
    /// a sandbox, whose backups may therefore be lost.
    pub(crate) backup_needed_after_ms: Option<u64>,
}

impl Sandboxes {
    /// Creates the state from the sandboxes that the previous scheduler has persisted.
    pub(crate) fn resume(stores: Vec<SandboxStore>, now_ms: u64) -> Self {
        let sources = stores.into_iter().map(|mut store| {
            store.left_at_ms.get_or_insert(now_ms);
            SandboxFetch {
                store,
                files: None,
                phase: Phase::Untried,
                failure: None,
                absent_since_ms: None,
                damaged_segments: BTreeSet::new(),
                backups_with_copied_pins: BTreeSet::new(),
            }
        });
        Sandboxes {
            fetches: sources.collect(),
            ..Sandboxes::default()
        }
    }

    pub(crate) fn stores(&self) -> Vec<SandboxStore> {
        self.fetches
            .iter()
            .map(|source| source.store.clone())
            .collect()
    }

    pub(crate) fn get_mut(&mut self, url: &str) -> Option<&mut SandboxFetch> {
        self.fetches
            .iter_mut()
            .find(|source| source.store.url() == url)
    }

    pub(crate) fn are_all_tried(&self) -> bool {
        self.fetches
            .iter()
            .all(|source| source.phase != Phase::Untried)
    }

    /// Whether a fetch is running or about to start. A sandbox that is waiting for a retry does not
    /// count, because its agent may be down for days.
    pub(crate) fn is_fetching(&self) -> bool {
        self.fetches
            .iter()
            .any(|source| source.phase != Phase::AwaitingRetry)
    }

    /// Records that the agent has failed to list the sandbox `url`. `is_absent` means that the
    /// agent has reported the sandbox as nonexistent.
    pub(crate) fn record_open_failure(
        &mut self,
        url: &str,
        failure: String,
        is_absent: bool,
        now_ms: u64,
    ) {
        let Some(source) = self.get_mut(url) else {
            return;
        };
        source.record_failure(failure, is_absent.then_some(now_ms));
        source.files = None;
        let left_at_ms = source.store.left_at_ms;
        self.backup_needed_after_ms = self.backup_needed_after_ms.max(left_at_ms);
    }

    /// Prevents the deleted backup `id` from being fetched from any sandbox.
    pub(crate) fn exclude(&mut self, id: &str) {
        for source in &mut self.fetches {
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

    /// Returns the known backups of a sandbox that have been neither copied to the current store
    /// nor deleted.
    pub(crate) fn unfetched(
        store: &SandboxStore,
        is_stored: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut ids = store.backups.clone();
        ids.retain(|id| !is_stored(id) && !store.deleted.contains(id));
        ids
    }

    /// Returns the backups of a sandbox that have not been copied to the current store, except one
    /// that was still being written.
    pub(crate) fn unfetched_complete(
        store: &SandboxStore,
        is_stored: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut ids = Self::unfetched(store, is_stored);
        ids.retain(|id| store.unfinished.as_ref() != Some(id));
        ids
    }

    /// Returns the backups that are lost when the sandbox `store` is given up: those that have not
    /// been copied, and that no remaining sandbox has either.
    pub(crate) fn lost_backups(
        &self,
        store: &SandboxStore,
        is_stored: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut ids = Self::unfetched_complete(store, &is_stored);
        for other in &self.fetches {
            let elsewhere = Self::unfetched_complete(&other.store, &is_stored);
            ids.retain(|id| !elsewhere.contains(id));
        }
        ids
    }

    /// Returns the warning about backups that cannot be fetched. One warning covers all sandboxes,
    /// because they often hold the same backups and fail for the same reason.
    pub(crate) fn warning(&self, is_stored: impl Fn(&str) -> bool) -> Option<Warning> {
        let mut ids = BTreeSet::new();
        let mut failures: Vec<&str> = Vec::new();
        let mut left_at_ms = None;
        for SandboxFetch { store, failure, .. } in &self.fetches {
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
        let subject = if ids.is_empty() {
            "The last files".to_owned()
        } else {
            format!("Backups {}", name_some(&ids, ids.len()))
        };
        let deadline = etcd_backup::catalog::format_utc(
            left_at_ms.unwrap_or_default() + FETCH_TIMEOUT_MS,
        );
        Some(Warning::NotFetched(format!(
            "{subject} cannot be fetched from an earlier scheduler's sandbox. {}. The scheduler tries until {deadline}",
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
            ([false, false], FETCH_TIMEOUT_MS - 1, false),
            ([false, false], FETCH_TIMEOUT_MS, true),
            ([true, true], ABSENCE_TIMEOUT_MS - 1, false),
            ([true, true], ABSENCE_TIMEOUT_MS, true),
            ([false, true], ABSENCE_TIMEOUT_MS, false),
            ([true, false], ABSENCE_TIMEOUT_MS, false),
        ] {
            let store = SandboxStore::new(
                "a".to_owned(),
                "/1".to_owned(),
                vec!["1".to_owned()],
                None,
            );
            // The two days count from the start of the first successor, and a second successor does
            // not reset them.
            let first = Sandboxes::resume(vec![store.clone()], 0);
            let mut sandboxes = Sandboxes::resume(first.stores(), 10);
            for (is_absent, now_ms) in absences.into_iter().zip([0, last_ms]) {
                sandboxes.record_open_failure(
                    &store.url(),
                    String::new(),
                    is_absent,
                    now_ms,
                );
            }
            assert_eq!(
                sandboxes.fetches[0].should_give_up(last_ms),
                expected,
                "{absences:?} at {last_ms}"
            );
        }
    }
}
