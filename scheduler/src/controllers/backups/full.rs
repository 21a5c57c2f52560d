//! Full backups, one at a time. `procedure` takes one from a member, `importing` and `replaced_data` store an upload, and
//! `attempt` follows each of them from its ID to its result.

mod attempt;
pub(crate) mod importing;
mod procedure;
mod replaced_data;
mod taking;
mod upload_format;

use std::sync::{Arc, Mutex};

use tokio::sync::watch;

use self::attempt::Attempt;
pub(crate) use self::procedure::{BackupRequest, RetentionMode, RunningBackup};
use self::replaced_data::Origin;
use super::recorder::Recorder;
use super::repository::Repository;
use super::retention::Retention;
use super::verification::Verifier;
use crate::controllers::context::Context;

pub(crate) struct FullBackups {
    context: Arc<Context>,
    repository: Arc<Repository>,
    recorder: Arc<Recorder>,
    verifier: Arc<Verifier>,
    pub(super) retention: Arc<Retention>,
    attempt: watch::Sender<Attempt>,
    /// The IDs of the uploads that are stored, but could not be read back.
    unread: Mutex<Vec<(Origin, String)>>,
}

impl FullBackups {
    pub(crate) fn new(
        repository: Arc<Repository>,
        recorder: Arc<Recorder>,
        verifier: Arc<Verifier>,
        retention: Arc<Retention>,
    ) -> Self {
        FullBackups {
            context: Arc::clone(&repository.context),
            repository,
            recorder,
            verifier,
            retention,
            attempt: watch::Sender::default(),
            unread: Mutex::default(),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
