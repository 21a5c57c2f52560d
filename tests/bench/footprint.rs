//! Memory at rest, and sizes of programs.

use std::time::Duration;

use anyhow::{Context, Result};
use etcd_tests::Service;
use etcd_tests::scheduler::memory_kb;
use rustix::process::Pid;

use crate::measurement::{Measurement, Unit};
use crate::{Build, birth};

/// By then the birth's buffers are freed and nothing is left to be done.
const REST: Duration = Duration::from_secs(20);

/// Resident memory of the scheduler and of an executor.
pub(crate) async fn memory_at_rest(build: &Build) -> Result<Vec<Measurement>> {
    let mut service = Service::on_agents(3).await?;
    service.use_programs_in(&build.directory);
    birth::birth(&mut service).await?;
    tokio::time::sleep(REST).await;
    let scheduler = service.scheduler_pid().context("no scheduler runs")?;
    let executor = service.process_on("etcd-executor", 0)?;
    let mut rows = Vec::new();
    for (program, pid, published) in
        [("scheduler", scheduler, 30.0), ("executor", executor, 9.2)]
    {
        let (all, of_files) = (resident(pid)?, memory(pid, "RssFile:")?);
        rows.extend([
            Measurement::new(
                format!("Resident memory of the {program} at rest"),
                Unit::Megabytes,
                [all],
            )
            .with_goal_near(published),
            Measurement::new(
                format!("Of that, the mapped binary of the {program}"),
                Unit::Megabytes,
                [of_files],
            ),
        ]);
    }
    Ok(rows)
}

/// In millions of bytes.
pub(crate) fn resident(pid: Pid) -> Result<f64> {
    memory(pid, "VmRSS:")
}

/// The most since its start, or since it was reset.
pub(crate) fn resident_at_most(pid: Pid) -> Result<f64> {
    memory(pid, "VmHWM:")
}

fn memory(pid: Pid, which: &str) -> Result<f64> {
    Ok(memory_kb(pid, which)? as f64 * 1024.0 / 1e6)
}

/// Sizes of the programs as they are shipped: static and stripped.
pub(crate) fn sizes(release: &Build) -> Result<Vec<Measurement>> {
    let row = |program: &str| -> Result<Measurement> {
        let bytes = std::fs::metadata(release.directory.join(program))?.len();
        let megabytes = bytes as f64 / 1e6;
        Ok(Measurement::new(
            format!("Size of the static binary `{program}`"),
            Unit::Megabytes,
            [megabytes],
        ))
    };
    ["etcd-scheduler", "etcd-executor", "dcos-etcd"]
        .into_iter()
        .map(row)
        .collect()
}
