//! Keeps a job from taking the memory and disk space of the member in the same container. Mesos kills the
//! whole container at either limit.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_launch::volume_jobs::{HEADROOM_BYTES, JobState};
use tokio::time::sleep;

use super::error::JobError;
use crate::process::container_limits::{ContainerLimits, memory_in_use};
use crate::volume;

/// Above what Go may use, and below the share at which the executor restarts etcd.
const MEMORY_PERCENT: u64 = 88;
/// A Go process allocates about 10 MB in this time.
const CHECK_MEMORY_EVERY: Duration = Duration::from_millis(10);
const CHECK_DISK_EVERY: Duration = Duration::from_millis(200);

/// Runs a job, and drops it before a limit is reached.
pub(crate) async fn guarded<T>(
    job: impl Future<Output = Result<T, JobError>>,
    data: &Path,
    volume_bytes: u64,
) -> Result<T, JobState> {
    tokio::select! {
        biased;
        why = memory_is_short() => Err(JobState::NoCapacity(why)),
        why = disk_is_short(data, volume_bytes) => Err(JobState::NoCapacity(why)),
        done = job => done.map_err(|error| JobState::Failed(error.fault().annotate(error))),
    }
}

async fn memory_is_short() -> String {
    let Some(limit) = ContainerLimits::read().memory else {
        return std::future::pending().await;
    };
    while memory_in_use().is_none_or(|used| used < limit / 100 * MEMORY_PERCENT) {
        sleep(CHECK_MEMORY_EVERY).await;
    }
    format!(
        "{} MB of memory are too little beside the member. Raise node.mem",
        limit >> 20
    )
}

async fn disk_is_short(data: &Path, volume_bytes: u64) -> String {
    loop {
        let data = data.to_owned();
        let shortage = tokio::task::spawn_blocking(move || {
            // Files that vanish while they are counted are no reason to stop.
            let is_short = |limit| {
                volume::free_space(&data, limit, 1)
                    .is_ok_and(|free| free < HEADROOM_BYTES)
            };
            if is_short(0) {
                Some("the disk of its volume is nearly full. Free space on that disk")
            } else {
                is_short(volume_bytes)
                    .then_some("the volume is nearly full. Raise node.disk")
            }
        });
        if let Ok(Some(why)) = shortage.await {
            return why.to_owned();
        }
        sleep(CHECK_DISK_EVERY).await;
    }
}

/// Flushes growing files in small steps. One large flush would hold up the member's WAL on the same disk,
/// and dirty pages count against the memory limit.
pub(crate) async fn keep_flushing(files: &[PathBuf]) -> Infallible {
    loop {
        for path in files {
            if let Ok(file) = tokio::fs::File::open(path).await {
                // Whoever writes the file learns of a failed disk.
                let _ = file.sync_data().await;
            }
        }
        sleep(CHECK_DISK_EVERY / 4).await;
    }
}
