//! What the backup store does not say, and the next scheduler needs to know on any host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd_api::backups::{Backup, BackupState, VerifiedMoment};
use etcd_backup::catalog::TimelineInfo;
use etcd_config::Options;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::Backups;
use crate::adapters::store::{Entry, Store, StoreError};
use crate::controllers::backups::pins::HeldPins;
use crate::controllers::backups::recorder::Progress;
use crate::controllers::backups::repository::RepositoryState;
use crate::controllers::backups::sandboxes::SandboxStore;
use crate::controllers::context::Context;

const KEY: &str = "backup-state";

const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The state store limits the size of an entry.
const PERSISTED_DAMAGED_SEGMENTS: usize = 2_000;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Persisted {
    /// The URLs of all stores with backups, and when one was last seen there.
    stores: BTreeMap<String, u64>,
    /// The Mesos sandboxes with backups that the next scheduler has to fetch, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sandboxes: Vec<SandboxStore>,
    /// The backup in progress, or the last one if it failed.
    attempt: Option<Backup>,
    /// The time in the last backup's ID. The next ID may be needed before the store is listed.
    last_begun_at_ms: u64,
    /// The backup whose verification failed last, and why.
    not_verified: Option<(String, String)>,
    pins: HeldPins,
    /// The store that `newest_backup` and `continuous` are about.
    store: String,
    /// So that the next scheduler notices if it has vanished.
    #[serde(skip_serializing_if = "Option::is_none")]
    newest_backup: Option<String>,
    continuous: Continuous,
    /// The timelines that this installation has run, the oldest first.
    history: Vec<TimelineInfo>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_migration_incomplete: bool,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Continuous {
    verified: Option<(String, VerifiedMoment)>,
    damaged: BTreeSet<String>,
    #[serde(flatten)]
    progress: Progress,
}

impl Backups {
    /// Continues from the previous scheduler, and writes only while this one holds the lock.
    pub(crate) fn open(
        options: &Options,
        mut context: Context,
        store: &Arc<Store>,
    ) -> Result<Self, StoreError> {
        let (entry, mut saved) = Entry::<Persisted>::open(store, KEY)?;

        let target_id = context.published.borrow().target_id.clone();
        let given = store
            .target(&target_id)?
            .map(|target| target.given_options())
            .unwrap_or_default();
        context.fence = store.fence();
        context
            .is_migration_incomplete
            .store(saved.is_migration_incomplete, Ordering::SeqCst);
        let backups = Backups {
            persisted: Some(entry),
            ..Backups::with_context(options, &given, context)
        };
        if saved.store != backups.repository.config().url {
            saved.continuous = Continuous::default();
            saved.newest_backup = None;
        }
        let Persisted {
            stores,
            sandboxes,
            attempt,
            last_begun_at_ms,
            not_verified,
            history,
            continuous,
            newest_backup,
            pins,
            ..
        } = saved;
        backups.repository.resume(
            RepositoryState {
                stores,
                history,
                not_verified,
                damaged: continuous.damaged,
                newest_backup,
                pins,
            },
            sandboxes,
        );
        backups.recorder.reset(continuous.progress);
        backups.verifier.set_comparison(continuous.verified);
        backups.full.set_last_begun_at_ms(last_begun_at_ms);
        if let Some(attempt) = attempt {
            backups.full.resume(attempt);
        }
        Ok(backups)
    }

    /// Runs as long as the event loop.
    pub(crate) async fn keep_persisted(self: Arc<Self>) {
        let (sender, mut requests) = mpsc::channel(1);
        self.context.save_requests.send_replace(Some(sender));
        while !self.context.results.is_closed() {
            // Dropping a request answers it.
            let _request = timeout(SAVE_INTERVAL, requests.recv()).await;
            self.persist().await;
        }
    }

    pub(crate) async fn persist(&self) {
        if let Some(entry) = &self.persisted {
            entry.save(|| self.to_persisted()).await;
        }
    }

    fn to_persisted(&self) -> Persisted {
        let RepositoryState {
            stores,
            history,
            not_verified,
            damaged,
            newest_backup,
            pins,
        } = self.repository.export();
        let running = self
            .full
            .attempt()
            .filter(|attempt| attempt.state == BackupState::Running);
        Persisted {
            sandboxes: self
                .repository
                .export_sandboxes(running.map(|attempt| attempt.id)),
            pins,
            newest_backup,
            stores,
            history,
            not_verified,
            is_migration_incomplete: self
                .context
                .is_migration_incomplete
                .load(Ordering::SeqCst),

            attempt: self.full.export(),
            last_begun_at_ms: self.full.last_begun_at_ms(),
            store: self.repository.config().url.clone(),
            continuous: Continuous {
                verified: self.verifier.comparison(),
                damaged: damaged
                    .into_iter()
                    .rev()
                    .take(PERSISTED_DAMAGED_SEGMENTS)
                    .collect(),
                progress: self.recorder.progress(),
            },
        }
    }
}

#[cfg(test)]
mod sample_tests;
#[cfg(test)]
mod sandbox_tests;
#[cfg(test)]
mod tests;
