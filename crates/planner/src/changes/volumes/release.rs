//! `plan resume decommission`: an operator releases retained volumes. What happens to a volume
//! depends on its data and on the form of the command:
//!
//! | The volume | Whole plan | With its pod's name | With `--discard-unsaved` |
//! |---|---|---|---|
//! | is saved, or was found empty | deleted | deleted | deleted |
//! | is being saved | stays | deleted once saved | deleted once saved |
//! | has nothing that the voters lack | deleted while they have a quorum | deleted while they have a quorum | deleted |
//! | may have the only copy of a write | stays for now | saved, and then deleted | deleted |

use etcd_conditions::{Action, Pod};
use etcd_launch::SlotName;

use super::save::{self, SaveState, is_agent_listed, may_have_only_copy, state};
use crate::model::Model;
use crate::model::backup_proof::BackupCheck;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::overrides::{PlanName, PlanPart};
use crate::model::state::{DataCopy, ReleaseDecision, Volume};

/// Why a request to release a pod's retained volumes is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReleaseError {
    /// The pod has no retained volume that an operator could release.
    #[error("{0} has no retained volume to release. `status` lists those that exist")]
    NoVolume(SlotName),
    /// The volume has to be saved before its deletion, but its agent is missing, so no task can
    /// read it.
    #[error(
        "the volume of {pod} may have the only copy of a write, and cannot be saved because Mesos does not list agent \
         {host}. Bring the agent back first. Only if that data is not needed, run {discard}",
        discard = Action::DiscardVolumes { pod: Pod(*pod) }
    )]
    AgentAway { pod: SlotName, host: Hostname },
}

/// What a release without `--discard-unsaved` does with one volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReleaseOutcome {
    /// Saving the volume has succeeded or is in progress, and the volume is deleted once its
    /// backups exist.
    DeleteWithBackup,
    /// The volume is deleted without a backup, but only while the current voters have a quorum.
    DeleteWithQuorum,
    SaveThenDelete,
    /// The volume is kept: it has to be saved first, and Mesos does not list its agent.
    Keep,
}

/// Decides what a release does with a volume. `is_pod_named` is whether the command names its pod.
fn outcome(model: &Model, former: &Volume, is_pod_named: bool) -> ReleaseOutcome {
    let state = state(model, former);
    if state.is_in_progress() || state.has_succeeded() {
        ReleaseOutcome::DeleteWithBackup
    } else if !is_pod_named || !may_have_only_copy(model, former) {
        ReleaseOutcome::DeleteWithQuorum
    } else if is_agent_listed(model, former) {
        ReleaseOutcome::SaveThenDelete
    } else {
        ReleaseOutcome::Keep
    }
}

/// Returns the retained volumes that an operator can release by naming their pod.
pub(crate) fn releasable(model: &Model) -> impl Iterator<Item = &Volume> {
    let state = &model.state;
    let others = state.left_volumes().iter().filter(|volume| {
        if volume.is_given_up() {
            save::has_unsaved_data(model, volume)
        } else {
            volume.is_unowned() || state.is_held_by_restore(volume)
        }
    });
    state.volumes_retained_for_operator().chain(others)
}

/// Returns the volumes that are released if an operator resumes this part of the `decommission`
/// plan.
pub(crate) fn selected_volumes<'m>(model: &'m Model, part: &PlanPart) -> Vec<&'m Volume> {
    // Resuming the whole plan releases only the routine volumes of a scale-in. The operator may not
    // know about unsaved or unwritable volumes, so their pod has to be named.
    let is_routine = |volume: &Volume| {
        volume.awaits_operator()
            && !save::has_unsaved_data(model, volume)
            && !volume.is_unwritable()
    };
    releasable(model)
        .filter(|volume| part.contains(PlanName::Decommission, volume.pod().slot()))
        .filter(|volume| part.phase.is_some() || is_routine(volume))
        .collect()
}

/// Whether resuming this part of the plan would keep at least one volume because it cannot be
/// saved.
pub(crate) fn keeps_any(model: &Model, part: &PlanPart) -> bool {
    let mut volumes = selected_volumes(model, part).into_iter();
    volumes.any(|former| {
        outcome(model, former, part.phase.is_some()) == ReleaseOutcome::Keep
    })
}

/// Checks a request to resume this part of the plan, and returns any remarks for the operator about
/// the volumes that it releases.
///
/// # Errors
///
/// Fails if the request selects volumes and none of them can be released.
pub(crate) fn validate(
    model: &Model,
    part: &PlanPart,
) -> Result<Option<String>, ReleaseError> {
    let volumes = selected_volumes(model, part);
    let outcome = |former| outcome(model, former, part.phase.is_some());
    if let Some(first) = volumes.first()
        && volumes
            .iter()
            .all(|former| outcome(former) == ReleaseOutcome::Keep)
    {
        return Err(ReleaseError::AgentAway {
            pod: first.pod().slot(),
            host: first.placement().hostname.clone(),
        });
    }

    let mut remarks = Vec::new();
    for former in volumes {
        let remark = match outcome(former) {
            ReleaseOutcome::DeleteWithBackup if state(model, former).is_in_progress() => {
                BEING_SAVED_REMARK
            }
            ReleaseOutcome::DeleteWithQuorum if may_have_only_copy(model, former) => {
                "is kept until the cluster has a quorum again"
            }
            ReleaseOutcome::DeleteWithBackup | ReleaseOutcome::DeleteWithQuorum
                if has_backup_in_sandbox(model, former) =>
            {
                ONLY_IN_SANDBOX_REMARK
            }
            ReleaseOutcome::DeleteWithBackup | ReleaseOutcome::DeleteWithQuorum => {
                continue;
            }
            ReleaseOutcome::SaveThenDelete => {
                "may have the only copy of a write, so it is saved as a backup first. It is deleted once that has \
                 succeeded, and kept if it fails"
            }
            ReleaseOutcome::Keep => {
                "is kept, since it cannot be saved while its agent is away"
            }
        };
        remarks.push(format_remark(former, remark));
    }
    Ok((!remarks.is_empty()).then(|| remarks.join(" ")))
}

const BEING_SAVED_REMARK: &str =
    "is being saved. It is deleted once that has succeeded, and kept if it fails";

const ONLY_IN_SANDBOX_REMARK: &str = "is deleted, and its backup is only in the scheduler's Mesos sandbox, which an agent can \
                               collect after a restart of the scheduler. If you need that backup, download it";

fn has_backup_in_sandbox(model: &Model, former: &Volume) -> bool {
    let ids = former
        .contents()
        .copies
        .iter()
        .filter_map(DataCopy::backup_id);
    let mut checks = ids.filter_map(|id| model.inventory.known_backups.check(id));
    checks.any(BackupCheck::is_in_sandbox)
}

fn format_remark(former: &Volume, predicate: &str) -> String {
    let (pod, host) = (former.pod(), &former.placement().hostname);
    format!("The volume of {pod} on {host} {predicate}.")
}

/// Releases the volumes that this part of the plan selects, in a way that loses no acknowledged
/// write.
pub(crate) fn release(model: &mut Model, part: &PlanPart) {
    let outcomes: Vec<(ReservationId, ReleaseOutcome)> = selected_volumes(model, part)
        .into_iter()
        .map(|former| {
            let outcome = outcome(model, former, part.phase.is_some());
            (former.id().clone(), outcome)
        })
        .collect();
    for (volume, outcome) in &outcomes {
        match outcome {
            ReleaseOutcome::DeleteWithBackup => mark_for_deletion(model, volume),
            ReleaseOutcome::DeleteWithQuorum => model
                .state
                .change_volume(volume, |volume| volume.release(None)),
            ReleaseOutcome::SaveThenDelete => {
                save::begin(model, volume);
                mark_for_deletion(model, volume);
            }
            ReleaseOutcome::Keep => {}
        }
    }
}

/// Marks a volume for deletion, even if the current voters lack its writes. A volume that is saved
/// or being saved is deleted only if its backups still exist at that time.
fn mark_for_deletion(model: &mut Model, id: &ReservationId) {
    let decision = match model.state.volume(id).map(|volume| state(model, volume)) {
        Some(state) if state.is_in_progress() || state.has_succeeded() => {
            ReleaseDecision::DeleteIfSaved
        }
        _ => ReleaseDecision::Discard,
    };
    model
        .state
        .change_volume(id, |volume| volume.release(Some(decision)));
}

pub(crate) fn releasable_of_pod(
    model: &Model,
    pod: SlotName,
) -> impl Iterator<Item = &Volume> {
    releasable(model).filter(move |former| former.pod().slot() == pod)
}

/// Checks a request with `--discard-unsaved`, and returns any remarks for the operator about the
/// volumes that it deletes.
///
/// # Errors
///
/// Fails if the pod has no retained volume to release.
pub(crate) fn validate_discard(
    model: &Model,
    pod: SlotName,
) -> Result<Option<String>, ReleaseError> {
    if releasable_of_pod(model, pod).next().is_none() {
        return Err(ReleaseError::NoVolume(pod));
    }
    let mut remarks = Vec::new();
    for former in releasable_of_pod(model, pod) {
        let remark = match state(model, former) {
            state if state.is_in_progress() => BEING_SAVED_REMARK.to_owned(),
            SaveState::Failed(cause) | SaveState::BackupLost(cause) => format!(
                "is deleted although it is NOT saved: {}",
                cause.trim_end_matches('.')
            ),
            SaveState::Unread => "is deleted although it is NOT saved".to_owned(),
            _ if has_backup_in_sandbox(model, former) => {
                ONLY_IN_SANDBOX_REMARK.to_owned()
            }
            _ => continue,
        };
        remarks.push(format_remark(former, &remark));
    }
    Ok((!remarks.is_empty()).then(|| remarks.join(" ")))
}

/// Marks a pod's retained volumes for deletion, including those that may have the only copy of a
/// write.
pub(crate) fn discard(model: &mut Model, pod: SlotName) {
    let volumes: Vec<ReservationId> = releasable_of_pod(model, pod)
        .map(|former| former.id().clone())
        .collect();
    for volume in &volumes {
        mark_for_deletion(model, volume);
    }
}
