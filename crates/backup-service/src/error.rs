//! The errors of the service.

mod backup;
mod keyspace;

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;

pub use backup::{BackupError, LockNotHeld};
pub use keyspace::KeyspaceError;

/// Makes an error of a panic, for example of a store's library. Else nobody would hear of the end.
pub(crate) async fn catch_panic<T>(
    work: impl Future<Output = Result<T, BackupError>>,
) -> Result<T, BackupError> {
    let ended = AssertUnwindSafe(work).catch_unwind().await;
    ended.unwrap_or(Err(BackupError::Crashed))
}
