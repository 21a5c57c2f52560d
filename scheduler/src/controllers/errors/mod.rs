//! The errors of the workers.

mod no_backup;
mod no_keys;

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;

pub(crate) use no_backup::NoBackup;
pub(crate) use no_keys::NoKeys;

/// Makes an error of a panic, for example of a store's library. Else nobody would hear of the end.
pub(crate) async fn caught<T>(
    work: impl Future<Output = Result<T, NoBackup>>,
) -> Result<T, NoBackup> {
    let ended = AssertUnwindSafe(work).catch_unwind().await;
    ended.unwrap_or(Err(NoBackup::Crashed))
}
