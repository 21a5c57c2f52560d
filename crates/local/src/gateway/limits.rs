//! With `ISOLATION=linux`, enforces the resource limits of a scheduler's Marathon app, as a DC/OS
//! agent does. `resourceLimits` is ignored, as it was before DC/OS 2.1.

use std::net::SocketAddrV4;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow};
use tokio::process::Command;

use super::services::Service;
use crate::layout::Layout;
use crate::mesos::SchedulerCgroup;

/// Mesos' default for `--container_disk_watch_interval`.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Creates the cgroups that limit the service's scheduler, or returns `None` if limits are not
/// enforced.
pub(super) fn cgroup(
    layout: &Layout,
    service: &Service,
) -> Result<Option<SchedulerCgroup>> {
    if !layout.enforces_limits() {
        return Ok(None);
    }
    let address = SocketAddrV4::new(*layout.api_address().ip(), service.port);
    let cpus = service.app["cpus"]
        .as_f64()
        .context("the app has no cpus")?;
    let mem_mb = service.app["mem"].as_f64().context("the app has no mem")?;
    SchedulerCgroup::create(address, cpus, mem_mb as u64).map(Some)
}

/// Completes with an error once the sandbox exceeds the app's `disk` limit. Never completes if no
/// limit is enforced.
pub(super) async fn watch_disk_limit(
    layout: &Layout,
    service: &Service,
    sandbox: &Path,
) -> Error {
    let limit_mb = service.app["disk"].as_f64().unwrap_or_default();
    if limit_mb == 0.0 || !layout.enforces_limits() {
        return std::future::pending().await;
    }
    loop {
        if let Some(used_mb) = used_mb(sandbox).await
            && used_mb > limit_mb
        {
            return anyhow!(
                "its sandbox has {used_mb} MB, and scheduler.disk is {limit_mb} MB"
            );
        }
        tokio::time::sleep(DISK_CHECK_INTERVAL).await;
    }
}

async fn used_mb(sandbox: &Path) -> Option<f64> {
    let output = Command::new("du")
        .arg("-sm")
        .arg(sandbox)
        .output()
        .await
        .ok()?;
    String::from_utf8_lossy(&output.stdout)
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}
