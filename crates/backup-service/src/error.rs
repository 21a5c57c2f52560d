//! The errors of the backup service.

mod backup;
mod keyspace;

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;

pub use backup::{BackupError, LockNotHeld};
pub use keyspace::KeyspaceError;

/// Converts a panic in `work`, for example in an object store's library, into an error. Without
/// this, the callers that wait for the work would never learn that it has ended.
pub(crate) async fn catch_panic<T>(
    work: impl Future<Output = Result<T, BackupError>>,
) -> Result<T, BackupError> {
    let ended = AssertUnwindSafe(work).catch_unwind().await;
    ended.unwrap_or(Err(BackupError::Crashed))
}
