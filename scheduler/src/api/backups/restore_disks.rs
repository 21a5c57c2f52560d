//! Checks the free disk space of the members for the dry run of a restore, with the same rules that
//! the planner applies to the real restore.

use std::time::Duration;

use etcd_planner::Timestamp;
use etcd_planner::changes::restore::disk_space;
use tokio::time::timeout;

use crate::state::freshness;
use crate::state::published::PublishedReceiver;

/// How long the check waits for the executors' reports.
const DISK_REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks that each member's disk has space for `bytes`. First waits briefly for disk reports that
/// are newer than `requested_at`.
pub(super) async fn check(
    published: &PublishedReceiver,
    requested_at: Timestamp,
    bytes: u64,
    flags: disk_space::RestoreFlags<'_>,
) -> Result<(), String> {
    freshness::wait_for_probes(published).await;
    let mut published = published.clone();
    let are_fresh = published.wait_for(|published| {
        published.status.health.healthy.iter().all(|pod| {
            published
                .disk_room
                .get(pod)
                .is_some_and(|disk| disk.at >= requested_at)
        })
    });
    drop(timeout(DISK_REPORT_TIMEOUT, are_fresh).await);
    let published = published.borrow();
    let has_healthy_member = !published.status.health.healthy.is_empty();
    let is_host_present = |pod| {
        published
            .state
            .slots()
            .get(pod)
            .is_some_and(|slot| !slot.reservation_flags().host_gone)
    };
    let disks = published
        .disk_room
        .iter()
        .map(|(pod, disk)| (*pod, *disk))
        .filter(|(pod, _)| is_host_present(*pod));
    disk_space::validate_all(&published.target, disks, bytes, flags, has_healthy_member)
}
