//! Runs the continuous backup's watch of all keys. At most two segments are held in memory, so the
//! watch is closed if the store cannot keep up. The next watch resumes from etcd's history if that
//! does not overload the member, and otherwise starts at the current revision.

use std::sync::Arc;
use std::time::Duration;

use etcd_admin::EtcdError;
use etcd_admin::watching::{Watch, WatchError};
use etcd_backup::catalog::View;
use etcd_backup::timeline::Head;
use etcd_launch::{LogPosition, SlotName};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use super::backfill::MAX_BACKFILL_ATTEMPTS;
use super::backlog::OverBudget;
use super::buffer::{Checkpoint, MissedRevision, SegmentBuffer};
use super::{Recorder, auth_from_status};
use crate::cluster::{ClusterView, Member, RequestTimeouts};
use crate::config::Config;
use crate::error::{BackupError, catch_panic};
use crate::state::recording::SkippedRange;
use futures_util::future::BoxFuture;

pub(super) const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(500);
const AUTH_POLL_INTERVAL: Duration = Duration::from_secs(10);
const WATCH_RETRY_INTERVAL: Duration = Duration::from_millis(500);
pub(super) const STORE_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long the watch may wait for buffer space before it is closed. Meanwhile, the member keeps
/// all undelivered events in its memory.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(5);
const BASELINE_INTERVAL: Duration = Duration::from_secs(10);
/// If a timer fires this much too late, the scheduler process is assumed to have been paused.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(2);

/// Why a watch has ended.
#[derive(Debug, thiserror::Error)]
enum WatchEnd {
    #[error("the backup options have changed")]
    Reconfigured,
    #[error("the store takes changes more slowly than clients make them")]
    Blocked,
    #[error("etcd has compacted changes before they were recorded")]
    Compacted,
    #[error(transparent)]
    TooFarBehind(#[from] OverBudget),
    #[error("{0}")]
    Suspended(String),
    #[error("the scheduler was paused")]
    Paused,
    #[error(transparent)]
    Member(EtcdError),
    #[error("{}", WatchError::TooLarge)]
    TooLarge,
}

impl From<WatchError> for WatchEnd {
    fn from(why: WatchError) -> Self {
        match why {
            WatchError::TooLarge => WatchEnd::TooLarge,
            WatchError::Member(why) => why.into(),
        }
    }
}

impl From<EtcdError> for WatchEnd {
    fn from(why: EtcdError) -> Self {
        match why {
            EtcdError::Compacted => WatchEnd::Compacted,
            EtcdError::NotSent { reason } => WatchEnd::Suspended(reason),
            why => WatchEnd::Member(why),
        }
    }
}

/// A watch on one member.
pub(super) struct Session<'a> {
    pub(super) recorder: &'a Recorder,
    pub(super) config: Arc<Config>,
    pub(super) cluster_id: String,
    pub(super) client: Box<dyn Member>,
}

impl Recorder {
    /// Records all changes while `backup.continuous` is enabled. Never returns.
    pub(crate) async fn record_changes(&self) {
        let (mut config, mut last_pod) = (self.repository.watch_config(), None);
        loop {
            self.env
                .wait_for_view(ClusterView::supports_continuous_backup)
                .await;
            let _ = config.wait_for(|it| it.options.continuous).await;
            let recording = self
                .env
                .while_locked(self.record_from_one_member(&mut last_pod));
            let Err(why) = catch_panic(async { recording.await? }).await;
            let is_store_error = !matches!(why, BackupError::NoSource(_));
            let why = why.to_string();
            {
                let mut state = self.state();
                (state.is_recording, state.auth) = (false, None);
                if state.failure.replace(why.clone()).as_ref() != Some(&why) {
                    info!(why, "the continuous backup is interrupted");
                }
            }
            sleep(if is_store_error {
                STORE_RETRY_INTERVAL
            } else {
                WATCH_RETRY_INTERVAL
            })
            .await;
        }
    }

    /// Watches the most suitable healthy member, avoiding `last_pod` if there is another. Returns
    /// once the watch has failed and all changes that it delivered are stored.
    async fn record_from_one_member(
        &self,
        last_pod: &mut Option<SlotName>,
    ) -> Result<!, BackupError> {
        let config = self.repository.config();
        // The watch continues after the last stored segment, so all segments have to be fetched and
        // listed first.
        self.repository.wait_for_fetch().await;
        self.repository.ensure_listed().await?;
        let sources = self.env.view().members.healthy_endpoints.clone();
        let source = sources
            .into_iter()
            .min_by_key(|it| Some(it.pod) == *last_pod);
        let source =
            source.ok_or_else(|| BackupError::NoSource("no member is healthy".into()))?;
        let pod = *last_pod.insert(source.pod);
        let Err(ended) = async {
            let session = Session {
                recorder: self,
                config,
                cluster_id: source.cluster_id.to_string(),
                client: self
                    .env
                    .cluster
                    .connect(&source.url, RequestTimeouts::Short)
                    .await?,
            };
            session.run().await
        }
        .await;
        Err(BackupError::NoSource(format!(
            "the watch on {pod} has ended: {ended}"
        )))
    }
}

impl Session<'_> {
    async fn run(&self) -> Result<!, WatchEnd> {
        let Err(mut ended) = Box::pin(self.catch_up()).await;
        while let WatchEnd::Compacted
        | WatchEnd::TooFarBehind(_)
        | WatchEnd::TooLarge
        | WatchEnd::Suspended(_) = ended
        {
            sleep(WATCH_RETRY_INTERVAL).await;
            let first_checkpoint = self.skip_to_current_revision(&ended).await?;
            Err(ended) =
                Box::pin(self.watch_from(head_at(first_checkpoint), first_checkpoint, 0))
                    .await;
        }
        Err(ended)
    }

    /// Returns the last revision that has been stored or deliberately skipped, after which the
    /// watch resumes.
    fn stored_head(&self) -> Option<Head> {
        let catalog = self.recorder.repository.catalog();
        let timeline = catalog.timeline(&self.cluster_id, View::Stored);
        let skip = self.recorder.state().progress.skip.clone();
        if let Some(head) = timeline.head {
            return Some(head);
        }
        let skipped = match skip {
            Some(skip) if skip.cluster_id == self.cluster_id => Some(skip.until),
            _ => None,
        };
        timeline
            .resume_position()
            .into_iter()
            .chain(skipped)
            .max_by_key(|head| head.revision)
    }

    /// Watches from the last stored revision, unless catching up would overload the member.
    async fn catch_up(&self) -> Result<!, WatchEnd> {
        let first_checkpoint = self.checkpoint().await?;
        let head = self
            .stored_head()
            .unwrap_or_else(|| head_at(first_checkpoint));
        let bytes = self
            .check_backlog(head.revision, first_checkpoint.revision)
            .await?;
        Box::pin(self.watch_from(head, first_checkpoint, bytes)).await
    }

    async fn check_backlog(&self, head: i64, revision: i64) -> Result<u64, WatchEnd> {
        let used_bytes = self.client.status().await?.db_size_in_use;
        Ok(self
            .recorder
            .check_backlog(head, revision, used_bytes)
            .await?)
    }

    /// Skips all unrecorded changes up to the current revision, and returns the checkpoint at which
    /// the watch restarts. Unless etcd has compacted them, the skipped changes are backfilled from
    /// the next full backup.
    async fn skip_to_current_revision(
        &self,
        cause: &WatchEnd,
    ) -> Result<Checkpoint, WatchEnd> {
        let stored = self.stored_head();
        self.recorder.update_baselines([i64::MAX; 2]).await;
        let checkpoint = self.checkpoint().await?;
        let until = head_at(checkpoint);
        let is_compacted = matches!(cause, WatchEnd::Compacted);
        let mut pending: Option<SkippedRange> = None;
        let mut state = self.recorder.state();
        if self.recorder.repository.config().url == self.config.url {
            pending = state.progress.skip.take().filter(|skip| {
                skip.attempts_left > 0 && skip.cluster_id == self.cluster_id
            });
            let after = match &pending {
                Some(skip) => skip.after,
                None => stored.unwrap_or(until),
            };
            state.progress.skip = Some(SkippedRange {
                cluster_id: self.cluster_id.clone(),
                after,
                until,
                attempts_left: if is_compacted {
                    0
                } else {
                    MAX_BACKFILL_ATTEMPTS
                },
            });
        }
        drop(state);
        if pending.is_none() || is_compacted {
            self.recorder.announce_gap(&cause.to_string());
        }
        Ok(checkpoint)
    }

    async fn watch_from(
        &self,
        head: Head,
        first_checkpoint: Checkpoint,
        backlog_bytes: u64,
    ) -> Result<!, WatchEnd> {
        let max_bytes = self.recorder.max_change_bytes();
        let (watch, caught_up) = self
            .client
            .watch(head.revision + 1, backlog_bytes, max_bytes)
            .await?;
        let buffer = watch::Sender::new(SegmentBuffer::new(head, first_checkpoint));
        self.recorder.state().is_recording = true;
        let watching = async {
            let ended = tokio::select! {
                biased;
                ended = detect_pause() => ended,
                ended = self.take_checkpoints(&buffer) => ended,
                ended = self.refresh_baselines(&buffer) => ended,
                ended = self.receive(&buffer, first_checkpoint.revision, watch, caught_up) => ended,
            };
            buffer.send_modify(|it| it.has_ended = true);
            ended
        };
        self.record_stored_head(head);
        tokio::join!(watching, self.store_due_segments(&buffer)).0
    }

    /// Adds the events of `watch` to `buffer` until the watch fails or the buffer stays full for
    /// too long. `caught_up` is awaited once the changes up to the revision `catch_up_revision` have arrived.
    async fn receive(
        &self,
        buffer: &watch::Sender<SegmentBuffer>,
        catch_up_revision: i64,
        mut watch: Watch,
        caught_up: BoxFuture<'static, ()>,
    ) -> Result<!, WatchEnd> {
        let (mut changes, mut caught_up) = (buffer.subscribe(), Some(caught_up));
        let mut head = buffer.borrow().head.revision;
        loop {
            let revisions = watch.next().await?;
            if head < catch_up_revision {
                // Before etcd 3.5.16, a compaction silently drops the delete events of the
                // compaction revision, so check for a compaction explicitly.
                self.client.check_retained(head).await?;
            }
            let now_ms = self.recorder.env.now_ms();
            let mut added = Ok(());
            let is_full = buffer.send_if_modified(|buffer| {
                added = revisions
                    .into_iter()
                    .try_for_each(|next| buffer.add(next, now_ms));
                head = buffer.head.revision;
                buffer.is_full()
            });
            added.map_err(|MissedRevision| WatchEnd::Compacted)?;
            if head >= catch_up_revision
                && let Some(caught_up) = caught_up.take()
            {
                caught_up.await;
            }
            if is_full {
                let sealed = timeout(
                    BLOCKED_TIMEOUT,
                    changes.wait_for(|buffer| !buffer.is_full()),
                )
                .await;
                sealed.map(drop).map_err(|_| WatchEnd::Blocked)?;
            }
        }
    }

    /// Periodically reads the members' write counters, from which the size of a watch backlog is
    /// estimated. This is skipped while the whole database is well within the memory budget for a
    /// backlog.
    async fn refresh_baselines(
        &self,
        buffer: &watch::Sender<SegmentBuffer>,
    ) -> Result<!, WatchEnd> {
        let mut last_reading: Option<(Instant, u64)> = None;
        loop {
            let budget = self.recorder.backlog_budget();
            let head = buffer.borrow().head.revision;
            let received = buffer.borrow().received_bytes;
            let is_due = last_reading.is_none_or(|(at, before)| {
                at.elapsed() >= BASELINE_INTERVAL || received - before >= budget / 4
            });
            if is_due && self.recorder.env.view().members.used_bytes > budget / 2 {
                let stored = self.stored_head().map_or(head, |stored| stored.revision);
                self.recorder.update_baselines([stored, head]).await;
                last_reading = Some((Instant::now(), received));
            }
            sleep(CHECKPOINT_INTERVAL).await;
        }
    }

    async fn checkpoint(&self) -> Result<Checkpoint, WatchEnd> {
        let status = self.client.status().await?;
        let at_ms = self.recorder.env.now_ms();
        Ok(Checkpoint {
            at_ms,
            revision: self.client.linearizable_read().await?,
            applied: LogPosition {
                term: status.raft_term,
                index: status.raft_applied_index,
            },
        })
    }

    /// Takes a checkpoint with a linearizable read at regular intervals, until the options change.
    /// Without that read, a silent watch on an idle member could not be distinguished from one on a
    /// partitioned member.
    async fn take_checkpoints(
        &self,
        buffer: &watch::Sender<SegmentBuffer>,
    ) -> Result<!, WatchEnd> {
        let mut auth_polled_at: Option<Instant> = None;
        while self.has_current_options() {
            if auth_polled_at.is_none_or(|at| at.elapsed() >= AUTH_POLL_INTERVAL) {
                let auth = auth_from_status(self.client.authentication().await?);
                self.recorder.state().auth = Some(auth);
                auth_polled_at = Some(Instant::now());
            }
            let checkpoint = self.checkpoint().await?;
            buffer.send_modify(|it| it.add_checkpoint(checkpoint));
            sleep(CHECKPOINT_INTERVAL).await;
            // A running watch that falls behind costs the member as much as one that starts behind.
            if buffer.borrow().is_behind() {
                let head = buffer.borrow().head.revision;
                self.check_backlog(head, checkpoint.revision).await?;
            }
        }
        Err(WatchEnd::Reconfigured)
    }

    pub(super) fn has_current_options(&self) -> bool {
        Arc::ptr_eq(&self.config, &self.recorder.repository.config())
            && self.config.options.continuous
    }

    pub(super) fn record_stored_head(&self, head: Head) {
        self.recorder
            .repository
            .set_head(&self.config.url, &self.cluster_id, head);
        self.recorder.stored_until_ms.send_replace(head.until_ms);
    }
}

fn head_at(checkpoint: Checkpoint) -> Head {
    Head {
        revision: checkpoint.revision,
        until_ms: checkpoint.at_ms,
    }
}

/// Returns an error once the scheduler process has been paused, so that the watch is closed.
/// Continuing to read after a pause would make the member load all changes written meanwhile into
/// memory.
async fn detect_pause() -> Result<!, WatchEnd> {
    loop {
        let started = Instant::now();
        sleep(CHECKPOINT_INTERVAL).await;
        if started.elapsed() > CHECKPOINT_INTERVAL + PAUSE_THRESHOLD {
            return Err(WatchEnd::Paused);
        }
    }
}
