//! Rotates the `stderr` file in the sandbox. Mesos does not rotate it by default, and an agent that
//! enforces disk limits kills a task whose sandbox is full.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const ROTATE_AT_BYTES: u64 = 10 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Periodically rotates the sandbox's `stderr` file. This runs on the thread that writes the log,
/// so no line is lost between copying and truncating the file.
pub(crate) async fn run(sandbox: PathBuf) {
    let log = sandbox.join("stderr");
    let inode = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    // With a container logger, stderr is a pipe, and the logger rotates the file.
    while inode(&log).is_some_and(|it| Some(it) == inode(Path::new("/proc/self/fd/2"))) {
        if let Err(error) = rotate(&log, ROTATE_AT_BYTES) {
            tracing::warn!(%error, "cannot rotate the log");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Copies the log to `stderr.1` and truncates it, once it has reached `limit` bytes. `dcos-etcd
/// logs` reads older lines from that copy. Truncating is safe, because Mesos opens the log with
/// `O_APPEND`.
fn rotate(path: &Path, limit: u64) -> io::Result<()> {
    let length = fs::metadata(path)?.len();
    if length < limit {
        return Ok(());
    }
    let mut log = File::options().read(true).write(true).open(path)?;
    log.seek(SeekFrom::Start(length.saturating_sub(2 * limit)))?;
    let older = File::create(path.with_extension("1"));
    let copied =
        older.and_then(|mut older| io::copy(&mut (&log).take(2 * limit), &mut older));
    // Truncate the log even if the copy has failed, as it does on a full disk.
    log.set_len(0)?;
    copied.map(|_| tracing::info!("rotated the log; earlier lines are in stderr.1"))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn the_newest_lines_are_kept_within_the_limit() {
        let sandbox = tempfile::tempdir().unwrap();
        let path = sandbox.path().join("stderr");
        let mut log = File::options()
            .create(true)
            .append(true)
            .open(&path)
            .unwrap();
        let read =
            |name| fs::read_to_string(sandbox.path().join(name)).unwrap_or_default();
        for (written, expected) in [
            ("ab", ["", "ab"]),
            ("cd", ["abcd", ""]),
            ("e", ["abcd", "e"]),
            ("0123456789", ["456789", ""]),
        ] {
            log.write_all(written.as_bytes()).unwrap();
            rotate(&path, 3).unwrap();
            assert_eq!(["stderr.1", "stderr"].map(read), expected);
        }
    }
}
