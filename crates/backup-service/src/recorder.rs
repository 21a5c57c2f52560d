//! The recorder of the continuous backup, which watches all keys and stores their changes in
//! segment files.
//!
//! | question | file |
//! |---|---|
//! | How do changes get from a member to the store? | `session.rs`, `upload.rs` |
//! | May a lagging watch catch up, and how is the gap filled if not? | `backlog.rs`, `backfill.rs` |
//! | How are the TTLs of leases recorded? | `leases.rs` |
//! | Which changes and timestamps go into a segment? | `buffer.rs` |

mod backfill;
mod backlog;
mod buffer;
mod leases;
mod session;
mod upload;

use std::sync::Arc;
use std::time::Duration;

use etcd_admin::watching::AuthStatus;
use etcd_api::What;
use etcd_backup::catalog::View;
use etcd_backup::manifest::Auth;
use etcd_backup::timeline::FullBackupReason;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::environment::Environment;
use crate::repository::{FINAL_WRITE_TIMEOUT, Repository};
use crate::state::recording::RecorderState;
use parking_lot::MappedMutexGuard;

/// How long a client's request waits for the buffered changes to be written to the store.
pub(crate) const CHANGE_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Recorder {
    env: Arc<Environment>,
    repository: Arc<Repository>,

    /// The time up to which all changes are in the store. While this channel has receivers, the
    /// recorder stores segments without waiting until they are due.
    stored_until_ms: watch::Sender<u64>,
}

/// What the recorder of the continuous backup is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecorderStatus {
    /// No watch is running, and all changes received so far are stored. Contains the last failure,
    /// if any.
    Stopped(Option<String>),
    /// A watch is running, and the latest changes may be only in memory.
    Recording,
    /// A watch is running, but its changes are only in memory because the store refuses them.
    /// Contains the error.
    Blocked(String),
}

impl Recorder {
    pub(crate) fn new(repository: Arc<Repository>) -> Self {
        Recorder {
            env: Arc::clone(&repository.env),
            repository,

            stored_until_ms: watch::Sender::default(),
        }
    }

    fn state(&self) -> MappedMutexGuard<'_, RecorderState> {
        self.env.lock_state_part(|state| &mut state.recorder)
    }

    pub(crate) fn status(&self) -> RecorderStatus {
        let state = self.state();
        match state.failure.clone() {
            failure if !state.is_recording => RecorderStatus::Stopped(failure),
            failure => failure.map_or(RecorderStatus::Recording, RecorderStatus::Blocked),
        }
    }

    /// Returns how long the continuous backup has been enabled in this scheduler process for the
    /// current store and cluster, or `None` if it is disabled or the cluster is stopped.
    pub(crate) fn enabled_duration(&self) -> Option<Duration> {
        let config = self.env.config();
        let store_and_cluster = [config.url.clone(), self.env.cluster_id()];
        // A stopped cluster counts as disabled, because it has no writes that the backup could
        // miss.
        let is_on = config.options.continuous && !self.env.view().is_stopped;
        let since = &mut self.state().enabled_since;
        if !is_on {
            *since = None;
            return None;
        }
        since.take_if(|(_, recorded)| *recorded != store_and_cluster);
        let (enabled_at, _) =
            since.get_or_insert_with(|| (Instant::now(), store_and_cluster));
        Some(enabled_at.elapsed())
    }

    /// Returns the cluster's authentication status and auth revision, or `None` if no watch is
    /// running.
    pub(crate) fn auth(&self) -> Option<Auth> {
        self.state().auth
    }

    /// Waits until every write that etcd has acknowledged so far is in the store, but at most for
    /// `max_wait`.
    pub(crate) async fn flush_changes(&self, max_wait: Duration) {
        if self.repository.config().options.continuous {
            let (now, mut stored) = (self.env.now_ms(), self.stored_until_ms.subscribe());
            let _ = timeout(max_wait, stored.wait_for(|it| *it >= now)).await;
        }
    }

    /// Stores the buffered changes before the scheduler stops or switches to another store. An
    /// unresponsive store causes only a short delay.
    pub(crate) async fn final_flush(&self) {
        if matches!(self.status(), RecorderStatus::Stopped(_)) {
            return;
        }
        let began_ms = self.env.now_ms();
        self.flush_changes(FINAL_WRITE_TIMEOUT).await;
        if *self.stored_until_ms.borrow() < began_ms {
            let catalog = self.repository.catalog();
            let end = catalog
                .timeline(&self.env.cluster_id(), View::Stored)
                .resume_position();
            warn!(
                last_stored_revision = end.map(|end| end.revision),
                "the newest changes could not be written to the backup store"
            );
        }
    }

    /// Returns the size limit in bytes for one revision or watch response, which has to be held in
    /// memory as a whole. The limit is large enough for any put that etcd accepts.
    fn max_change_bytes(&self) -> usize {
        let request = self.env.view().etcd.max_request_bytes;
        buffer::MAX_SEGMENT_BYTES.max(request as usize + (1 << 20))
    }

    pub(crate) fn announce_gap(&self, why: &str) {
        warn!(why, "the continuous backup has a gap");
        self.env.announce(What::BackupGap, Some(why.to_owned()));
    }
}

/// Returns why the continuous backup needs a new full backup, as a machine-readable code and as
/// text for a message.
pub(crate) fn describe_full_backup_reason(
    reason: FullBackupReason,
) -> (&'static str, &'static str) {
    match reason {
        FullBackupReason::Uncovered => {
            ("uncovered", "no full backup leads to the current changes")
        }
        FullBackupReason::AuthChanged => (
            "auth_changed",
            "users or roles have changed, which a watch does not show",
        ),
        FullBackupReason::Old => ("old", "the newest one is a day old"),
        FullBackupReason::KeyChanged => (
            "key_changed",
            "the newest one may have another encryption key",
        ),
        FullBackupReason::Forked => (
            "forked",
            "another installation has restored from this store",
        ),
    }
}

pub(crate) fn auth_from_status(status: AuthStatus) -> Auth {
    Auth {
        is_enabled: status.is_enabled,
        revision: status.revision,
    }
}

#[cfg(test)]
mod tests;
