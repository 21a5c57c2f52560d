//! The order of a graceful shutdown.
//!
//! 1. The API stops accepting connections, and the event loop finishes its current pass.
//! 2. [`save_state`] stores what the next scheduler needs, while open requests are answered.
//! 3. The supervisor ends all tasks.
//! 4. The lock is released, so that a standby takes over at once.
//!
//! A scheduler that exits with an error skips the second step: it may have lost the lock, and must
//! not write without it.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::warn;

use crate::api::state_copies::StateControllers;
use crate::telemetry::persisted_history::HistoryWriter;
use etcd_backup_service::BackupService;

/// The time limit for [`save_state`], so that a hanging disk or state store cannot prevent the
/// scheduler from exiting.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Stores what the next scheduler needs, and waits for open API requests. `api_closed` completes
/// when the last request has been answered.
pub(super) async fn save_state(
    backups: &BackupService,
    state_controllers: &StateControllers,
    history_writer: &HistoryWriter,
    api_closed: oneshot::Receiver<()>,
) {
    // Run the steps concurrently, so that a step that hangs does not use up the time of the others.
    let steps = async {
        tokio::join!(
            history_writer.write_at_shutdown(),
            state_controllers.secrets.refresh(),
            backups.shut_down(),
            api_closed
        )
    };
    if timeout(SAVE_TIMEOUT, Box::pin(steps)).await.is_err() {
        warn!(
            "the scheduler exits although a write or a request has not ended within {SAVE_TIMEOUT:?}"
        );
    }
}
