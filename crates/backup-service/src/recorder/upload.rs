//! Stores the segments of a watch when they are due.

use etcd_backup::store::PackedSegment;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::buffer::{PendingSegment, SegmentBuffer};
use super::session::{CHECKPOINT_INTERVAL, STORE_RETRY_INTERVAL, Session};
use super::{Recorder, leases};
use crate::error::BackupError;
use crate::jobs::{Job, JobKind};

impl Session<'_> {
    /// Stores each segment when it is due, until the watch has ended.
    pub(super) async fn store_due_segments(&self, buffer: &watch::Sender<SegmentBuffer>) {
        let mut changes = buffer.subscribe();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let (head, has_ended, is_due) = {
                let buffer = changes.borrow_and_update();
                let is_due = buffer.is_due(self.recorder.env.now_ms())
                    || buffer.open_segment.is_none();
                (buffer.head, buffer.has_ended, is_due)
            };
            if !is_due && self.recorder.stored_until_ms.receiver_count() == 0 {
                self.request_new_ttls(buffer).await;
                continue;
            }
            let mut sealed = None;
            buffer.send_modify(|buffer| sealed = buffer.seal());
            changes.mark_unchanged();
            if let Some(sealed) = sealed
                && self.store_segment(sealed, buffer).await.is_none()
            {
                // This segment was not stored, so stop here. Storing later segments would advance
                // the recorded position past its changes.
                return;
            }
            self.record_stored_head(head);
            self.recorder.state().failure = None;
            if has_ended {
                return;
            }
        }
    }

    /// Requests the unknown lease TTLs of the open segment right away, because a short lease would
    /// expire before the segment is due for upload.
    async fn request_new_ttls(&self, buffer: &watch::Sender<SegmentBuffer>) {
        let ttls = buffer
            .borrow()
            .open_segment
            .as_ref()
            .map(|open| leases::unknown_ttls(&open.leases));
        let mut ttls = ttls.unwrap_or_default();
        let _ = timeout(
            CHECKPOINT_INTERVAL,
            leases::request_ttls(&*self.client, &mut ttls),
        )
        .await;
        buffer.send_if_modified(|buffer| {
            if let Some(open) = &mut buffer.open_segment {
                open.leases.extend(ttls);
            }
            false
        });
    }

    /// Compresses and uploads a segment, retrying on errors. Returns `None` if the backup options
    /// change before the upload succeeds.
    async fn store_segment(
        &self,
        mut sealed: PendingSegment,
        buffer: &watch::Sender<SegmentBuffer>,
    ) -> Option<()> {
        let recorder = self.recorder;
        for id in recorder.state().unknown_ttls.keys() {
            sealed.leases.entry(*id).or_default();
        }
        recorder.complete_ttls(&mut sealed.leases).await;
        // Leave the TTLs that are still unknown to the next segment. Without a quorum no member
        // answers TTL requests, and storing the changes must not wait for them.
        recorder.state().unknown_ttls = leases::unknown_ttls(&sealed.leases);
        let packed = self.retry(|| recorder.pack_segment(&sealed)).await?;
        drop(sealed);
        buffer.send_if_modified(|buffer| std::mem::take(&mut buffer.is_compressing));
        self.retry(|| recorder.repository.put_segment(&self.cluster_id, &packed))
            .await
    }

    /// Repeats `attempt` until it succeeds. Returns `None` if the backup options change first.
    async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Option<T>
    where
        F: Future<Output = Result<T, BackupError>>,
    {
        while self.recorder.repository.config().url == self.config.url {
            let why = match self
                .recorder
                .env
                .jobs
                .run(JobKind::SegmentUpload, &Job::default(), |_| attempt())
                .await
                .flatten()
            {
                Ok(result) => return Some(result),
                Err(why) => why.to_string(),
            };
            let previous = self.recorder.state().failure.replace(why.clone());
            if previous.is_none() {
                warn!(why, "cannot store a segment");
            }
            if !self.has_current_options() {
                break;
            }
            sleep(STORE_RETRY_INTERVAL).await;
        }
        None
    }
}

impl Recorder {
    pub(super) async fn pack_segment(
        &self,
        sealed: &PendingSegment,
    ) -> Result<PackedSegment, BackupError> {
        let store = self.repository.store_for_data().await?;
        Ok(store
            .pack_segment(sealed.segment, &[&sealed.encoded, &sealed.trailer()])
            .await?)
    }
}
