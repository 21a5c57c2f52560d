//! Passes each change of the backup options and credentials on to the backup service.

use std::sync::Arc;

use etcd_backup_service::BackupService;
use etcd_planner::model::state::TargetId;
use parking_lot::Mutex;

use super::host::with_store;
use crate::adapters::credential_file::Changes;
use crate::adapters::store::{Store, option_keys};
use crate::state::published::PublishedReceiver;

pub(crate) struct BackupOptionsWatcher {
    pub(crate) backups: Arc<BackupService>,
    pub(crate) published: PublishedReceiver,
    pub(crate) store: Arc<Store>,
    /// The target whose options the backup service is using.
    pub(crate) applied_target: Mutex<TargetId>,
}

impl BackupOptionsWatcher {
    /// Applies the backup options of each new target. The API handler does that too, but its
    /// request may be interrupted after the event loop has accepted the target.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut published = self.published.clone();
        // The target may have changed while this task was being restarted.
        published.mark_changed();
        while published.changed().await.is_ok() {
            let id = published.borrow().target_id.clone();
            if id == *self.applied_target.lock() {
                continue;
            }
            let key = id.clone();
            if let Ok(Some(target)) =
                with_store(&self.store, move |store| store.target(&key)).await
                && let Ok(options) = option_keys::read(&target.options)
            {
                self.backups
                    .reconfigure(&options.backup, &target.given_options())
                    .await;
                *self.applied_target.lock() = id;
            }
        }
    }
}

/// Reloads the backup store's credentials whenever their file changes, so that an unusable file is
/// reported before the next backup is due.
pub(crate) async fn watch_credentials(backups: Arc<BackupService>) {
    let mut changes = Changes::subscribe();
    loop {
        backups.reload_credentials().await;
        changes.next().await;
    }
}
