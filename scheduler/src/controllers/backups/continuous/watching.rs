//! One watch of all keys, and the upload of its segments. Memory holds at most two of them: if the store
//! is slower, the watch is closed, and resumed later from etcd's history.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_admin::watching::{AuthStatus, Watch, WatchError};
use etcd_admin::{EtcdError, MemberClient};
use etcd_backup::manifest::Auth;
use etcd_backup::timeline::Head;
use etcd_launch::{LogPosition, PodIndex};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::recorder::{Checkpoint, Recorder, Skipped};
use crate::adapters::members::{self, snapshots, snapshots::Source};
use crate::controllers::backups::config::Config;
use crate::controllers::backups::{Backups, NoBackup, caught};
use crate::state::clock;

pub(super) const CHECKPOINT_EVERY: Duration = Duration::from_millis(500);
const ASK_AUTH_EVERY: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_millis(500);
pub(super) const RETRY_STORE_AFTER: Duration = Duration::from_secs(2);
/// A member keeps in memory what a watch does not take.
const BLOCKED_FOR: Duration = Duration::from_secs(5);
/// For each batch of a watch that catches up, etcd reads all later revisions, and holds back writes
/// meanwhile (etcd: `syncWatchers`). Beyond this distance, a full backup is cheaper.
const FARTHEST_BEHIND: i64 = 200_000;
const NEARLY_CAUGHT_UP: i64 = 8;

/// Why a watch has ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("the backup options have changed")]
    Reconfigured,
    #[error("the store takes changes more slowly than clients make them")]
    Blocked,
    #[error("etcd has compacted changes before they were recorded")]
    Overtaken,
    #[error("the watch was more than {FARTHEST_BEHIND} revisions behind")]
    TooFarBehind,
    #[error("another cluster answers at the member's address")]
    OtherCluster,
    #[error(transparent)]
    Member(EtcdError),
    #[error("{}", WatchError::TooLarge)]
    TooLarge,
}

impl From<WatchError> for Ended {
    fn from(why: WatchError) -> Self {
        match why {
            WatchError::TooLarge => Ended::TooLarge,
            WatchError::Member(why) => why.into(),
        }
    }
}

impl From<EtcdError> for Ended {
    fn from(why: EtcdError) -> Self {
        match why {
            EtcdError::Compacted => Ended::Overtaken,
            why => Ended::Member(why),
        }
    }
}

pub(crate) fn auth_of(status: AuthStatus) -> Auth {
    Auth {
        is_enabled: status.is_enabled,
        revision: status.revision,
    }
}

/// A watch on one member.
pub(super) struct Session<'a> {
    pub(super) backups: &'a Backups,
    pub(super) config: Arc<Config>,
    pub(super) cluster_id: String,
    source: Source,
    pub(super) client: MemberClient,
}

impl Backups {
    /// Records all changes while `backup.continuous` is on. Runs as long as the event loop.
    pub async fn record_changes(self: Arc<Self>) {
        let (mut config, mut last_pod) = (self.config.subscribe(), None);
        while !self.results.is_closed() {
            let _ = config.wait_for(|it| it.options.continuous).await;
            let recording = self.fence.run(self.record(&mut last_pod));
            let Err(why) = caught(async { recording.await? }).await;
            let is_of_store = !matches!(why, NoBackup::NoSource(_));
            let why = why.to_string();
            {
                let mut index = self.continuous.index();
                (index.is_recording, index.auth) = (false, None);
                if index.failure.replace(why.clone()).as_ref() != Some(&why) {
                    info!(why, "the continuous backup is interrupted");
                }
            }
            sleep(if is_of_store {
                RETRY_STORE_AFTER
            } else {
                RETRY_AFTER
            })
            .await;
        }
    }

    /// Watches the best member but the last one, until that fails and all that it sent is stored.
    async fn record(
        &self,
        last_pod: &mut Option<PodIndex>,
    ) -> Result<Infallible, NoBackup> {
        let config = self.config();
        if !self.state().is_read {
            self.look().await?;
        }
        if self.continuous.index().listed_at.is_none() {
            self.know_segments().await?;
        }
        let sources = snapshots::watchable(&self.published.borrow());
        let source = sources
            .into_iter()
            .min_by_key(|it| Some(it.pod) == *last_pod);
        let source =
            source.ok_or_else(|| NoBackup::NoSource("no member is healthy".into()))?;
        let pod = *last_pod.insert(source.pod);
        let Err(ended) = async {
            let session = Session {
                backups: self,
                config,
                cluster_id: source.cluster_id.to_string(),
                client: members::connect(&source.url).await?,
                source,
            };
            session.run().await
        }
        .await;
        Err(NoBackup::NoSource(format!(
            "the watch on {pod} has ended: {ended}"
        )))
    }
}

impl Session<'_> {
    async fn run(&self) -> Result<Infallible, Ended> {
        let first = self.checkpoint().await?;
        let timelines = self.backups.timelines();
        let timeline = timelines.of(&self.cluster_id);
        let head = timeline.head.or_else(|| timeline.end());
        drop(timelines);
        let head = head.unwrap_or_else(|| start_at(first));
        let Err(ended) = match first.revision - head.revision {
            0..=FARTHEST_BEHIND => Box::pin(self.resume(head, first)).await,
            _ => Err(Ended::TooFarBehind),
        };
        if matches!(
            ended,
            Ended::Overtaken | Ended::TooFarBehind | Ended::TooLarge
        ) {
            self.note_head(start_at(self.checkpoint().await?));
            self.backups.announce_gap(&ended.to_string());
        }
        Err(ended)
    }

    async fn resume(&self, head: Head, first: Checkpoint) -> Result<Infallible, Ended> {
        // One revision early: before 3.5.16, a compaction drops the deletions of its own revision silently.
        let is_behind = first.revision - head.revision > NEARLY_CAUGHT_UP;
        let fragments_until = if is_behind { first.revision } else { 0 };
        let watch = self.client.watch_all(head.revision, fragments_until);
        let recorder = watch::Sender::new(Recorder::new(head, first));
        self.backups.continuous.index().is_recording = true;
        let watching = async {
            let ended = tokio::select! {
                ended = receive(watch, &recorder) => ended,
                ended = self.keep_checking(&recorder) => ended,
            };
            recorder.send_modify(|it| it.has_ended = true);
            ended
        };
        self.note_head(head);
        tokio::join!(watching, self.store_all(&recorder)).0
    }

    async fn checkpoint(&self) -> Result<Checkpoint, Ended> {
        let status = self.client.status().await?;
        if status.cluster_id != self.source.cluster_id.0 {
            return Err(Ended::OtherCluster);
        }
        let at_ms = clock::now().0;
        Ok(Checkpoint {
            at_ms,
            revision: self.client.linearizable_read().await?,
            applied: LogPosition {
                term: status.raft_term,
                index: status.raft_applied_index,
            },
        })
    }

    /// A silent watch looks the same on an idle member and on one that is cut off.
    async fn keep_checking(
        &self,
        recorder: &watch::Sender<Recorder>,
    ) -> Result<Infallible, Ended> {
        let mut auth_asked: Option<Instant> = None;
        while self.is_configured() {
            if auth_asked.is_none_or(|at| at.elapsed() >= ASK_AUTH_EVERY) {
                let auth = auth_of(self.client.auth_status().await?);
                self.backups.continuous.index().auth = Some(auth);
                auth_asked = Some(Instant::now());
            }
            let checkpoint = self.checkpoint().await?;
            recorder.send_modify(|it| it.note(checkpoint));
            sleep(CHECKPOINT_EVERY).await;
        }
        Err(Ended::Reconfigured)
    }

    pub(super) fn is_configured(&self) -> bool {
        Arc::ptr_eq(&self.config, &self.backups.config())
            && self.config.options.continuous
    }

    pub(super) fn note_head(&self, head: Head) {
        self.backups.note_for(&self.config.url, |index| {
            index.heads.insert(self.cluster_id.clone(), head);
        });
        self.backups
            .continuous
            .stored_ms
            .send_replace(head.until_ms);
    }
}

fn start_at(checkpoint: Checkpoint) -> Head {
    Head {
        revision: checkpoint.revision,
        until_ms: checkpoint.at_ms,
    }
}

async fn receive(
    mut watch: Watch,
    recorder: &watch::Sender<Recorder>,
) -> Result<Infallible, Ended> {
    let mut changes = recorder.subscribe();
    loop {
        let (revisions, mut added) = (watch.next().await?, Ok(()));
        let now_ms = clock::now().0;
        let is_full = recorder.send_if_modified(|it| {
            added = revisions
                .into_iter()
                .try_for_each(|next| it.add(next, now_ms));
            it.is_full()
        });
        added.map_err(|Skipped| Ended::Overtaken)?;
        if is_full {
            let sealed = timeout(BLOCKED_FOR, changes.wait_for(|it| !it.is_full())).await;
            sealed.map(drop).map_err(|_| Ended::Blocked)?;
        }
    }
}
