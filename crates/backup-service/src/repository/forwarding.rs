//! Leaves a note in a former store, so that a rebuild from an outdated options file learns where the backups went.

use std::time::Duration;

use etcd_backup::catalog::BackupKind;
use etcd_backup::{Manifest, Store};
use etcd_config::{BackupOptions, hide_url_passwords};
use tokio::time::timeout;
use tracing::warn;

use super::Repository;
use crate::config::{own_url, store_url};
use crate::error::BackupError;
use crate::state::MovedStore;

/// How long a store that the scheduler leaves gets for its last writes.
pub(crate) const LEAVE_WITHIN: Duration = Duration::from_secs(3);

impl MovedStore {
    /// Reads the note that follows the newest of these backups.
    pub async fn read(store: &Store, backups: &[Manifest]) -> Option<Self> {
        let last = newest(backups.iter())?;
        Some(MovedStore {
            to: store.forwarding(last).await?,
            cluster_id: last.cluster_id.clone(),
        })
    }
}

fn newest<'a>(backups: impl Iterator<Item = &'a Manifest>) -> Option<&'a Manifest> {
    backups
        .filter(|backup| BackupKind::of(backup) == BackupKind::Regular)
        .max_by_key(|backup| backup.begun_at_ms)
}

impl Repository {
    /// To be called before these options take effect, since they may bring other credentials.
    pub(crate) async fn forward_to(&self, next: &BackupOptions) {
        let to = store_url(next, self.env.disk.state_dir());
        self.forward(&self.config().url, &to).await;
    }

    /// For a change that came with a restart, or while the former store was down.
    pub(crate) async fn forward_earlier_stores(&self) {
        let current = self.config().url.clone();
        let earlier = self.stores().earlier(&current);
        for url in earlier {
            if !self.state().forwarded.contains(&url) {
                self.forward(&url, &current).await;
            }
        }
    }

    /// A store without a backup of this installation gets no note: a drill only reads production's.
    async fn forward(&self, from: &str, to: &str) {
        let last = {
            let (state, current) = (self.state(), self.config());
            let backups = state
                .inventory
                .listing()
                .backups
                .iter()
                .map(|entry| &entry.manifest);
            newest(backups.filter(|backup| {
                backup.earlier_store.as_ref().unwrap_or(&current.url) == from
                    && state
                        .history
                        .iter()
                        .any(|timeline| *timeline.id == backup.cluster_id)
            }))
            .cloned()
        };
        let Some(last) = last.filter(|_| from != own_url(self.env.disk.state_dir()))
        else {
            return;
        };
        let write = async {
            let store = self.open_fenced(from, self.settings().await?)?;
            store.look_for_directory(true, LEAVE_WITHIN).await?;
            Ok::<_, BackupError>(
                store.put_forwarding(&last, &hide_url_passwords(to)).await?,
            )
        };
        if let Ok(Ok(())) = timeout(LEAVE_WITHIN, write).await {
            self.state().forwarded.insert(from.to_owned());
        } else {
            self.state().forwarded.remove(from);
            warn!(
                store = hide_url_passwords(from),
                "cannot note in the former backup store where the backups went"
            );
        }
    }

    /// Only backups from before this installation count. It knows where its own have gone.
    pub(super) async fn read_forwarding(&self, store: &Store, listed: &[Manifest]) {
        let history = self.state().history.clone();
        let began_ms = history.first().map_or(u64::MAX, |first| first.started_ms);
        let own_cluster = self.env.cluster_id();
        let earlier: Vec<Manifest> = listed
            .iter()
            .filter(|backup| backup.begun_at_ms < began_ms)
            .cloned()
            .collect();
        let moved = MovedStore::read(store, &earlier).await.filter(|moved| {
            moved.cluster_id != own_cluster && !self.stores().has(&moved.to)
        });
        self.state().moved = moved;
    }

    /// As of the last listing.
    pub(crate) fn moved(&self) -> Option<MovedStore> {
        self.state().moved.clone()
    }
}
