//! The continuous backup's recorder.
//!
//! | question | file |
//! |---|---|
//! | how do changes get from a member to the store? | `session.rs`, `upload.rs` |
//! | may the watch catch up, and what if not? | `backlog.rs`, `backfill.rs` |
//! | how do leases keep their TTLs? | `leases.rs` |
//! | what goes into a segment, and with which times? | `buffer.rs` |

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
use etcd_backup::timeline::Due;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::environment::Environment;
use crate::repository::{LEAVE_WITHIN, Repository};
use crate::state::recording::RecorderState;
use parking_lot::MappedMutexGuard;

/// A client waits for the answer.
pub(crate) const FLUSHED_WITHIN: Duration = Duration::from_secs(5);

pub(crate) struct Recorder {
    env: Arc<Environment>,
    repository: Arc<Repository>,

    /// The time up to which the watch has stored everything. While it has receivers, segments are stored early.
    stored_ms: watch::Sender<u64>,
}

/// What the recorder of the continuous backup is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecorderStatus {
    /// No watch runs, perhaps for this reason. All changes that it has received are stored.
    Stopped(Option<String>),
    /// Changes may be in memory only.
    Recording,
    /// Changes are in memory, and the store refuses them.
    Blocked(String),
}

impl Recorder {
    pub(crate) fn new(repository: Arc<Repository>) -> Self {
        Recorder {
            env: Arc::clone(&repository.env),
            repository,

            stored_ms: watch::Sender::default(),
        }
    }

    fn state(&self) -> MappedMutexGuard<'_, RecorderState> {
        self.env.part(|state| &mut state.recorder)
    }

    pub(crate) fn status(&self) -> RecorderStatus {
        let state = self.state();
        match state.failure.clone() {
            failure if !state.is_recording => RecorderStatus::Stopped(failure),
            failure => failure.map_or(RecorderStatus::Recording, RecorderStatus::Blocked),
        }
    }

    /// How long the continuous backup has been on in this scheduler, for the current store and cluster.
    pub(crate) fn enabled_for(&self) -> Option<Duration> {
        let config = self.env.config();
        let current = [config.url.clone(), self.env.cluster_id()];
        // A stopped cluster has no writes that the backup could lack.
        let is_on = config.options.continuous && !self.env.view().is_stopped;
        let since = &mut self.state().enabled_since;
        since.take_if(|(_, recorded)| !is_on || *recorded != current);
        if !is_on {
            return None;
        }
        let (enabled_at, _) = since.get_or_insert_with(|| (Instant::now(), current));
        Some(enabled_at.elapsed())
    }

    /// The cluster's users and roles, while a watch runs.
    pub(crate) fn auth(&self) -> Option<Auth> {
        self.state().auth
    }

    /// Waits until every write that has been acknowledged is in the store, or that time is up.
    pub(crate) async fn flush_changes(&self, within: Duration) {
        if self.repository.config().options.continuous {
            let (now, mut stored) = (self.env.now_ms(), self.stored_ms.subscribe());
            let _ = timeout(within, stored.wait_for(|it| *it >= now)).await;
        }
    }

    /// Stores what is pending before the scheduler stops or gets another store. A dead store delays that only briefly.
    pub(crate) async fn flush_before_leaving(&self) {
        if matches!(self.status(), RecorderStatus::Stopped(_)) {
            return;
        }
        let began_ms = self.env.now_ms();
        self.flush_changes(LEAVE_WITHIN).await;
        if *self.stored_ms.borrow() < began_ms {
            let catalog = self.repository.catalog();
            let end = catalog.timeline(&self.env.cluster_id(), View::Stored).end();
            warn!(
                last_stored_revision = end.map(|end| end.revision),
                "the newest changes could not be written to the backup store"
            );
        }
    }

    /// The most that one revision or watch response may have, since it is held in memory whole. Any put fits.
    fn max_change_bytes(&self) -> usize {
        let request = self.env.view().etcd.max_request_bytes;
        buffer::SEGMENT_BYTES.max(request as usize + (1 << 20))
    }

    pub(crate) fn announce_gap(&self, why: &str) {
        warn!(why, "the continuous backup has a gap");
        self.env.announce(What::BackupGap, Some(why.to_owned()));
    }
}

/// Why the recording needs a full backup: a code and a clause.
pub(crate) fn describe_due(due: Due) -> (&'static str, &'static str) {
    match due {
        Due::Uncovered => ("uncovered", "no full backup leads to the current changes"),
        Due::AuthChanged => (
            "auth_changed",
            "users or roles have changed, which a watch does not show",
        ),
        Due::Old => ("old", "the newest one is a day old"),
        Due::KeyChanged => (
            "key_changed",
            "the newest one may have another encryption key",
        ),
        Due::Forked => (
            "forked",
            "another installation has restored from this store",
        ),
    }
}

pub(crate) fn auth_of(status: AuthStatus) -> Auth {
    Auth {
        is_enabled: status.is_enabled,
        revision: status.revision,
    }
}

#[cfg(test)]
mod tests;
