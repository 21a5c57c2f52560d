//! Tells the planner how far the newest backup goes, so that it can rank it with the members' volumes.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_backup::catalog::{Latest, RecoveryPoint};
use etcd_launch::LogPosition;
use etcd_planner::observed::NewestBackup;
use etcd_planner::{Event, WaitingReason};
use futures_util::StreamExt;
use tokio::time::sleep;

use super::recorder::{Recorder, RecorderStatus};
use super::repository::Repository;
use crate::controllers::context::Context;
use crate::controllers::errors::{NoBackup, caught};
use crate::controllers::jobs::{self, JobKind};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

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
        let mut published = self.context.published.clone();
        let has_no_quorum =
            |it: &Option<_>| matches!(it, Some(WaitingReason::NoQuorum { .. }));
        let mut last = NewestBackup::Pending;
        while !self.context.results.is_closed() {
            sleep(POLL_INTERVAL).await;
            let is_needed = has_no_quorum(&published.borrow().service_waiting);
            let newest = if is_needed {
                let read = self
                    .context
                    .jobs
                    .run(JobKind::NewestBackup, caught(self.read_newest(&last)))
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
    async fn read_newest(&self, last: &NewestBackup) -> Result<NewestBackup, NoBackup> {
        match self.recorder.status() {
            RecorderStatus::Blocked(why) => return Ok(NewestBackup::Unreadable(why)),
            RecorderStatus::Recording => return Ok(NewestBackup::Pending),
            RecorderStatus::Stopped(_) => {}
        }
        self.repository.look().await?;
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
        match self.raft_position(point).await {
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
            jobs::progress();
            term = batch.raft_term.max(term);
            index = batch.raft_index.max(index);
        }
        let contents = self.repository.check(&point.base).await?;
        Ok(contents.map(|contents| LogPosition {
            term: contents.applied_term.max(term),
            index: contents.applied_index.max(index),
        }))
    }
}
