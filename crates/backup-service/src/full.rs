//! Creates full backups, one at a time. `procedure` takes a backup from a member, `import` and
//! `volume_upload` store uploaded data as a backup, and `attempt` tracks each backup from the
//! assignment of its ID to its result.

mod attempt;
mod import;
mod procedure;
mod steps;
mod upload_format;
mod volume_upload;

use std::sync::Arc;

pub(crate) use self::import::Scanned;
pub use self::import::Upload;
pub(crate) use self::procedure::{BackupRequest, RetentionMode};
pub use self::procedure::{RunningBackup, StoredBackup};
pub use self::volume_upload::{VolumeData, VolumeUpload};
use crate::environment::Environment;
use crate::recorder::Recorder;
use crate::repository::Repository;
use crate::retention::Retention;
use crate::verification::Verifier;

/// The worker that takes and imports full backups, one at a time.
pub(crate) struct FullBackups {
    env: Arc<Environment>,
    repository: Arc<Repository>,
    recorder: Arc<Recorder>,
    verifier: Arc<Verifier>,
    pub(crate) retention: Arc<Retention>,
}

impl FullBackups {
    pub(crate) fn new(
        repository: Arc<Repository>,
        recorder: Arc<Recorder>,
        verifier: Arc<Verifier>,
        retention: Arc<Retention>,
    ) -> Self {
        FullBackups {
            env: Arc::clone(&repository.env),
            repository,
            recorder,
            verifier,
            retention,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
