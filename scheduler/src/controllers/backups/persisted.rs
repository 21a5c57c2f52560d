//! What the backup store does not say, and the next scheduler needs to know on any host.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use etcd_api::backups::{Backup, BackupState};
use serde::{Deserialize, Serialize};

use super::continuous::Findings;
use super::{Backups, config};
use crate::adapters::store::{Entry, Store, StoreError};

const KEY: &str = "backup-state";
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Persisted {
    /// The URLs of all stores with backups, and when one was last seen there.
    stores: BTreeMap<String, u64>,
    /// The backup in progress, or the last one if it failed.
    attempt: Option<Backup>,
    /// The backup whose verification failed last, and why.
    not_verified: Option<(String, String)>,
    /// The store that `continuous` is about.
    store: String,
    continuous: Findings,
}

impl Backups {
    /// Continues from the previous scheduler, and writes only while this one holds the lock.
    pub(crate) fn with_state_store(
        mut self,
        store: &Arc<Store>,
    ) -> Result<Self, StoreError> {
        let (entry, stored) = Entry::<Persisted>::open(store, KEY)?;
        self.persisted = Some(entry);
        self.fence = store.fence();
        self.stores().known.extend(stored.stores);
        self.state().not_verified = stored.not_verified;
        if stored.store == self.config().url {
            self.continuous.set_findings(stored.continuous);
        }
        match stored.attempt {
            Some(backup) if backup.state == BackupState::Running => {
                self.state().interrupted = Some(backup)
            }
            Some(failed) => self.inherit_attempt(failed),
            None => {}
        }
        Ok(self)
    }

    /// Runs as long as the event loop.
    pub(crate) async fn keep_persisted(self: Arc<Self>) {
        while !self.results.is_closed() {
            self.persist().await;
            tokio::time::sleep(SAVE_INTERVAL).await;
        }
    }

    pub(crate) async fn persist(&self) {
        if let Some(entry) = &self.persisted {
            entry.save(|| self.to_persisted()).await;
        }
    }

    fn to_persisted(&self) -> Persisted {
        let mut stores = self.stores().known.clone();
        // No other host has this disk.
        stores.remove(&config::own_url(&self.scratch.directory));
        let continuous = self.continuous.findings();
        let state = self.state();
        let attempt = self.attempt().or_else(|| state.interrupted.clone());
        Persisted {
            stores,
            attempt: attempt.map(|backup| Backup {
                copied_bytes: 0,
                ..backup
            }),
            not_verified: state.not_verified.clone(),
            store: self.config().url.clone(),
            continuous,
        }
    }
}

#[cfg(test)]
mod tests;
