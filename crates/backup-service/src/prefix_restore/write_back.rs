//! The preview of a partial restore, and one pass of it. `keys/src/restoring.rs` decides what becomes of
//! each key, and says why a pass can be repeated.

use std::io;
use std::sync::Arc;

use crate::disk::megabytes;
use etcd_api::keys::{PrefixOrder, PrefixPreview, Tally};
use etcd_keys::Database;
use etcd_keys::restoring::{BYTES_AT_ONCE, Restore, Write};
use tokio::sync::{mpsc, oneshot};

use super::PrefixRestore;

use crate::error::KeyspaceError;
use crate::jobs::Job;
use crate::keyspace::spawn_thread;

use crate::cluster::{Initiator, RequestLimits};

/// At the quota, etcd would refuse the writes of all clients. So a restore ends at this share of it.
const FILLS_UP_TO_PERCENT: u64 = 95;

fn validate_quota(needed: u64, quota: u64) -> Result<(), KeyspaceError> {
    match needed <= quota / 100 * FILLS_UP_TO_PERCENT {
        true => Ok(()),
        false => Err(KeyspaceError::OverQuota(
            megabytes(needed),
            megabytes(quota),
        )),
    }
}

/// What would become of the keys, if the cluster can take them.
fn validate_restore(restore: &Restore<'_>, quota: u64) -> Result<Tally, KeyspaceError> {
    let (wanted, present) = (restore.order.revision, restore.cluster.revision);
    if wanted > present {
        return Err(KeyspaceError::Ahead(wanted, present));
    }
    let (keys, bytes) = restore.preview()?;
    // etcd accepts deletions on a full database.
    if keys.added + keys.overwritten > 0 {
        validate_quota(restore.cluster.live_bytes() + bytes, quota)?;
        // etcd adds each request to the size of the file, whatever is free in it.
        let file = restore.cluster.file_bytes + bytes.min(BYTES_AT_ONCE);
        if file >= quota {
            return Err(KeyspaceError::OverQuota(megabytes(file), megabytes(quota)));
        }
    }
    Ok(keys)
}

impl PrefixRestore {
    /// Whether the cluster is still the one that the preview has seen.
    pub(crate) fn validate_cluster(
        &self,
        order: &PrefixOrder,
    ) -> Result<(), KeyspaceError> {
        let is_same = self.env.cluster_id() == order.cluster_id;
        let view = self.env.view();
        let ends = view.is_uninstalling || view.prepares_restore();
        (is_same && !ends)
            .then_some(())
            .ok_or(KeyspaceError::OtherCluster)
    }

    fn quota(&self) -> u64 {
        let view = self.env.view();
        let smallest = view.members.databases.iter().map(|it| it.quota).min();
        smallest.unwrap_or(view.etcd.quota_bytes)
    }

    /// What an order would do. Its revision 0 becomes the present one.
    ///
    /// # Errors
    ///
    /// If the keys cannot be read, or the restore would be refused.
    pub(crate) async fn preview(
        self: &Arc<Self>,
        mut order: PrefixOrder,
        job: &Job,
    ) -> Result<PrefixPreview, KeyspaceError> {
        let job = &job.on_behalf_of(Initiator::DryRun);
        let wanted = order.wanted(false);
        let backup = self.snapshots.keys_of(&order.backup, &wanted, job).await?;
        let (cluster, _) = self.keys.keys_now(&wanted, job).await?;
        self.validate_cluster(&order)?;
        if order.revision == 0 {
            order.revision = cluster.revision;
        }
        let quota = self.quota();
        spawn_thread(move || {
            let restore = Restore {
                order: &order,
                backup: &backup,
                cluster: &cluster,
                deletions: None,
            };
            if let Some(prefix) = restore.unmatched_prefix()? {
                return Err(KeyspaceError::NoMatch(prefix.clone()));
            }
            let keys = validate_restore(&restore, quota)?;
            Ok(PrefixPreview { order, keys })
        })
        .await
    }

    /// The keys and values that an order may write.
    pub(crate) async fn values_for(
        self: &Arc<Self>,
        order: &PrefixOrder,
        job: &Job,
    ) -> Result<Arc<Database>, KeyspaceError> {
        let wanted = order.wanted(true);
        let read = self.snapshots.keys_of(&order.backup, &wanted, job);
        Ok(Arc::new(read.await?))
    }

    /// Writes what a new snapshot shows to be left. Nothing more is sent once this is dropped.
    pub(crate) async fn write_back(
        self: &Arc<Self>,
        order: &PrefixOrder,
        backup: Arc<Database>,
        job: &Job,
    ) -> Result<(), KeyspaceError> {
        let wanted = order.wanted(false);
        let (cluster, source) = self.keys.keys_now(&wanted, job).await?;
        let url = &source.url;
        let member = self
            .env
            .cluster
            .connect(url, RequestLimits::Default)
            .await?;
        let (sender, mut batches) = mpsc::channel(1);
        let (this, own_order, quota) = (Arc::clone(self), order.clone(), self.quota());
        // The record is read after the snapshot, so that it is not older than the snapshot's compaction.
        let deletions = if cluster.compacted > order.revision {
            self.recorded_deletions(self.get().begun_at_ms).await?
        } else {
            None
        };
        let pass = spawn_thread(move || {
            let restore = Restore {
                order: &own_order,
                backup: &backup,
                cluster: &cluster,
                deletions: deletions.as_ref(),
            };
            let all = validate_restore(&restore, quota)?.writes();
            // A pass that was dropped must not speak for the next one.
            let note = |keys: &Tally| {
                this.note(|it| {
                    if !sender.is_closed() {
                        (it.keys, it.writes) = (keys.clone(), Some(all));
                    }
                });
            };
            let mut transact = |writes: &[Write]| {
                let (reply, answer) = oneshot::channel();
                let sent = sender.blocking_send((writes.to_vec(), reply)).ok();
                let answer = sent.and_then(|()| answer.blocking_recv().ok());
                answer.ok_or_else(|| io::Error::other("the pass has ended"))
            };
            let keys = restore.carry_out(&mut transact, &mut |keys| note(keys))?;
            note(&keys);
            match keys.missing() {
                0 => Ok(()),
                missing => Err(KeyspaceError::Missing(missing)),
            }
        });
        while let Some((writes, reply)) = batches.recv().await {
            job.progress();
            job.set_step(format!("writing to {}", source.pod));
            self.validate_cluster(order)?;
            // Clients write, too.
            if writes.iter().any(|write| write.value.is_some()) {
                self.env
                    .view()
                    .members
                    .databases
                    .iter()
                    .try_for_each(|it| validate_quota(it.in_use, it.quota))?;
            }
            // The pass waits for it.
            let _ = reply.send(member.write_unchanged(&writes).await?);
        }
        pass.await
    }
}
