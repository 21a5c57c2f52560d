//! Errors that say which file they are about.

use std::path::Path;

use anyhow::Result;

/// Adds to an error what was tried with which file.
pub(crate) trait OrCannot<T> {
    /// The same, as "cannot ACTION PATH" and why.
    fn or_cannot(self, action: &str, path: impl AsRef<Path>) -> Result<T>;
}

impl<T, E: Into<anyhow::Error>> OrCannot<T> for Result<T, E> {
    fn or_cannot(self, action: &str, path: impl AsRef<Path>) -> Result<T> {
        self.map_err(|error| {
            let path = path.as_ref().display();
            error.into().context(format!("cannot {action} {path}"))
        })
    }
}
