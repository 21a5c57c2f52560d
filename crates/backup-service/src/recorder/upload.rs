//! Stores the segments of a watch when they are due.

use etcd_backup::store::PackedSegment;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::buffer::{PendingSegment, SegmentBuffer};
use super::session::{CHECKPOINT_EVERY, RETRY_STORE_AFTER, Session};
use super::{Recorder, leases};
use crate::error::BackupError;
use crate::jobs::{Job, JobKind};

impl Session<'_> {
    /// Stores each segment when it is due, until the watch has ended.
    pub(super) async fn store_all(&self, buffer: &watch::Sender<SegmentBuffer>) {
        let mut changes = buffer.subscribe();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let (head, has_ended, is_due) = {
                let buffer = changes.borrow_and_update();
                let is_due =
                    buffer.is_due(self.recorder.env.now_ms()) || buffer.open.is_none();
                (buffer.head, buffer.has_ended, is_due)
            };
            if !is_due && self.recorder.stored_ms.receiver_count() == 0 {
                self.request_new_ttls(buffer).await;
                continue;
            }
            let mut sealed = None;
            buffer.send_modify(|buffer| sealed = buffer.seal());
            changes.mark_unchanged();
            if let Some(sealed) = sealed
                && self.store(sealed, buffer).await.is_none()
            {
                // Later segments must not move the head beyond this one.
                return;
            }
            self.note_head(head);
            self.recorder.state().failure = None;
            if has_ended {
                return;
            }
        }
    }

    /// Short leases expire before their segment is due.
    async fn request_new_ttls(&self, buffer: &watch::Sender<SegmentBuffer>) {
        let ttls = buffer
            .borrow()
            .open
            .as_ref()
            .map(|open| leases::unknown(&open.leases));
        let mut ttls = ttls.unwrap_or_default();
        let _ =
            timeout(CHECKPOINT_EVERY, leases::request(&*self.client, &mut ttls)).await;
        buffer.send_if_modified(|buffer| {
            if let Some(open) = &mut buffer.open {
                open.leases.extend(ttls);
            }
            false
        });
    }

    /// `None` if the options have changed before the store took the segment.
    async fn store(
        &self,
        mut sealed: PendingSegment,
        buffer: &watch::Sender<SegmentBuffer>,
    ) -> Option<()> {
        let recorder = self.recorder;
        for id in recorder.state().unknown_ttls.keys() {
            sealed.leases.entry(*id).or_default();
        }
        recorder.complete_ttls(&mut sealed.leases).await;
        // Without quorum nobody answers, and the changes must not wait for that.
        recorder.state().unknown_ttls = leases::unknown(&sealed.leases);
        let packed = self.retry(|| recorder.pack_segment(&sealed)).await?;
        drop(sealed);
        buffer.send_if_modified(|buffer| std::mem::take(&mut buffer.is_packing));
        self.retry(|| recorder.repository.put_segment(&self.cluster_id, &packed))
            .await
    }

    /// Tries until it succeeds, or the options have changed.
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
            if !self.is_configured() {
                break;
            }
            sleep(RETRY_STORE_AFTER).await;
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
