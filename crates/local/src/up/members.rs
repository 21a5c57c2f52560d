//! Stopping members gracefully without their scheduler.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal;

use crate::processes::{self, ProcessIdentity};
use crate::reaper::works_below;

const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// The programs of a member.
const EXECUTOR: &str = "etcd-executor";
const ETCD: &str = "etcd";

/// Stops all executors under `root` and their members. Kills those that do not stop within
/// `limit`, which etcd survives like a power failure.
///
/// Those below `last` stop last. It is the leader's directory: a leader that stops together
/// with the others waits seven seconds for a successor.
pub(super) async fn stop_all(
    root: &Path,
    last: Option<&Path>,
    limit: Duration,
) -> Result<()> {
    let started = Instant::now();
    let all = running(root, &[EXECUTOR]);
    let leader = last.map_or_else(Vec::new, |last| running(last, &[EXECUTOR]));
    let (leader, others): (Vec<_>, Vec<_>) = all
        .into_iter()
        .partition(|process| leader.contains(process));
    let count = leader.len() + others.len();
    let mut killed = 0;
    for executors in [others, leader] {
        killed += stop(executors, limit).await?;
    }
    eprintln!(
        "{} members stopped in {:.1} s",
        count - killed,
        started.elapsed().as_secs_f64()
    );
    if killed > 0 {
        eprintln!(
            "{killed} members did not stop within {} s and were killed",
            limit.as_secs()
        );
    }
    Ok(())
}

/// Returns how many had to be killed.
async fn stop(mut left: Vec<ProcessIdentity>, limit: Duration) -> Result<usize> {
    for executor in &left {
        executor.signal(Signal::TERM)?;
    }
    let started = Instant::now();
    while !left.is_empty() && started.elapsed() < limit {
        tokio::time::sleep(LOOK_AGAIN).await;
        left.retain(ProcessIdentity::is_running);
    }
    for executor in &left {
        executor.signal(Signal::KILL)?;
    }
    Ok(left.len())
}

/// Whether a member works in `directory` or below.
pub(super) fn is_at_work_below(directory: &Path) -> bool {
    !running(directory, &[EXECUTOR, ETCD]).is_empty()
}

fn running(root: &Path, programs: &[&str]) -> Vec<ProcessIdentity> {
    processes::all()
        .into_iter()
        .filter(|pid| works_below(*pid, root))
        .filter_map(ProcessIdentity::of)
        .filter(|process| {
            process
                .executable()
                .is_some_and(|file| programs.iter().any(|name| file.ends_with(name)))
        })
        .collect()
}
