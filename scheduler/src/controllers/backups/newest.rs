//! Tells the planner how far the newest backup goes, so that it can rank it with the members' volumes.

use std::sync::Arc;
use std::time::Duration;

use etcd_launch::LogPosition;
use etcd_planner::observed::NewestBackup;
use etcd_planner::{Event, WaitingReason};
use tokio::time::sleep;

use super::{Backups, NoBackup, caught, is_bad, restoring};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

impl Backups {
    /// Runs as long as the event loop. An archive is read only while the cluster has no quorum.
    pub async fn watch_newest(self: Arc<Self>) {
        let mut published = self.published.clone();
        let has_no_quorum =
            |it: &Option<_>| matches!(it, Some(WaitingReason::NoQuorum { .. }));
        let mut last = NewestBackup::Pending;
        while !self.results.is_closed() {
            sleep(POLL_INTERVAL).await;
            let is_needed = has_no_quorum(&published.borrow().service_waiting);
            let newest = if is_needed {
                let read = Box::pin(caught(self.read_newest(&last))).await;
                read.unwrap_or_else(|why| NewestBackup::Unreadable(why.to_string()))
            } else {
                NewestBackup::Pending
            };
            if newest != last {
                last = newest.clone();
                let _ = self.results.send(Event::NewestBackup(newest)).await;
            }
            if last != NewestBackup::Pending {
                let recovered =
                    published.wait_for(|it| !has_no_quorum(&it.service_waiting));
                let _ = tokio::time::timeout(REFRESH_INTERVAL, recovered).await;
            }
        }
    }

    async fn read_newest(&self, last: &NewestBackup) -> Result<NewestBackup, NoBackup> {
        match self.unstored_changes() {
            Some(Some(why)) => return Ok(NewestBackup::Unreadable(why)),
            Some(None) => return Ok(NewestBackup::Pending),
            None => {}
        }
        let (cluster_id, mut manifests) = (self.cluster_id(), self.look().await?);
        manifests.retain(|it| it.cluster_id == cluster_id && !is_bad(it));
        manifests.sort_by_key(|it| it.revision);
        for manifest in manifests.iter().rev() {
            let moment = self.newest_moment(manifest).await?;
            let id = moment.as_ref().map_or(&manifest.id, |it| &it.0).clone();
            if matches!(last, NewestBackup::Read { id: known, .. } if *known == id) {
                return Ok(last.clone());
            }
            match restoring::check(&self.store().await?, manifest).await {
                Ok(Some(contents)) => {
                    // Both are lower bounds.
                    let (term, index) =
                        moment.map_or((0, 0), |(_, it)| (it.term, it.index));
                    let position = LogPosition {
                        term: contents.applied_term.max(term),
                        index: contents.applied_index.max(index),
                    };
                    return Ok(NewestBackup::Read { id, position });
                }
                Ok(None) => {
                    return Ok(NewestBackup::Unreadable(format!(
                        "the database in backup {id} cannot be parsed"
                    )));
                }
                Err(NoBackup::Damaged { why, .. }) => {
                    self.mark_damaged(manifest, why).await
                }
                Err(why) => return Err(why),
            }
        }
        Ok(match self.state().unread.first() {
            Some((url, why)) => NewestBackup::Unreadable(format!("{url}: {why}")),
            None => NewestBackup::None,
        })
    }
}
