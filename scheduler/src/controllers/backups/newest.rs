//! Reports the Raft position of each cluster's most advanced backup to the planner, which compares
//! it with the data on the volumes to find the newest data.

use std::collections::BTreeSet;

use std::sync::Arc;
use std::time::Duration;

use etcd_backup::catalog::{BackupId, Catalog, Latest, RecoveryPoint};
use etcd_launch::ClusterId;
use etcd_planner::model::inventory::{StoredBackup, StoredBackups};
use etcd_planner::model::observation::Observation;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::state::clock;
use crate::state::facts::FactSender;
use crate::state::published::{Published, PublishedReceiver};
use etcd_backup_service::{BackupError, BackupService, RecorderStatus};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// How long after an adoption no backup is downloaded for comparison. An intact cluster serves
/// within this time, which makes the download unnecessary.
const ADOPTION_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// What the planner needs to know about backups while no cluster is serving. If this value changes,
/// the last report is outdated.
#[derive(Clone, Debug, PartialEq, Eq)]
struct BackupQuery {
    /// The ID of the cluster in the persisted state, or `None` if no cluster is formed or it is
    /// being adopted.
    current_cluster: Option<ClusterId>,
    /// The clusters whose backups have to be read: the current cluster, and the clusters whose data
    /// is on readable volumes.
    clusters_to_compare: BTreeSet<ClusterId>,
    /// The status of the continuous backup, which may still add segments for the current cluster.
    recorder: RecorderStatus,
}

impl BackupQuery {
    /// Returns what the planner needs at present, or `None` if it needs no list of backups.
    fn from_state(published: &Published, backups: &BackupService) -> Option<Self> {
        let state = &published.state;
        let volume_clusters = etcd_planner::clusters_to_compare(&published.model);
        let is_adopting = state.cluster().is_identity_unknown();
        if volume_clusters.is_none() && !is_adopting {
            return None;
        }
        let current = state.formed_cluster_id();
        let mut to_compare = BTreeSet::from_iter(current);
        let is_just_adopted = is_adopting
            && state
                .adopted_at()
                .is_some_and(|at| published.at.since(at) < ADOPTION_GRACE_PERIOD);
        if !is_just_adopted {
            to_compare.extend(volume_clusters.into_iter().flatten());
        }
        Some(BackupQuery {
            current_cluster: current,
            clusters_to_compare: to_compare,
            recorder: backups.facts().recorder,
        })
    }
}

pub(crate) struct BackupPositionReporter {
    backups: Arc<BackupService>,
    published: PublishedReceiver,
    facts: FactSender,
    /// The last result that was reported to the planner.
    last_report: watch::Sender<StoredBackups>,
}

impl BackupPositionReporter {
    pub(crate) fn new(
        backups: Arc<BackupService>,
        published: PublishedReceiver,
        facts: FactSender,
    ) -> Self {
        BackupPositionReporter {
            backups,
            published,
            facts,
            last_report: watch::Sender::new(StoredBackups::Pending),
        }
    }

    /// Reports the most advanced backups to the planner for as long as the event loop runs. The
    /// backup store is read only while no cluster is serving.
    ///
    /// A scheduler without state starts no member from an existing volume before the first report,
    /// since a backup may be the only evidence of a newer cluster.
    pub(crate) async fn watch_newest(&self) {
        // If this task has been restarted, the planner may still have an outdated result, so reset
        // it.
        self.send(&StoredBackups::Pending).await;
        let mut is_reading = false;
        let mut last_read: Option<(Instant, BackupQuery, Vec<BackupId>)> = None;
        while !self.facts.is_closed() {
            sleep(POLL_INTERVAL).await;
            let published = Arc::clone(&self.published.borrow());
            let request = BackupQuery::from_state(&published, &self.backups);
            if std::mem::replace(&mut is_reading, request.is_some()) != request.is_some()
            {
                // Reset the result when an outage begins or ends. This report starts the planner's
                // deadline for reading the backups, and keeps a result from being reused in a later
                // outage.
                self.last_report.send_replace(StoredBackups::Pending);
                self.send(&StoredBackups::Pending).await;
                last_read = None;
            }
            let Some(request) = request else {
                continue;
            };
            // A new backup also makes the result outdated: it may be all that is left of a retained
            // volume that has been saved and released since.
            let ids = self.backup_ids();
            let is_current =
                |(at, last, last_ids): &(Instant, BackupQuery, Vec<BackupId>)| {
                    *last == request
                        && *last_ids == ids
                        && at.elapsed() < REFRESH_INTERVAL
                };
            if last_read.as_ref().is_some_and(is_current) {
                continue;
            }
            match Box::pin(self.read_and_report(&request)).await {
                Ok(()) => {}
                // The catalog has recorded the damage, so the next attempt picks another recovery
                // point.
                Err(BackupError::Damaged { .. } | BackupError::DamagedSegment { .. }) => {
                    continue;
                }
                Err(error) => {
                    self.report_if_changed(StoredBackups::Unreadable(error.to_string()))
                        .await
                }
            }
            last_read = Some((Instant::now(), request, ids));
        }
    }

    /// Returns the IDs of the full backups in the last listing of the store, and of those that this
    /// scheduler has stored since.
    fn backup_ids(&self) -> Vec<BackupId> {
        let catalog = self.backups.facts().catalog;
        let backups = catalog.listing().backups.iter();
        backups.map(|entry| entry.id.clone()).collect()
    }

    /// Sends `backups` to the planner, unless it equals the last report.
    async fn report_if_changed(&self, backups: StoredBackups) {
        if self.last_report.send_replace(backups.clone()) != backups {
            self.send(&backups).await;
        }
    }

    async fn send(&self, backups: &StoredBackups) {
        let observation = Observation::Backups(backups.clone());
        self.facts
            .observe(clock::monotonic_time(), observation)
            .await;
    }

    /// Reports the most advanced recovery point of each cluster, and then reports again with the
    /// Raft positions that `request` asks for. All files of such a recovery point are read, so that
    /// operators are only advised to restore a point that is intact.
    async fn read_and_report(&self, request: &BackupQuery) -> Result<(), BackupError> {
        self.backups.list_recovery_points(REFRESH_INTERVAL).await?;
        let catalog = self.backups.facts().catalog;
        let (mut backups, points): (Vec<_>, Vec<_>) =
            most_advanced_points(&catalog, request.current_cluster)
                .into_iter()
                .unzip();
        let is_current =
            |backup: &StoredBackup| Some(backup.cluster_id) == request.current_cluster;
        if let Some((url, why)) = catalog.listing().unreadable_stores.first()
            && !backups.iter().any(is_current)
        {
            self.report_if_changed(StoredBackups::Unreadable(format!("{url}: {why}")))
                .await;
            return Ok(());
        }

        let is_growing = |backup: &StoredBackup| {
            is_current(backup) && request.recorder == RecorderStatus::Recording
        };
        for backup in &mut backups {
            if let Some(last_reported) = self.last_reported(&backup.id)
                && !is_growing(backup)
            {
                (backup.position, backup.read_error) =
                    (last_reported.position, last_reported.read_error);
            }
            if let RecorderStatus::Blocked(why) = &request.recorder
                && is_current(backup)
            {
                backup.unstored_changes = Some(why.clone());
            }
        }
        self.report_if_changed(StoredBackups::Listed(backups.clone()))
            .await;

        for (backup, point) in backups.iter_mut().zip(points) {
            let needs_position = request.clusters_to_compare.contains(&backup.cluster_id);
            if !needs_position || is_growing(backup) || backup.position.is_some() {
                continue;
            }
            (backup.position, backup.read_error) =
                match self.backups.read_raft_position(point).await {
                    Ok(Some(position)) => (Some(position), None),
                    Ok(None) => (
                        None,
                        Some(format!(
                            "the database in backup {} cannot be parsed",
                            backup.id
                        )),
                    ),
                    Err(
                        error @ (BackupError::Damaged { .. }
                        | BackupError::DamagedSegment { .. }
                        | BackupError::Canceled
                        | BackupError::Interrupted(_)
                        | BackupError::Crashed),
                    ) => return Err(error),
                    Err(error) => (None, Some(error.to_string())),
                };
        }
        self.report_if_changed(StoredBackups::Listed(backups)).await;
        Ok(())
    }

    /// Returns what was last reported to the planner about the recovery point `id`.
    fn last_reported(&self, id: &str) -> Option<StoredBackup> {
        let StoredBackups::Listed(backups) = &*self.last_report.borrow() else {
            return None;
        };
        backups.iter().find(|backup| backup.id == id).cloned()
    }
}

/// Returns the most advanced recovery point of each cluster.
fn most_advanced_points(
    catalog: &Catalog,
    current_cluster: Option<ClusterId>,
) -> Vec<(StoredBackup, RecoveryPoint)> {
    let mut best = Vec::new();
    let mut points = catalog.best_of_each_cluster();
    if let Some(current_cluster) = current_cluster {
        // For the current cluster, use the recovery point that `restore latest` would restore.
        let current_cluster = current_cluster.to_string();
        points.retain(|(point, _)| point.base.cluster_id != current_cluster);
    }
    for (point, served_at_ms) in points {
        if let Ok(cluster_id) = point.base.cluster_id.parse() {
            best.push((describe(cluster_id, &point, served_at_ms), point));
        }
    }
    if let Some((cluster_id, latest)) =
        current_cluster.zip(catalog.latest_of_current_cluster())
    {
        // If a newer recovery point was skipped but its data may still exist, use that one. Reading
        // it either yields the error to report, or marks it as damaged.
        let point = match Latest::newest_repairable(&latest.skipped) {
            Some((newer, _)) => newer.clone(),
            None => latest.point,
        };
        best.push((describe(cluster_id, &point, None), point));
    }
    best
}

fn describe(
    cluster_id: ClusterId,
    point: &RecoveryPoint,
    served_at_ms: Option<u64>,
) -> StoredBackup {
    let mut backup = StoredBackup::new(cluster_id, point.to_string());
    backup.served_at_ms = served_at_ms;
    let timeline = point.base.timeline.as_ref();
    backup.installation = timeline.map(|timeline| timeline.installation.to_string());
    backup
}
