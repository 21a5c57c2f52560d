//! Which backups belong to this installation. Another one may use the same store and service name, as in
//! a recovery drill, but it never has the same cluster id.

use etcd_backup::Manifest;

use super::{Backups, is_bad, is_usual};

impl Backups {
    /// Whether the retention may delete backups of this cluster.
    pub(super) fn owns(&self, cluster_id: &str) -> bool {
        self.config().is_own_disk
            || cluster_id == self.cluster_id()
            || self.config().taken_over.iter().any(|it| it == cluster_id)
    }

    /// The backups that `latest` and the data loss check consider: our own once this cluster has a good one.
    /// Until then, this installation may be the successor of the one that took the others.
    pub(super) fn preferred(&self, all: &[Manifest]) -> Vec<Manifest> {
        let own: Vec<_> = all
            .iter()
            .filter(|it| self.owns(&it.cluster_id))
            .cloned()
            .collect();
        match own.iter().any(|it| {
            it.cluster_id == self.cluster_id()
                && is_usual(it)
                && !is_bad(it)
                && it.doubt.is_none()
        }) {
            true => own,
            false => all.to_vec(),
        }
    }

    /// The known backups, without those that another cluster took while ours was running. They must
    /// not satisfy our schedule.
    pub(super) fn lineage(&self) -> Vec<Manifest> {
        let since = self
            .published
            .borrow()
            .record
            .cluster
            .incarnation()
            .map(|it| it.since.0);
        let mut known = self.state().known.clone();
        known.retain(|it| {
            self.owns(&it.cluster_id) || since.is_none_or(|since| it.begun_at_ms < since)
        });
        known
    }
}
