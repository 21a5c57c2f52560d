//! Offers this sandbox's binaries to the next launch, if they are unchanged since they were verified.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use etcd_admin::program::checksum;
use etcd_launch::EtcdProgram;
use etcd_launch::reuse::{ID_VARIABLE, LINKED_VARIABLE, ReusableBinaries};
use tokio::task::{JoinHandle, spawn_blocking};

const ETCD_FILES: [&str; 3] = ["etcd", "etcdctl", "etcdutl"];
/// Linked files, and those of an archive, are hashed after etcd's start, which needs the CPU.
const HASH_AFTER: Duration = Duration::from_secs(3);

/// Inode, mode and time of the last write. The time of the last change would not do, since each link changes it.
type Stamp = Option<(u64, u32, SystemTime)>;

fn stamp(path: &Path) -> Stamp {
    let file = fs::metadata(path).ok()?;
    Some((file.ino(), file.mode(), file.modified().ok()?))
}

pub(crate) struct Inventory {
    stamps: Vec<(Stamp, PathBuf)>,
    offer: JoinHandle<Option<ReusableBinaries>>,
}

impl Inventory {
    /// `None` under an older scheduler, and in a container image, whose sandbox has another path than on the agent.
    pub(crate) fn take(etcd: &EtcdProgram, sandbox: &Path) -> Option<Self> {
        let mut offer = ReusableBinaries::default();
        offer.id = std::env::var(ID_VARIABLE).ok()?;
        offer.sandbox = std::env::var("MESOS_DIRECTORY")
            .ok()
            .filter(|on_agent| Path::new(on_agent) == sandbox)?;
        offer.checksums.clone_from(&etcd.checksums);
        let directory = sandbox.join(&etcd.directory);
        let files = ETCD_FILES
            .iter()
            .map(|name| directory.join(name))
            .chain([std::env::current_exe().ok()?]);
        let stamps = files.map(|path| (stamp(&path), path)).collect();
        let offer = tokio::spawn(async move {
            if offer.checksums.is_empty() || std::env::var_os(LINKED_VARIABLE).is_some() {
                tokio::time::sleep(HASH_AFTER).await;
                for name in ETCD_FILES {
                    if let Ok(file) = File::open(directory.join(name)) {
                        let sum =
                            spawn_blocking(move || checksum(&file)).await.ok()?.ok()?;
                        if *offer
                            .checksums
                            .entry(name.to_owned())
                            .or_insert(sum.clone())
                            != sum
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
        Some(Inventory { stamps, offer })
    }

    pub(crate) async fn into_offer(self) -> Option<ReusableBinaries> {
        // The stop waits for no checksum.
        self.offer.abort();
        let is_unchanged = self
            .stamps
            .iter()
            .all(|(before, path)| *before == stamp(path));
        self.offer.await.ok()?.filter(|_| is_unchanged)
    }
}
