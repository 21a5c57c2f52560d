//! Leaves a forwarding note in a former backup store, so that a service that is rebuilt from an
//! outdated options file learns where the newer backups are.

use std::time::Duration;

use etcd_backup::catalog::BackupKind;
use etcd_backup::{Manifest, Store};
use etcd_config::{BackupOptions, hide_url_passwords};
use tokio::time::timeout;
use tracing::warn;

use super::Repository;
use crate::config::{default_store_url, store_url};
use crate::error::BackupError;
use crate::state::MovedStore;

/// The timeout for the last writes to a store before the scheduler stops using it.
pub(crate) const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(3);

impl MovedStore {
    /// Reads the forwarding note that belongs to the newest regular backup in `backups`, if there
    /// is such a note.
    pub async fn read(store: &Store, backups: &[Manifest]) -> Option<Self> {
        let last = newest_regular_backup(backups.iter())?;
        Some(MovedStore {
            new_store_url: store.read_forwarding_url(last).await?,
            cluster_id: last.cluster_id.clone(),
        })
    }
}

fn newest_regular_backup<'a>(
    backups: impl Iterator<Item = &'a Manifest>,
) -> Option<&'a Manifest> {
    backups
        .filter(|backup| BackupKind::of(backup) == BackupKind::Regular)
        .max_by_key(|backup| backup.begun_at_ms)
}

impl Repository {
    /// Writes a forwarding note to the current store that points to the store in `next`. Call this
    /// before `next` takes effect, because the new credentials may not work for the current store.
    pub(crate) async fn write_forwarding_note_for(&self, next: &BackupOptions) {
        let to = store_url(next, self.env.disk.state_dir());
        self.write_forwarding_note(&self.config().url, &to).await;
    }

    /// Writes a forwarding note to each earlier store that has not received one from this
    /// scheduler. This covers a change of store that came with a restart, or that happened while
    /// the former store was down.
    pub(crate) async fn write_missing_forwarding_notes(&self) {
        let current = self.config().url.clone();
        let earlier = self.stores().earlier(&current);
        for url in earlier {
            if !self.state().forwarded_stores.contains(&url) {
                self.write_forwarding_note(&url, &current).await;
            }
        }
    }

    /// Writes a note to the store `former_url` that newer backups are in the store `next_url`. A store without
    /// any backup of this installation gets no note, because a recovery drill must only read the
    /// production store.
    async fn write_forwarding_note(&self, former_url: &str, next_url: &str) {
        let newest_backup = {
            let (state, current) = (self.state(), self.config());
            let backups = state
                .inventory
                .listing()
                .backups
                .iter()
                .map(|entry| &entry.manifest);
            newest_regular_backup(backups.filter(|backup| {
                backup.earlier_store.as_ref().unwrap_or(&current.url) == former_url
                    && state
                        .history
                        .iter()
                        .any(|timeline| *timeline.id == backup.cluster_id)
            }))
            .cloned()
        };
        let Some(newest_backup) = newest_backup else {
            return;
        };
        if former_url == default_store_url(self.env.disk.state_dir()) {
            return;
        }
        let write = async {
            let store = self.open_fenced(former_url, self.settings().await?)?;
            store.look_for_directory(true, FINAL_WRITE_TIMEOUT).await?;
            Ok::<_, BackupError>(
                store
                    .put_forwarding(&newest_backup, &hide_url_passwords(next_url))
                    .await?,
            )
        };
        if let Ok(Ok(())) = timeout(FINAL_WRITE_TIMEOUT, write).await {
            self.state().forwarded_stores.insert(former_url.to_owned());
        } else {
            self.state().forwarded_stores.remove(former_url);
            warn!(
                store = hide_url_passwords(former_url),
                "cannot note in the former backup store where the backups went"
            );
        }
    }

    /// Looks for a forwarding note in `store`, and records it in the state. Only backups from
    /// before this installation are considered, because the installation knows where its own
    /// backups are.
    pub(super) async fn read_forwarding_note(&self, store: &Store, listed: &[Manifest]) {
        let history = self.state().history.clone();
        let began_ms = history.first().map_or(u64::MAX, |first| first.started_ms);
        let own_cluster = self.env.cluster_id();
        let earlier: Vec<Manifest> = listed
            .iter()
            .filter(|backup| backup.begun_at_ms < began_ms)
            .cloned()
            .collect();
        let moved = MovedStore::read(store, &earlier).await.filter(|moved| {
            moved.cluster_id != own_cluster && !self.stores().has(&moved.new_store_url)
        });
        self.state().moved_store = moved;
    }

    /// Returns the store to which an earlier installation has moved its backups, if the last
    /// listing found a forwarding note.
    pub(crate) fn moved_store(&self) -> Option<MovedStore> {
        self.state().moved_store.clone()
    }
}
