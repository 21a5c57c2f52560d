//! Stores the segments of a watch when they are due.

use etcd_backup::store::PackedSegment;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::leases;
use super::recorder::{Recorder, Unstored};
use super::watching::{CHECKPOINT_EVERY, RETRY_STORE_AFTER, Session};
use crate::controllers::backups::{Backups, NoBackup};
use crate::state::clock;

impl Session<'_> {
    /// Stores each segment when it is due, until the watch has ended.
    pub(super) async fn store_all(&self, recorder: &watch::Sender<Recorder>) {
        let mut changes = recorder.subscribe();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let (head, has_ended, is_due) = {
                let recorder = changes.borrow_and_update();
                let is_due = recorder.is_due(clock::now().0) || recorder.open.is_none();
                (recorder.head, recorder.has_ended, is_due)
            };
            if !is_due && self.backups.continuous.stored_ms.receiver_count() == 0 {
                self.request_new_ttls(recorder).await;
                continue;
            }
            let mut sealed = None;
            recorder.send_modify(|recorder| sealed = recorder.seal());
            changes.mark_unchanged();
            if let Some(sealed) = sealed
                && self.store(sealed, recorder).await.is_none()
            {
                // Later segments must not move the head beyond this one.
                return;
            }
            self.note_head(head);
            self.backups.continuous.index().failure = None;
            if has_ended {
                return;
            }
        }
    }

    /// Short leases expire before their segment is due.
    async fn request_new_ttls(&self, recorder: &watch::Sender<Recorder>) {
        let ttls = recorder
            .borrow()
            .open
            .as_ref()
            .map(|open| leases::unknown(&open.leases));
        let mut ttls = ttls.unwrap_or_default();
        let _ = timeout(CHECKPOINT_EVERY, leases::request(&self.client, &mut ttls)).await;
        recorder.send_if_modified(|recorder| {
            if let Some(open) = &mut recorder.open {
                open.leases.extend(ttls);
            }
            false
        });
    }

    /// `None` if the options have changed before the store took the segment.
    async fn store(
        &self,
        mut sealed: Unstored,
        recorder: &watch::Sender<Recorder>,
    ) -> Option<()> {
        let backups = self.backups;
        for id in backups.continuous.index().unknown_ttls.keys() {
            sealed.leases.entry(*id).or_default();
        }
        backups.complete_ttls(&mut sealed.leases).await;
        // Without quorum nobody answers, and the changes must not wait for that.
        backups.continuous.index().unknown_ttls = leases::unknown(&sealed.leases);
        let packed = self.retry(|| backups.pack_segment(&sealed)).await?;
        drop(sealed);
        recorder.send_if_modified(|recorder| std::mem::take(&mut recorder.is_packing));
        self.retry(|| backups.put_segment(&self.cluster_id, &packed))
            .await
    }

    /// Tries until it succeeds, or the options have changed.
    async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Option<T>
    where
        F: Future<Output = Result<T, NoBackup>>,
    {
        while self.backups.config().url == self.config.url {
            let why = match attempt().await {
                Ok(result) => return Some(result),
                Err(why) => why.to_string(),
            };
            let previous = self.backups.continuous.index().failure.replace(why.clone());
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

impl Backups {
    pub(super) async fn pack_segment(
        &self,
        sealed: &Unstored,
    ) -> Result<PackedSegment, NoBackup> {
        let store = self.store().await?;
        Ok(store
            .pack_segment(sealed.segment, &[&sealed.encoded, &sealed.trailer()])
            .await?)
    }

    pub(super) async fn put_segment(
        &self,
        cluster_id: &str,
        packed: &PackedSegment,
    ) -> Result<(), NoBackup> {
        let config = self.config();
        let store = self.store().await?;
        if let Some(directory) = store.segment_directory() {
            self.check_space(&directory, packed.segment.bytes)?;
        }
        store.put_segment(cluster_id, packed).await?;
        self.note_for(&config.url, |index| {
            index.put(cluster_id, packed.segment);
            index
                .stored_meanwhile
                .push((cluster_id.to_owned(), packed.segment));
        });
        Ok(())
    }
}
