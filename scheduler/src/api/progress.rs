//! How far planned work is, beyond its steps.

use etcd_launch::{PodIndex, TlsStage};
use etcd_planner::record::Membership;

use crate::state::published::Published;

/// The rounds of restarts that all members have behind them, while TLS is switched on or off.
pub(super) fn complete_tls_rounds(published: &Published) -> Option<usize> {
    let recipes = published
        .record
        .seats
        .values()
        .filter_map(|seat| seat.launched_recipe());
    let left = recipes
        .map(|recipe| (recipe.tls as usize).abs_diff(published.target.tls as usize))
        .max()?;
    Some(TlsStage::ALL.len() - 1 - left.max(1))
}

pub(super) fn transfer_percent(published: &Published, pod: PodIndex) -> Option<u8> {
    if !matches!(
        published.record.seats.get(pod)?.membership,
        Membership::Learner(_)
    ) {
        return published.transfers.get(&pod).copied();
    }
    // etcd does not report how much of the leader's snapshot has arrived.
    let received = published
        .disk_room
        .get(&pod)?
        .data_bytes
        .checked_sub(PREALLOCATED_WAL_BYTES)?;
    let percent = (received * 100)
        .checked_div(crate::told::history::largest_database(published))?;
    u8::try_from(percent.min(99)).ok()
}

/// The current and the next WAL file.
const PREALLOCATED_WAL_BYTES: u64 = 2 * 64_000_000;
