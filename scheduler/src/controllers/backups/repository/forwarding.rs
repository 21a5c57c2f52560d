//! Leaves a note in a former store, so that a rebuild from an outdated options file learns where the backups went.

use std::fmt;
use std::time::Duration;

use etcd_backup::catalog::BackupKind;
use etcd_backup::{Manifest, Store};
use etcd_conditions::{Code, Condition};
use etcd_config::{BackupOptions, hide_url_passwords};
use tokio::time::timeout;
use tracing::warn;

use super::{Repository, own_url};
use crate::controllers::backups::config::store_url;
use crate::controllers::errors::BackupError;

/// How long a store that the scheduler leaves gets for its last writes.
pub(crate) const LEAVE_WITHIN: Duration = Duration::from_secs(3);

/// The backups of an earlier installation continue in another store.
#[derive(Clone)]
pub(crate) struct MovedStore {
    pub(crate) cluster_id: String,
    to: String,
}

impl MovedStore {
    /// Reads the note that follows the newest of these backups.
    pub(crate) async fn read(store: &Store, backups: &[Manifest]) -> Option<Self> {
        let last = newest(backups.iter())?;
        Some(MovedStore {
            to: store.forwarding(last).await?,
            cluster_id: last.cluster_id.clone(),
        })
    }
}

impl fmt::Display for MovedStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "NEWER BACKUPS ARE IN ANOTHER STORE, to which the service had changed. To get its newest data, first set backup.store={}, in the options file or with `update start --set`",
            self.to.escape_debug()
        )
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
        let to = store_url(next, &self.context.scratch.directory);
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
        let Some(last) =
            last.filter(|_| from != own_url(&self.context.scratch.directory))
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
        let own_cluster = self.context.cluster_id();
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

    pub(crate) fn moved_condition(&self) -> Option<Condition> {
        Some(Condition::of_service(
            Code::BackupTrouble,
            self.moved()?.to_string(),
        ))
    }
}
