//! Previews a prefix restore, and runs one attempt to write its keys. `keys/src/restoring.rs`
//! decides what happens to each key, and explains why an attempt can safely be repeated.

use std::io;
use std::sync::Arc;

use crate::disk::megabytes;
use etcd_api::keys::{PrefixOrder, PrefixPreview, Tally};
use etcd_keys::Database;
use etcd_keys::restoring::{MAX_TXN_BYTES, Restore, Write};
use tokio::sync::{mpsc, oneshot};

use super::PrefixRestore;

use crate::error::KeyspaceError;
use crate::jobs::Job;
use crate::keyspace::spawn_thread;

use crate::cluster::{Initiator, RequestTimeouts};

/// The percentage of the database quota that a prefix restore may fill. At the quota itself, etcd
/// would refuse the writes of all clients.
const MAX_QUOTA_PERCENT: u64 = 95;

fn validate_quota(needed: u64, quota: u64) -> Result<(), KeyspaceError> {
    match needed <= quota / 100 * MAX_QUOTA_PERCENT {
        true => Ok(()),
        false => Err(KeyspaceError::OverQuota(
            megabytes(needed),
            megabytes(quota),
        )),
    }
}

/// Checks that the cluster has reached the restore's revision and has enough free space, and
/// returns the counts of keys that would be added, overwritten and so on.
fn validate_restore(restore: &Restore<'_>, quota: u64) -> Result<Tally, KeyspaceError> {
    let (requested, current) = (restore.order.revision, restore.cluster.revision);
    if requested > current {
        return Err(KeyspaceError::FutureRevision(requested, current));
    }
    let (keys, bytes) = restore.preview()?;
    // etcd accepts deletions on a full database.
    if keys.added + keys.overwritten > 0 {
        validate_quota(restore.cluster.live_bytes() + bytes, quota)?;
        // etcd's quota check adds the size of a request to the size of the database file,
        // regardless of the free pages in the file.
        let file_bytes = restore.cluster.file_bytes + bytes.min(MAX_TXN_BYTES);
        if file_bytes >= quota {
            return Err(KeyspaceError::OverQuota(
                megabytes(file_bytes),
                megabytes(quota),
            ));
        }
    }
    Ok(keys)
}

impl PrefixRestore {
    /// Checks that the cluster is still the one on which the restore was previewed, and that
    /// neither an uninstall nor a full restore is about to remove it.
    pub(crate) fn validate_cluster(
        &self,
        order: &PrefixOrder,
    ) -> Result<(), KeyspaceError> {
        let is_same_cluster = self.env.cluster_id() == order.cluster_id;
        let view = self.env.view();
        let is_about_to_end = view.is_uninstalling || view.is_preparing_restore();
        if !is_same_cluster || is_about_to_end {
            return Err(KeyspaceError::OtherCluster);
        }
        Ok(())
    }

    fn smallest_quota(&self) -> u64 {
        let view = self.env.view();
        let smallest = view.members.databases.iter().map(|it| it.quota_bytes).min();
        smallest.unwrap_or(view.etcd.quota_bytes)
    }

    /// Returns what the prefix restore `order` would do, without writing any key. If
    /// `order.revision` is 0, it is set to the cluster's current revision.
    ///
    /// # Errors
    ///
    /// Fails if the keys cannot be read, or if the restore would be refused.
    pub(crate) async fn preview(
        self: &Arc<Self>,
        mut order: PrefixOrder,
        job: &Job,
    ) -> Result<PrefixPreview, KeyspaceError> {
        let job = &job.on_behalf_of(Initiator::DryRun);
        let filter = order.read_filter(false);
        let backup = self
            .snapshots
            .read_backup_keys(&order.backup, &filter, job)
            .await?;
        let (cluster, _) = self.keys.read_current_keys(&filter, job).await?;
        self.validate_cluster(&order)?;
        if order.revision == 0 {
            order.revision = cluster.revision;
        }
        let quota = self.smallest_quota();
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

    /// Reads from the backup the keys and values that the prefix restore `order` may write.
    pub(crate) async fn read_backup_values(
        self: &Arc<Self>,
        order: &PrefixOrder,
        job: &Job,
    ) -> Result<Arc<Database>, KeyspaceError> {
        let filter = order.read_filter(true);
        let read = self.snapshots.read_backup_keys(&order.backup, &filter, job);
        Ok(Arc::new(read.await?))
    }

    /// Runs one attempt of a prefix restore: reads a new snapshot of the cluster, and writes the
    /// keys that still have to be restored. No further write is sent once the future is dropped.
    pub(crate) async fn write_back(
        self: &Arc<Self>,
        order: &PrefixOrder,
        backup: Arc<Database>,
        job: &Job,
    ) -> Result<(), KeyspaceError> {
        let filter = order.read_filter(false);
        let (cluster, source) = self.keys.read_current_keys(&filter, job).await?;
        let url = &source.url;
        let member = self
            .env
            .cluster
            .connect(url, RequestTimeouts::Default)
            .await?;
        let (sender, mut batches) = mpsc::channel(1);
        let (this, own_order, quota) =
            (Arc::clone(self), order.clone(), self.smallest_quota());
        // Read the recorded deletions after the snapshot, so that they are not older than the last
        // compaction in the snapshot.
        let deletions = if cluster.compacted > order.revision {
            self.recorded_deletions(self.latest_or_default().begun_at_ms)
                .await?
        } else {
            None
        };
        let writer_thread = spawn_thread(move || {
            let restore = Restore {
                order: &own_order,
                backup: &backup,
                cluster: &cluster,
                deletions: deletions.as_ref(),
            };
            let total_writes = validate_restore(&restore, quota)?.writes();
            // A cancelled attempt must not overwrite the progress of the next attempt.
            let update_progress = |keys: &Tally| {
                this.update_progress(|it| {
                    if !sender.is_closed() {
                        (it.keys, it.writes) = (keys.clone(), Some(total_writes));
                    }
                });
            };
            let mut transact = |writes: &[Write]| {
                let (reply, answer) = oneshot::channel();
                let sent = sender.blocking_send((writes.to_vec(), reply)).ok();
                let answer = sent.and_then(|()| answer.blocking_recv().ok());
                answer.ok_or_else(|| io::Error::other("the pass has ended"))
            };
            let keys = restore
                .write_to_cluster(&mut transact, &mut |keys| update_progress(keys))?;
            update_progress(&keys);
            match keys.missing() {
                0 => Ok(()),
                missing => Err(KeyspaceError::KeysNotRestored(missing)),
            }
        });
        while let Some((writes, reply)) = batches.recv().await {
            job.report_progress();
            job.set_step(format!("writing to {}", source.pod));
            self.validate_cluster(order)?;
            // Check the quota again before each batch, because clients fill the database too.
            if writes.iter().any(|write| write.value.is_some()) {
                self.env
                    .view()
                    .members
                    .databases
                    .iter()
                    .try_for_each(|it| validate_quota(it.used_bytes, it.quota_bytes))?;
            }
            // The thread that produces the batches is waiting for this reply.
            let _ = reply.send(member.write_unchanged(&writes).await?);
        }
        writer_thread.await
    }
}
