//! redb 4.4 can panic when it opens a file with a flipped bit. Operators need the same
//! message and exit code then as for any other damaged state store.

use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

use super::StoreError;

/// Runs what reads a file that may be damaged, and takes a panic for damage.
pub(super) fn against_panics<T>(
    path: &Path,
    reading: impl FnOnce() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    // Whatever the panic left half done is dropped with the closure.
    panic::catch_unwind(AssertUnwindSafe(reading)).unwrap_or_else(|_| Err(damaged(path)))
}

fn damaged(path: &Path) -> StoreError {
    StoreError::damaged(path, "redb cannot read the file")
}
