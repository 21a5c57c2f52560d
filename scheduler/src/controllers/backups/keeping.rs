//! Which backups are kept, and how the others are deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_api::What;
use etcd_api::backups::Backup;
use etcd_backup::{Doubt, Keep, Manifest, Store, doubt, order};
use etcd_planner::record::{RestoreSource, RestoreStage};
use futures_util::{StreamExt, stream};
use tracing::{info, warn};

use super::{Backups, CANCELED_WITHIN, NoBackup, caught, is_bad, is_usual, shown};
use crate::state::clock;
use crate::told::events::NewEvent;

/// Backups that are deleted at once.
const DELETED_AT_ONCE: usize = 8;

/// The backups that can be deleted. Each cluster has backups of its own: those of a new one do not
/// displace the last ones of the cluster before. Only the scheduler's own disk has no room for that.
fn not_needed(
    manifests: &[Manifest],
    keep: Keep,
    is_own_disk: bool,
    now_ms: u64,
) -> Vec<&Manifest> {
    let mut groups: BTreeMap<_, Vec<&Manifest>> = BTreeMap::new();
    for manifest in manifests.iter().filter(|it| it.earlier_store.is_none()) {
        let cluster = manifest.cluster_id.as_str();
        let cluster = if is_own_disk { "" } else { cluster };
        // Data that was replaced or imported must not displace good backups, nor may bad ones, those
        // that lack data or those from the future.
        let (usual, bad) = (is_usual(manifest), is_bad(manifest));
        let is_ahead = order::is_ahead(manifest.begun_at_ms, now_ms);
        groups
            .entry((cluster, usual, bad, manifest.doubt.is_some(), is_ahead))
            .or_default()
            .push(manifest);
    }
    let old = groups.into_values().flat_map(|group| {
        let times = group.iter().map(|it| it.begun_at_ms).collect();
        let old = keep.not_needed(&times);
        let group = group.into_iter();
        group.filter(move |it| old.contains(&it.begun_at_ms))
    });
    old.collect()
}

impl Backups {
    /// The ids of the backups that a good one displaces when it is due, or now.
    pub(super) fn deleted_next(
        &self,
        known: &[Manifest],
        due_ms: Option<u64>,
    ) -> Vec<String> {
        let at_ms = due_ms.unwrap_or_default().max(clock::now().0);
        let cluster = self
            .published
            .borrow()
            .record
            .cluster
            .incarnation()
            .map(|it| it.cluster_id.to_string());
        let next = Manifest {
            cluster_id: cluster.unwrap_or_default(),
            begun_at_ms: at_ms,
            ..Manifest::default()
        };
        let all = [known, &[next]].concat();
        let old = not_needed(&all, self.config().keep, self.config().is_own_disk, at_ms);
        let needed = self.needed_by_window();
        old.into_iter()
            .filter(|it| self.owns(&it.cluster_id) && !needed.contains(&it.id))
            .map(|it| it.id.clone())
            .filter(|id| !id.is_empty())
            .collect()
    }

    /// Why a new backup must not displace the older ones.
    pub(super) fn doubt(&self, new: &Manifest) -> Option<Doubt> {
        let known = self.preferred(&self.lineage());
        let is_good =
            |it: &&Manifest| it.earlier_store.is_none() && is_usual(it) && !is_bad(it);
        let before: Vec<&Manifest> = known.iter().filter(is_good).collect();
        // An operator has chosen the data of a restored cluster.
        let published = self.published.borrow();
        let restore = published.record.restore.as_ref();
        let is_chosen = restore.is_some_and(|it| {
            matches!(
                it.stage,
                RestoreStage::Restoring { .. } | RestoreStage::Complete
            )
        }) && before.iter().all(|it| it.cluster_id != new.cluster_id);
        let is_judged = is_usual(new) && !is_chosen;
        is_judged.then(|| doubt::compare(new, &before)).flatten()
    }

    /// Deletes backups that are not needed any more.
    pub(super) async fn delete_old(&self, keep: Keep) {
        match caught(self.try_delete_old(keep)).await {
            Ok(refused) => {
                if let Some(why) = refused.first() {
                    warn!(count = refused.len(), why, "cannot delete old backups");
                }
                self.state().not_deleted = refused;
            }
            Err(why) => warn!(%why, "cannot look for old backups"),
        }
        self.tell_troubles();
    }

    /// Returns why the store has refused to delete some.
    async fn try_delete_old(&self, keep: Keep) -> Result<Vec<String>, NoBackup> {
        let store = self.store().await?;
        let manifests = self.look().await?;
        let now = clock::now().0;
        let old = not_needed(&manifests, keep, self.config().is_own_disk, now);
        self.know_segments().await?;
        let needed = self.needed_by_window();
        let old: Vec<Manifest> = old
            .into_iter()
            .filter(|it| self.owns(&it.cluster_id) && !needed.contains(&it.id))
            .cloned()
            .collect();
        let deleting = stream::iter(old).map(|it| self.delete_unneeded(&store, it));
        let deleting = deleting.buffer_unordered(store.concurrency(DELETED_AT_ONCE));
        let ended: Vec<Result<String, NoBackup>> = deleting.collect().await;
        let (mut halves, mut seen) = {
            let mut state = self.state();
            let seen = std::mem::take(&mut state.halves_seen);
            (std::mem::take(&mut state.halves), seen)
        };
        halves.retain(|it| self.owns(it.cluster_id()));
        let of_halves = store.delete_halves(&halves, now, &mut seen).await;
        for _ in of_halves.iter().flatten() {
            self.note_deleted("(incomplete)", "its upload broke off more than a day ago");
        }
        self.state().halves_seen = seen;
        let refused = ended.into_iter().filter_map(Result::err);
        // Those that are needed now are old the next time, too.
        let refused = refused.filter(|why| !matches!(why, NoBackup::Restored(_)));
        let of_halves = of_halves.into_iter().filter_map(Result::err);
        let refused = refused.chain(of_halves.map(NoBackup::Store));
        let refused = refused.chain(self.delete_expired_segments().await.err());
        Ok(refused.map(|why| why.to_string()).collect())
    }

    async fn delete_unneeded(
        &self,
        store: &Store,
        old: Manifest,
    ) -> Result<String, NoBackup> {
        if self.is_being_restored(&old.id) {
            return Err(NoBackup::Restored(old.id));
        }
        info!(id = old.id, "deleting an old backup");
        store.delete(&old).await?;
        self.note_deleted(
            &old.id,
            &format!("the retention keeps {}", self.config().kept),
        );
        Ok(old.id)
    }

    pub(super) fn note_deleted(&self, id: &str, why: &str) {
        self.state().known.retain(|it| it.id != id);
        let event = NewEvent::of_service(What::BackupDeleted { id: id.to_owned() });
        self.events
            .add(vec![event.because(Some(why.to_owned()))], clock::now());
    }

    /// Whether members need the backup, or it is being verified.
    pub(super) fn is_being_restored(&self, id: &str) -> bool {
        self.being_verified().is_some_and(|it| it == id) || self.is_read_by_restore(id)
    }

    pub(super) fn is_read_by_restore(&self, id: &str) -> bool {
        if self.partial.needs(id) {
            return true;
        }
        let published = self.published.borrow();
        let restore = published.record.restore.as_ref();
        restore.is_some_and(|restore| {
            // While it is being checked, `latest` may stand for any.
            restore.stage == RestoreStage::Preparing
                || matches!(restore.source(), Some(RestoreSource::Backup { id: it, .. }) if it.starts_with(id))
        })
    }

    /// Deletes a backup. One that is under way ends.
    ///
    /// # Errors
    ///
    /// If there is none, or the store refuses it.
    pub async fn delete(self: &Arc<Self>, id: &str) -> Result<Backup, NoBackup> {
        if self.cancel(id) {
            let ended = tokio::time::timeout(CANCELED_WITHIN, self.copy_ended(id)).await;
            let ended = ended.map_err(|_| NoBackup::Busy(id.to_owned()))?;
            if let Some(failed) = ended {
                self.forget(id);
                return Ok(failed);
            }
        }
        let store = self.store().await?;
        let manifest = self.find_full(&store, id).await?;
        if self.is_being_restored(&manifest.id) {
            return Err(NoBackup::Restored(manifest.id));
        }
        store.delete(&manifest).await?;
        // Perhaps another one is the newest now, and a worse one is the best.
        for known in &mut self.state().known {
            known.doubt.take_if(|doubt| doubt.better == manifest.id);
        }
        self.note_deleted(&manifest.id, "`backup delete` was run");
        self.tell_troubles();
        Ok(shown(manifest, &store))
    }
}

#[cfg(test)]
mod tests {
    use etcd_backup::manifest::Verified;

    use super::super::BEFORE_RESTORE;
    use super::*;

    #[test]
    fn only_backups_of_the_same_kind_displace_each_other() {
        let of = |cluster: &str| Manifest {
            cluster_id: cluster.to_owned(),
            ..Manifest::default()
        };
        let saved = Manifest {
            by: format!("{BEFORE_RESTORE} a backup"),
            ..of("new")
        };
        let bad = Manifest {
            verified: Some(Verified {
                at_ms: 0,
                error: Some("damaged".to_owned()),
            }),
            ..of("new")
        };
        let elsewhere = Manifest {
            earlier_store: Some("s3://before".to_owned()),
            ..of("new")
        };
        let kinds = [
            (of("old"), 2),
            (of("new"), 3),
            (saved, 3),
            (bad, 3),
            (elsewhere, 3),
        ];
        let all = kinds
            .into_iter()
            .flat_map(|(kind, count)| std::iter::repeat_n(kind, count));
        let all: Vec<Manifest> = (0..)
            .zip(all)
            .map(|(begun_at_ms, kind)| Manifest {
                begun_at_ms,
                ..kind
            })
            .collect();
        let keep = Keep {
            last: 2,
            ..Keep::default()
        };
        let check = |is_own_disk: bool, expected: &[u64]| {
            let old = not_needed(&all, keep, is_own_disk, 100).into_iter();
            let mut old: Vec<u64> = old.map(|it| it.begun_at_ms).collect();
            old.sort_unstable();
            assert_eq!(old, expected);
        };
        check(false, &[2, 5, 8]);
        check(true, &[0, 1, 2, 5, 8]);
    }
}
