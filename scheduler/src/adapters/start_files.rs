//! Detects changes to the files that are read only at startup: the options file and the scheduler's
//! binary.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

static FILES_AT_STARTUP: OnceLock<StartupFiles> = OnceLock::new();

struct StartupFiles {
    /// The path and content of the options file. The content is compared, since a new owner or
    /// timestamp is not a change.
    options: Option<(PathBuf, Vec<u8>)>,
    /// The path and inode of the binary. A running binary cannot be modified in place, so any
    /// change gives it a new inode.
    binary: Option<(PathBuf, u64)>,
}

impl StartupFiles {
    fn read(options: Option<&Path>, binary: Option<PathBuf>) -> Self {
        // Skip anything but a regular file: a pipe can be read only once.
        let options = options.filter(|path| path.is_file());
        StartupFiles {
            options: options
                .and_then(|path| Some((path.to_owned(), fs::read(path).ok()?))),
            binary: binary
                .and_then(|path| Some((path.clone(), fs::metadata(path).ok()?.ino()))),
        }
    }

    fn changed_paths(&self) -> Vec<String> {
        let options = self
            .options
            .iter()
            .filter(|(path, content)| fs::read(path).is_ok_and(|now| now != *content));
        let binary = self.binary.iter().filter(|(path, inode)| {
            fs::metadata(path).is_ok_and(|now| now.ino() != *inode)
        });
        let paths = options
            .map(|(path, _)| path)
            .chain(binary.map(|(path, _)| path));
        paths.map(|path| path.display().to_string()).collect()
    }
}

/// Records the options file and the binary, so that `status` can report when they have changed.
/// Call this before the options are loaded.
pub(crate) fn record_startup_files(options: Option<&Path>) {
    FILES_AT_STARTUP
        .get_or_init(|| StartupFiles::read(options, std::env::current_exe().ok()));
}

pub(crate) fn changed() -> Vec<String> {
    FILES_AT_STARTUP
        .get()
        .map(StartupFiles::changed_paths)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_content_and_another_binary_are_changes() {
        let directory = tempfile::tempdir().unwrap();
        let [options, binary, new] =
            ["options", "binary", "new"].map(|name| directory.path().join(name));
        for path in [&options, &binary, &new] {
            fs::write(path, "a").unwrap();
        }
        let files = StartupFiles::read(Some(&options), Some(binary.clone()));
        fs::write(&options, "a").unwrap();
        assert_eq!(files.changed_paths(), [""; 0]);
        fs::write(&options, "b").unwrap();
        fs::rename(new, &binary).unwrap();
        assert_eq!(
            files.changed_paths(),
            [options, binary].map(|path| path.display().to_string())
        );
    }
}
