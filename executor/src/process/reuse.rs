//! Lets the next launch reuse the binaries in this sandbox instead of fetching them, provided that
//! they are unchanged since they were verified.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use etcd_admin::binary::checksum;
use etcd_launch::EtcdProgram;
use etcd_launch::reuse::{ID_VARIABLE, LINKED_VARIABLE, ReusableBinaries};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};

const ETCD_FILES: [&str; 3] = ["etcd", "etcdctl", "etcdutl"];
/// How long to delay hashing binaries that were linked from an earlier sandbox or extracted from an
/// archive. The delay leaves the CPU to etcd while it starts.
const HASH_DELAY: Duration = Duration::from_secs(3);

/// The free disk space above which the agent can be expected to keep this sandbox. By default, an
/// agent deletes the sandboxes of finished tasks at once when less than 10% of its disk is free.
const MIN_FREE_DISK_PERCENT: u64 = 15;

/// A file's inode, mode and mtime, for detecting changes, or `None` if it is missing. The ctime is
/// unsuitable, because each new hard link changes it.
type FileStamp = Option<(u64, u32, SystemTime)>;

fn file_stamp(path: &Path) -> FileStamp {
    let file = fs::metadata(path).ok()?;
    Some((file.ino(), file.mode(), file.modified().ok()?))
}

/// The state of this sandbox's binaries when they were verified, and the offer to reuse them.
pub(crate) struct BinaryInventory {
    stamps: Vec<(FileStamp, PathBuf)>,
    offer: JoinHandle<Option<ReusableBinaries>>,
    /// Dropping this sender skips the rest of the [`HASH_DELAY`] delay.
    hash_delay_sender: Option<oneshot::Sender<()>>,
}

impl BinaryInventory {
    /// Records the current state of the binaries, and hashes them in the background if necessary.
    /// Returns `None` if they cannot be reused: under an older scheduler, or in a container with an
    /// image, where the sandbox has another path than on the agent.
    pub(crate) fn capture(etcd: &EtcdProgram, sandbox: &Path) -> Option<Self> {
        let mut offer = ReusableBinaries {
            id: std::env::var(ID_VARIABLE).ok()?,
            sandbox: std::env::var("MESOS_DIRECTORY")
                .ok()
                .filter(|on_agent| Path::new(on_agent) == sandbox)?,
            checksums: etcd.checksums.clone(),
        };
        let directory = sandbox.join(&etcd.directory);
        let files = ETCD_FILES
            .iter()
            .map(|name| directory.join(name))
            .chain([std::env::current_exe().ok()?]);
        let stamps = files.map(|path| (file_stamp(&path), path)).collect();
        let (delay, delayed) = oneshot::channel();
        let offer = tokio::spawn(async move {
            if offer.checksums.is_empty() || std::env::var_os(LINKED_VARIABLE).is_some() {
                let _ = tokio::time::timeout(HASH_DELAY, delayed).await;
                for name in ETCD_FILES {
                    if let Ok(file) = File::open(directory.join(name)) {
                        let digest =
                            spawn_blocking(move || checksum(&file)).await.ok()?.ok()?;
                        if *offer
                            .checksums
                            .entry(name.to_owned())
                            .or_insert(digest.clone())
                            != digest
                        {
                            tracing::warn!(
                                name,
                                "a binary has changed; the next launch fetches it"
                            );
                            return None;
                        }
                    }
                }
            }
            offer.checksums.contains_key("etcd").then_some(offer)
        });
        Some(BinaryInventory {
            stamps,
            offer,
            hash_delay_sender: Some(delay),
        })
    }

    pub(crate) async fn into_offer(self) -> Option<ReusableBinaries> {
        // Cancel any unfinished hashing, so that it does not delay the member's stop.
        self.offer.abort();
        self.offer_if_unchanged().await
    }

    /// Offers the binaries of a member whose data is lost. This offer must stay valid until an
    /// operator restores the cluster, so it is made only if the agent has enough free disk space to
    /// keep the sandbox.
    pub(crate) async fn into_lasting_offer(
        mut self,
        sandbox: &Path,
    ) -> Option<ReusableBinaries> {
        let disk = rustix::fs::statvfs(sandbox).ok()?;
        if disk.f_bavail < disk.f_blocks / 100 * MIN_FREE_DISK_PERCENT {
            return None;
        }
        self.hash_delay_sender = None;
        self.offer_if_unchanged().await
    }

    async fn offer_if_unchanged(self) -> Option<ReusableBinaries> {
        let offer = self.offer.await.ok()?;
        let is_unchanged = self
            .stamps
            .iter()
            .all(|(before, path)| *before == file_stamp(path));
        offer.filter(|_| is_unchanged)
    }
}
