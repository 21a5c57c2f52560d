//! Detects that the local state file was deleted while the scheduler is running.
//!
//! The scheduler does not recreate the file by itself. The directory may be on a disk that was
//! unmounted, or a second scheduler may have started there, because the lock file is gone too.

use std::fs::File;
use std::os::fd::{AsRawFd, RawFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use etcd_config::Options;
use etcd_planner::status::facts::DeletedState;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tracing::error;

use super::certificates::KEY_FILE;
use super::findings::ControllerFindings;
use crate::adapters::store::Store;
use crate::state::published::PublishedReceiver;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct StateFileWatcher {
    published: PublishedReceiver,
    findings: watch::Sender<ControllerFindings>,
    store: Arc<Store>,
    key_path: PathBuf,
    /// An open handle of the file with the CA encryption key, from which the key can be rescued. By
    /// default that file is deleted together with the state, and the stored CAs are useless without
    /// the key.
    key_file: Mutex<Option<File>>,
}

impl StateFileWatcher {
    pub(crate) fn new(
        published: PublishedReceiver,
        findings: watch::Sender<ControllerFindings>,
        store: Arc<Store>,
        options: &Options,
    ) -> Self {
        let scheduler = &options.scheduler;
        let key_path = scheduler
            .ca_key_file
            .clone()
            .unwrap_or_else(|| scheduler.state_dir.join(KEY_FILE));
        StateFileWatcher {
            published,
            findings,
            store,
            key_path,
            key_file: Mutex::default(),
        }
    }

    /// Checks the state file periodically for as long as the scheduler runs.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let watcher = Arc::clone(&self);
            if spawn_blocking(move || watcher.check()).await.is_err() {
                return;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Checks whether the state file was deleted, and updates the fault that `status` shows. This
    /// function blocks.
    pub(crate) fn check(&self) {
        // An uninstall on DC/OS deletes the state file on purpose, which is not a fault.
        let is_uninstalling = self.published.borrow().state.uninstall().is_some();
        let mut fault = self.deleted_state_fault();
        if is_uninstalling {
            fault = None;
        }
        self.findings.send_modify(|findings| {
            if let (Some(fault), None) = (&fault, &findings.deleted_state) {
                error!("{fault}");
            }
            findings.deleted_state = fault;
        });
    }

    fn deleted_state_fault(&self) -> Option<DeletedState> {
        if self.store.zookeeper().is_some() {
            return None;
        }
        let lost_key = self.deleted_key_descriptor();
        let (path, descriptor) = self.store.unlinked_file()?;
        let pid = std::process::id();
        let mut command = lost_key
            .map(|key| copy_command(key, &self.key_path) + " && ")
            .unwrap_or_default();
        // The process is stopped during the copy. That leaves the file as a crash would, and the
        // store is designed to recover from a crash.
        command += &format!(
            "kill -STOP {pid} && {} && kill -KILL {pid} || kill -CONT {pid}",
            copy_command(descriptor, path)
        );
        Some(DeletedState {
            path: path.to_owned(),
            rescue_command: command,
        })
    }

    /// Keeps the current file of the CA encryption key open. Returns the descriptor of the open
    /// file if the file has been deleted.
    fn deleted_key_descriptor(&self) -> Option<RawFd> {
        let mut key = self.key_file.lock();
        match File::open(&self.key_path) {
            Ok(file) => {
                *key = Some(file);
                None
            }
            Err(_) => key.as_ref().map(File::as_raw_fd),
        }
    }
}

/// Returns a shell command that copies the file that this process has open as `descriptor` to
/// `path`.
fn copy_command(descriptor: RawFd, path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let quote = |path: &Path| {
        shlex::try_quote(&path.to_string_lossy())
            .unwrap_or_default()
            .into_owned()
    };
    let directory = quote(path.parent().unwrap_or(&path));
    format!(
        "mkdir -p -m 700 {directory} && cp /proc/{}/fd/{descriptor} {}",
        std::process::id(),
        quote(&path)
    )
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;
    use crate::samples;

    #[test]
    fn the_advised_command_brings_back_the_state_and_the_key() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("the state");
        let store = Arc::new(Store::open(&directory).unwrap());
        fs::write(directory.join(KEY_FILE), "secret").unwrap();
        let (_, published) =
            watch::channel(Arc::new(samples::published(&samples::healthy_model())));
        let watcher = StateFileWatcher::new(
            published,
            watch::Sender::default(),
            Arc::clone(&store),
            &samples::options_in(&directory),
        );
        assert_eq!(watcher.deleted_state_fault(), None);

        fs::remove_dir_all(&directory).unwrap();
        store.save(&samples::healthy_model().state, 0).unwrap();
        let command = watcher.deleted_state_fault().unwrap().rescue_command;
        // Replaces `kill` with a no-op, because the command would otherwise stop and kill the test
        // process.
        let copied = Command::new("sh")
            .args(["-c", &format!("kill() {{ :; }}; {command}")])
            .status();
        assert!(copied.unwrap().success());

        assert!(
            watcher.deleted_state_fault().is_some(),
            "later writes would miss the copy"
        );
        assert_eq!(fs::read(directory.join(KEY_FILE)).unwrap(), b"secret");
        assert_eq!(
            Store::open(&directory).unwrap().load().unwrap(),
            store.load().unwrap()
        );
    }
}
