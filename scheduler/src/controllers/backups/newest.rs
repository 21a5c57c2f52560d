//! Tells the planner how far the best backup of each cluster goes, so that it can rank them with the volumes.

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

/// An intact cluster serves within this time of its adoption, and so costs no download.
const ADOPTION_TAKES: Duration = Duration::from_secs(10);

/// What the planner needs to know while no cluster serves. A change of it makes the last report outdated.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Request {
    /// The recorded cluster, unless it is being adopted or has been stopped.
    current: Option<ClusterId>,
    /// The clusters whose archives have to be read: the current one, and those on volumes that can be read.
    to_compare: BTreeSet<ClusterId>,
    /// The recorder may still add segments of the current cluster.
    recorder: RecorderStatus,
}

impl Request {
    /// `None` while no list of backups is needed.
    fn of(published: &Published, backups: &BackupService) -> Option<Self> {
        let state = &published.state;
        let of_volumes = etcd_planner::clusters_to_compare(&published.model);
        let is_adopting = state.cluster().is_unknown();
        if of_volumes.is_none() && !is_adopting {
            return None;
        }
        let current = state.known_cluster();
        let mut to_compare = BTreeSet::from_iter(current);
        let is_just_adopted = is_adopting
            && state
                .adopted()
                .is_some_and(|at| published.at.since(at) < ADOPTION_TAKES);
        if !is_just_adopted {
            to_compare.extend(of_volumes.into_iter().flatten());
        }
        Some(Request {
            current,
            to_compare,
            recorder: backups.facts().recorder,
        })
    }
}

pub(crate) struct NewestFinder {
    backups: Arc<BackupService>,
    published: PublishedReceiver,
    facts: FactSender,
    /// What the planner has been told.
    reported: watch::Sender<StoredBackups>,
}

impl NewestFinder {
    pub(crate) fn new(
        backups: Arc<BackupService>,
        published: PublishedReceiver,
        facts: FactSender,
    ) -> Self {
        NewestFinder {
            backups,
            published,
            facts,
            reported: watch::Sender::new(StoredBackups::Pending),
        }
    }

    /// Runs as long as the event loop, and reads the store only while no cluster serves. A scheduler without state starts
    /// no volume before the first report, since a backup may be the only sign of a newer cluster.
    pub(crate) async fn watch_newest(&self) {
        // After a restart of this task, the planner may still have an earlier result.
        self.send(&StoredBackups::Pending).await;
        let mut is_reading = false;
        let mut answered: Option<(Instant, Request, Vec<BackupId>)> = None;
        while !self.facts.is_closed() {
            sleep(POLL_INTERVAL).await;
            let published = Arc::clone(&self.published.borrow());
            let request = Request::of(&published, &self.backups);
            if std::mem::replace(&mut is_reading, request.is_some()) != request.is_some()
            {
                // The planner's deadline begins with this report, and no result outlasts its outage.
                self.reported.send_replace(StoredBackups::Pending);
                self.send(&StoredBackups::Pending).await;
                answered = None;
            }
            let Some(request) = request else {
                continue;
            };
            // A retained volume that was saved and released meanwhile has only its backup left.
            let ids = self.backup_ids();
            let is_current =
                |(at, last, last_ids): &(Instant, Request, Vec<BackupId>)| {
                    *last == request
                        && *last_ids == ids
                        && at.elapsed() < REFRESH_INTERVAL
                };
            if answered.as_ref().is_some_and(is_current) {
                continue;
            }
            match Box::pin(self.read(&request)).await {
                Ok(()) => {}
                // The catalog now knows of the damage, so the next attempt gets another point.
                Err(BackupError::Damaged { .. } | BackupError::DamagedSegment { .. }) => {
                    continue;
                }
                Err(error) => {
                    self.report(StoredBackups::Unreadable(error.to_string()))
                        .await
                }
            }
            answered = Some((Instant::now(), request, ids));
        }
    }

    /// The full backups of the last listing, and those that this scheduler has stored since.
    fn backup_ids(&self) -> Vec<BackupId> {
        let catalog = self.backups.facts().catalog;
        let backups = catalog.listing().backups.iter();
        backups.map(|entry| entry.id.clone()).collect()
    }

    /// Tells the planner what has changed.
    async fn report(&self, backups: StoredBackups) {
        if self.reported.send_replace(backups.clone()) != backups {
            self.send(&backups).await;
        }
    }

    async fn send(&self, backups: &StoredBackups) {
        let observation = Observation::Backups(backups.clone());
        self.facts
            .observe(clock::monotonic_time(), observation)
            .await;
    }

    /// Reports the listing, and then the positions that are requested. Every file of such a recovery point is read, so
    /// that the advice names only what can be built.
    async fn read(&self, request: &Request) -> Result<(), BackupError> {
        self.backups.list_recovery_points(REFRESH_INTERVAL).await?;
        let catalog = self.backups.facts().catalog;
        let (mut backups, points): (Vec<_>, Vec<_>) =
            best_points(&catalog, request.current).into_iter().unzip();
        let is_current =
            |backup: &StoredBackup| Some(backup.cluster_id) == request.current;
        if let Some((url, why)) = catalog.listing().unreadable_stores.first()
            && !backups.iter().any(is_current)
        {
            self.report(StoredBackups::Unreadable(format!("{url}: {why}")))
                .await;
            return Ok(());
        }

        let is_growing = |backup: &StoredBackup| {
            is_current(backup) && request.recorder == RecorderStatus::Recording
        };
        for backup in &mut backups {
            if let Some(known) = self.known(&backup.id).filter(|_| !is_growing(backup)) {
                (backup.position, backup.read_error) = (known.position, known.read_error);
            }
            if let RecorderStatus::Blocked(why) = &request.recorder
                && is_current(backup)
            {
                backup.unstored_changes = Some(why.clone());
            }
        }
        self.report(StoredBackups::Listed(backups.clone())).await;

        for (backup, point) in backups.iter_mut().zip(points) {
            let is_wanted = request.to_compare.contains(&backup.cluster_id);
            if !is_wanted || is_growing(backup) || backup.position.is_some() {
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
        self.report(StoredBackups::Listed(backups)).await;
        Ok(())
    }

    /// The last report about a recovery point.
    fn known(&self, id: &str) -> Option<StoredBackup> {
        let StoredBackups::Listed(backups) = &*self.reported.borrow() else {
            return None;
        };
        backups.iter().find(|backup| backup.id == id).cloned()
    }
}

/// The recovery point that goes furthest in each cluster.
fn best_points(
    catalog: &Catalog,
    current: Option<ClusterId>,
) -> Vec<(StoredBackup, RecoveryPoint)> {
    let mut best = Vec::new();
    let mut points = catalog.best_of_each_cluster();
    if let Some(current) = current {
        // The current cluster is ranked with what `restore latest` would restore.
        let current = current.to_string();
        points.retain(|(point, _)| point.base.cluster_id != current);
    }
    for (point, served_at_ms) in points {
        if let Ok(cluster_id) = point.base.cluster_id.parse() {
            best.push((describe(cluster_id, &point, served_at_ms), point));
        }
    }
    if let Some((cluster_id, latest)) = current.zip(catalog.newest_of_current()) {
        // Reading newer data that may still exist either names the obstacle or marks it as damaged.
        let point = match Latest::obstacle(&latest.skipped) {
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
