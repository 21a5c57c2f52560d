//! Computes progress details that the steps of a plan do not show: rounds of a TLS switch, data
//! transfers and phases of a restore.

use etcd_api::status::RestorePhase;
use etcd_launch::volume_jobs::JobState;
use etcd_launch::{Phase, SlotName, TlsStage};
use etcd_planner::model::state::Membership;

use crate::state::published::Published;

/// Returns how many rounds of restarts all members have completed in the current switch of TLS on
/// or off.
pub(super) fn completed_tls_rounds(published: &Published) -> Option<usize> {
    let launch_configs = published
        .state
        .slots()
        .values()
        .filter_map(|slot| slot.last_launch_config());
    let rounds_left = launch_configs
        .map(|launch_config| {
            (launch_config.tls as usize).abs_diff(published.target.tls as usize)
        })
        .max()?;
    Some(TlsStage::ALL.len() - 1 - rounds_left.max(1))
}

pub(super) fn transfer_percent(published: &Published, pod: SlotName) -> Option<u8> {
    if !matches!(
        published.state.slots().get(pod)?.membership(),
        Membership::Learner(_)
    ) {
        return published.transfers.get(&pod).copied();
    }
    // etcd does not report how much of the leader's snapshot a learner has received, so estimate it
    // from the size of the learner's data.
    let received = published
        .disk_room
        .get(&pod)?
        .data_bytes
        .checked_sub(PREALLOCATED_WAL_BYTES)?;
    let percent = (received * 100)
        .checked_div(crate::telemetry::history::largest_database(published))?;
    u8::try_from(percent.min(99)).ok()
}

/// The disk space that etcd preallocates for the current and the next WAL file.
const PREALLOCATED_WAL_BYTES: u64 = 2 * 64_000_000;

/// Returns the phase of a restore on one executor. It is derived from the phase of the executor's
/// launch, and from the jobs on its volume that stage the backup and export the old data.
pub(super) fn restore_phase(
    launch: Option<&Phase>,
    staging_job: Option<&JobState>,
    export_job: Option<&JobState>,
) -> Option<RestorePhase> {
    // A member that needs the disk space of the replaced data uploads that data first, so the
    // export is matched before the launch phase.
    match (launch, staging_job, export_job) {
        (_, Some(JobState::Transferring { .. }), _) => Some(RestorePhase::Downloading),
        (_, Some(JobState::Processing), _) => Some(RestorePhase::Building),
        (_, _, Some(JobState::Processing)) => Some(RestorePhase::ApplyingWal),
        (_, _, Some(JobState::Transferring { .. })) => Some(RestorePhase::Uploading),
        (Some(Phase::Restoring), _, _) => Some(RestorePhase::Restoring),
        (_, Some(JobState::Done), _) => Some(RestorePhase::Staged),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use JobState::{Done, Failed, Processing, Transferring};
    use RestorePhase::{
        ApplyingWal, Building, Downloading, Restoring, Staged, Uploading,
    };

    use super::*;

    #[test]
    fn each_job_of_a_restore_has_its_phase() {
        let half = || Some(Transferring { percent: 50 });
        for (launch, stage, export, expected) in [
            (None, None, None, None),
            (None, half(), None, Some(Downloading)),
            (None, Some(Processing), None, Some(Building)),
            (None, Some(Done), None, Some(Staged)),
            (None, Some(Failed(String::new())), None, None),
            (Some(Phase::Restoring), None, None, Some(Restoring)),
            (Some(Phase::Restoring), None, half(), Some(Uploading)),
            (Some(Phase::EtcdStarted), None, None, None),
            (None, None, Some(Processing), Some(ApplyingWal)),
            (None, None, Some(Done), None),
        ] {
            let phase = restore_phase(launch.as_ref(), stage.as_ref(), export.as_ref());
            assert_eq!(phase, expected, "{launch:?} {stage:?} {export:?}");
        }
    }
}
