//! Keeps a job from using up the memory and disk space that the member in the same container needs.
//! Mesos kills the whole container if it exceeds either limit.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_launch::volume_jobs::{HEADROOM_BYTES, JobState};
use tokio::time::sleep;

use super::error::JobError;
use crate::process::container_limits::{ContainerLimits, memory_in_use};
use crate::volume;

/// A job is cancelled when the container uses this percentage of its memory limit. The value is
/// above Go's soft limit (`GOMEMLIMIT`), and below the threshold at which the executor restarts
/// etcd.
const CANCEL_AT_MEMORY_PERCENT: u64 = 88;
/// How often the memory usage is polled. A Go process can allocate about 10 MB in this time.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(10);
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Runs a job, and cancels it before the container runs out of memory or the volume runs out of
/// space.
pub(crate) async fn run_within_limits<T>(
    job: impl Future<Output = Result<T, JobError>>,
    data: &Path,
    volume_bytes: u64,
) -> Result<T, JobState> {
    tokio::select! {
        biased;
        why = wait_for_memory_shortage() => Err(JobState::NoCapacity(why)),
        state = wait_for_disk_shortage(data, volume_bytes) => Err(state),
        done = job => done.map_err(failed_state),
    }
}

pub(super) fn failed_state(error: JobError) -> JobState {
    JobState::Failed(error.fault().annotate(error))
}

/// Returns how many bytes a job may still allocate before it is cancelled, or `None` if the
/// container has no memory limit or its usage is unknown.
pub(super) fn free_memory() -> Option<u64> {
    let allowed = ContainerLimits::read().memory? / 100 * CANCEL_AT_MEMORY_PERCENT;
    Some(allowed.saturating_sub(memory_in_use()?))
}

async fn wait_for_memory_shortage() -> String {
    let Some(limit) = ContainerLimits::read().memory else {
        return std::future::pending().await;
    };
    while memory_in_use().is_none_or(|used| used < limit / 100 * CANCEL_AT_MEMORY_PERCENT)
    {
        sleep(MEMORY_CHECK_INTERVAL).await;
    }
    format!(
        "{} MB of memory are too little beside the member. Raise node.mem",
        limit >> 20
    )
}

/// Waits until the volume is nearly full, and returns the state with which the job ends. A failure
/// to measure the volume ends the job too, since nothing else would keep the job below the disk
/// limit.
async fn wait_for_disk_shortage(data: &Path, volume_bytes: u64) -> JobState {
    loop {
        let data = data.to_owned();
        let shortage =
            tokio::task::spawn_blocking(move || disk_shortage(&data, volume_bytes));
        match shortage.await.map_err(io::Error::from).flatten() {
            Ok(None) => sleep(DISK_CHECK_INTERVAL).await,
            Ok(Some(why)) => return JobState::NoCapacity(why.to_owned()),
            Err(error) => return failed_state(error.into()),
        }
    }
}

fn disk_shortage(data: &Path, volume_bytes: u64) -> io::Result<Option<&'static str>> {
    if volume::free_space(data, 0, 1)? < HEADROOM_BYTES {
        return Ok(Some(
            "the disk of its volume is nearly full. Free space on that disk",
        ));
    }
    if volume::free_space(data, volume_bytes, 1)? < HEADROOM_BYTES {
        return Ok(Some("the volume is nearly full. Raise node.disk"));
    }
    Ok(None)
}

/// Syncs a growing file to disk at short intervals. One large sync at the end would delay the
/// member's WAL writes on the same disk, and dirty pages count against the memory limit.
///
/// `growing_file` returns the file's path, or `None` while there is no such file.
pub(crate) async fn sync_periodically(growing_file: impl Fn() -> Option<PathBuf>) -> ! {
    loop {
        if let Some(path) = growing_file()
            && let Ok(file) = tokio::fs::File::open(path).await
        {
            // Errors are ignored here, since the writer of the file notices a failed disk itself.
            let _ = file.sync_data().await;
        }
        sleep(DISK_CHECK_INTERVAL / 4).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_job_does_not_run_on_while_its_volume_cannot_be_measured() {
        let sandbox = tempfile::tempdir().unwrap();
        let data = sandbox.path().join("unmounted");
        let job = std::future::pending::<Result<(), JobError>>();
        let ended = tokio::time::timeout(
            Duration::from_secs(30),
            run_within_limits(job, &data, 1 << 30),
        );
        match ended.await {
            Ok(Err(JobState::Failed(why))) => assert!(why.contains("unmounted"), "{why}"),
            other => panic!("{other:?}"),
        }
    }
}
