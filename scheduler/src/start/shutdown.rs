//! The order in which a scheduler stops when it is told to.
//!
//! 1. The API accepts no more connections, and the event loop finishes its pass.
//! 2. [`save_state`] stores what the next scheduler needs, while open requests are answered.
//! 3. The supervisor ends all tasks.
//! 4. The lock is released, so that a standby takes over at once.
//!
//! A scheduler that fails skips the second step: it may have lost the lock, and then must not write.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::warn;

use crate::api::state_copies::StateOwners;
use crate::told::past::Keeper;
use etcd_backup_service::BackupService;

/// A disk or a store that hangs keeps no scheduler from ending.
const SAVED_WITHIN: Duration = Duration::from_secs(5);

/// `api_closed` is told when the last request has been answered.
pub(super) async fn save_state(
    backups: &BackupService,
    owners: &StateOwners,
    past: &Keeper,
    api_closed: oneshot::Receiver<()>,
) {
    // Side by side, so that one that hangs takes no time from the others.
    let steps = async {
        tokio::join!(
            past.end(),
            owners.secrets.refresh(),
            backups.shut_down(),
            api_closed
        )
    };
    if timeout(SAVED_WITHIN, Box::pin(steps)).await.is_err() {
        warn!(
            "the scheduler exits although a write or a request has not ended within {SAVED_WITHIN:?}"
        );
    }
}
