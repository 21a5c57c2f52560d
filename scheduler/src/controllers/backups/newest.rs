//! Tells the planner how far the newest backup goes, so that it can rank it with the members' volumes.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_backup::catalog::{Latest, RecoveryPoint};
use etcd_conditions::{Action, Code};
use etcd_launch::{ClusterId, LogPosition};
use etcd_planner::model::inventory::{StoredBackup, StoredBackups};
use etcd_planner::model::observation::Observation;
use etcd_planner::observed::NewestBackup;
use etcd_planner::{Event, WaitingReason};
use futures_util::StreamExt;
use tokio::time::{Instant, sleep};

use super::recorder::{Recorder, RecorderStatus};
use super::repository::Repository;
use crate::controllers::context::Context;
use crate::controllers::errors::{NoBackup, caught};
use crate::controllers::jobs::{Job, JobKind};
use crate::state::clock;
use crate::state::published::Published;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The clusters whose volumes an operator can choose, or `None` while no list of backups is needed.
///
/// That of a known cluster is read for [`Event::NewestBackup`]. An adoption that needs no operator reads no archive.
fn clusters_to_compare(published: &Published) -> Option<BTreeSet<ClusterId>> {
    let record = &published.record;
    let mut conditions = published.conditions.iter();
    let outage = conditions.find(|condition| condition.code == Code::NoQuorum);
    if outage.is_none() && !record.is_cluster_unknown() {
        return None;
    }
    let current = record
        .cluster
        .incarnation()
        .map(|cluster| cluster.cluster_id);
    let candidates = outage.into_iter().flat_map(|outage| &outage.candidates);
    let choices = candidates.filter(|row| {
        matches!(
            row.action,
            Some(Action::Reseed { .. } | Action::SaveVolume { .. })
        )
    });
    let clusters = choices.filter_map(|row| row.cluster_id.as_ref()?.parse().ok());
    Some(
        clusters
            .filter(|cluster| Some(*cluster) != current)
            .collect(),
    )
}

pub(crate) struct NewestFinder {
    context: Arc<Context>,
    repository: Arc<Repository>,
    recorder: Arc<Recorder>,
}

impl NewestFinder {
    pub(crate) fn new(repository: Arc<Repository>, recorder: Arc<Recorder>) -> Self {
        NewestFinder {
            context: Arc::clone(&repository.context),
            repository,
            recorder,
        }
    }

    /// Runs as long as the event loop. An archive is read only while the cluster has no quorum.
    pub(crate) async fn watch_newest(&self) {
        tokio::join!(self.watch_current(), self.watch_all_clusters());
    }

    /// Reports the best backup of each cluster while none serves. A scheduler without state starts no volume before
    /// it has looked, since a backup may be the only sign of a newer cluster.
    async fn watch_all_clusters(&self) {
        let report = async |backups: &StoredBackups| {
            let observation = Observation::Backups(backups.clone());
            let client = &self.context.readers.client;
            client.report(clock::monotonic_time(), observation).await;
        };
        let mut last = StoredBackups::Pending;
        report(&last).await;
        let mut last_look: Option<(Instant, BTreeSet<ClusterId>)> = None;
        while !self.context.results.is_closed() {
            sleep(POLL_INTERVAL).await;
            let to_compare = clusters_to_compare(&self.context.published.borrow());
            let backups = match to_compare {
                None => {
                    last_look = None;
                    StoredBackups::Pending
                }
                Some(clusters) => {
                    let is_fresh = last_look.as_ref().is_some_and(|(at, compared)| {
                        at.elapsed() < REFRESH_INTERVAL && *compared == clusters
                    });
                    if is_fresh {
                        continue;
                    }
                    let reading =
                        |job| caught(self.read_all_clusters(&clusters, &last, job));
                    let read = self
                        .context
                        .jobs
                        .run(JobKind::NewestBackup, &Job::default(), reading)
                        .await;
                    last_look = Some((Instant::now(), clusters));
                    match read.flatten() {
                        Ok(backups) => backups,
                        Err(why) => StoredBackups::Unreadable(why.to_string()),
                    }
                }
            };
            if backups != last {
                last = backups;
                report(&last).await;
            }
        }
    }

    /// Reads the archives of `to_compare`, and only the manifests of the other clusters.
    async fn read_all_clusters(
        &self,
        to_compare: &BTreeSet<ClusterId>,
        last: &StoredBackups,
        job: Job,
    ) -> Result<StoredBackups, NoBackup> {
        job.wait_for(self.repository.look()).await?;
        self.repository.list_segments(REFRESH_INTERVAL).await?;
        let catalog = self.repository.catalog();
        if let Some((url, why)) = catalog.listing().unreadable_stores.first() {
            return Ok(StoredBackups::Unreadable(format!("{url}: {why}")));
        }
        let known = match last {
            StoredBackups::Listed(known) => known.as_slice(),
            _ => &[],
        };

        let mut backups = Vec::new();
        for (point, served_at_ms) in catalog.best_of_each_cluster() {
            let Ok(cluster_id) = point.base.cluster_id.parse() else {
                continue;
            };
            let mut backup = StoredBackup::new(cluster_id, point.to_string());
            backup.served_at_ms = served_at_ms;
            backup.installation = point
                .base
                .timeline
                .as_ref()
                .map(|timeline| timeline.installation.to_string());
            let earlier = known.iter().find(|known| known.id == backup.id);
            backup.position = earlier.and_then(|earlier| earlier.position);
            if backup.position.is_none() && to_compare.contains(&cluster_id) {
                match self.raft_position(point, &job).await {
                    Ok(Some(position)) => backup.position = Some(position),
                    // The catalog now knows of a damaged one, and the next look gets another point.
                    Ok(None)
                    | Err(NoBackup::Damaged { .. } | NoBackup::DamagedSegment { .. }) => {
                        continue;
                    }
                    Err(error) => return Err(error),
                }
            }
            backups.push(backup);
        }
        Ok(StoredBackups::Listed(backups))
    }

    async fn watch_current(&self) {
        let mut published = self.context.published.clone();
        let has_no_quorum =
            |it: &Option<_>| matches!(it, Some(WaitingReason::NoQuorum { .. }));
        let mut last = NewestBackup::Pending;
        // After a restart of this task, the planner may still have an earlier result.
        let _ = self
            .context
            .results
            .send(Event::NewestBackup(last.clone()))
            .await;
        while !self.context.results.is_closed() {
            sleep(POLL_INTERVAL).await;
            let is_needed = has_no_quorum(&published.borrow().service_waiting);
            let newest = if is_needed {
                let read = self
                    .context
                    .jobs
                    .run(JobKind::NewestBackup, &Job::default(), |job| {
                        caught(self.read_newest(&last, job))
                    })
                    .await
                    .flatten();
                read.unwrap_or_else(|why| NewestBackup::Unreadable(why.to_string()))
            } else {
                NewestBackup::Pending
            };
            if newest != last {
                last = newest.clone();
                let _ = self.context.results.send(Event::NewestBackup(newest)).await;
            }
            if last != NewestBackup::Pending {
                let recovered =
                    published.wait_for(|it| !has_no_quorum(&it.service_waiting));
                let _ = tokio::time::timeout(REFRESH_INTERVAL, recovered).await;
            }
        }
    }

    /// Reads every file of the newest recovery point, so that the advice names only what can be built.
    async fn read_newest(
        &self,
        last: &NewestBackup,
        job: Job,
    ) -> Result<NewestBackup, NoBackup> {
        match self.recorder.status() {
            RecorderStatus::Blocked(why) => return Ok(NewestBackup::Unreadable(why)),
            RecorderStatus::Recording => return Ok(NewestBackup::Pending),
            RecorderStatus::Stopped(_) => {}
        }
        job.wait_for(self.repository.look()).await?;
        self.repository.list_segments(REFRESH_INTERVAL).await?;
        let catalog = self.repository.catalog();
        let Some(Latest {
            mut point, skipped, ..
        }) = catalog.newest_of_current()
        else {
            let unreadable = catalog.listing().unreadable_stores.first();
            return Ok(unreadable.map_or(NewestBackup::None, |(url, why)| {
                NewestBackup::Unreadable(format!("{url}: {why}"))
            }));
        };
        // Reading newer data that may still exist either names the obstacle or marks it as damaged.
        if let Some((newer, _)) = Latest::obstacle(&skipped) {
            point = newer.clone();
        }
        let id = point.to_string();
        if matches!(last, NewestBackup::Read { id: known, .. } if *known == id) {
            return Ok(last.clone());
        }
        match self.raft_position(point, &job).await {
            Ok(Some(position)) => Ok(NewestBackup::Read { id, position }),
            Ok(None) => Ok(NewestBackup::Unreadable(format!(
                "the database in backup {id} cannot be parsed"
            ))),
            // The catalog now knows, and the next turn gets another point.
            Err(NoBackup::Damaged { .. } | NoBackup::DamagedSegment { .. }) => {
                Ok(NewestBackup::Pending)
            }
            Err(error) => Err(error),
        }
    }

    /// A lower bound.
    async fn raft_position(
        &self,
        point: RecoveryPoint,
        job: &Job,
    ) -> Result<Option<LogPosition>, NoBackup> {
        let store = self.repository.store().await?;
        let (mut term, mut index) = (0, 0);
        let mut batches = pin!(self.repository.batches(
            &store,
            &point.base.cluster_id,
            point.segments
        ));
        while let Some((_, batch)) = batches.next().await {
            let batch = batch?;
            job.progress();
            term = batch.raft_term.max(term);
            index = batch.raft_index.max(index);
        }
        let contents = self.repository.check(&point.base, job).await?;
        Ok(contents.map(|contents| LogPosition {
            term: contents.applied_term.max(term),
            index: contents.applied_index.max(index),
        }))
    }
}
