//! `plan resume decommission`: an operator releases retained volumes.
//!
//! | The volume | Whole plan | With its pod's name | With `--discard-unsaved` |
//! |---|---|---|---|
//! | is saved, or was found empty | deleted | deleted | deleted |
//! | is being saved | stays | deleted once saved | deleted once saved |
//! | has nothing that the voters lack | deleted while they have a quorum | deleted while they have a quorum | deleted |
//! | may have the only copy of a write | stays for now | saved, and then deleted | deleted |

use etcd_conditions::{Action, Pod};
use etcd_launch::SlotName;

use super::{begin_save, is_agent_listed, may_have_only_copy, state, step};
use crate::model::Model;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::overrides::{PlanName, PlanPart};
use crate::model::retained::{Input, VolumeState};
use crate::model::state::{AbandonedPlacement, Fate};
use crate::places::release_guard;

/// Why no retained volume of a pod is released.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReleaseError {
    /// The pod has no volume that waits for an operator.
    #[error("{0} has no retained volume to release. `status` lists those that exist")]
    NoVolume(SlotName),
    /// The volume has to be saved first, and no task can be launched on it.
    #[error(
        "the volume of {pod} may have the only copy of a write, and cannot be saved because Mesos does not list agent \
         {host}. Bring the agent back first. Only if that data is not needed, run {discard}",
        discard = Action::DiscardVolumes { pod: Pod(*pod) }
    )]
    AgentAway {
        /// The pod that has left the volume.
        pod: SlotName,
        /// The volume's agent.
        host: Hostname,
    },
}

/// What a release without `--discard-unsaved` does with one volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// A save has succeeded or is in progress, and the volume is deleted on the strength of it.
    DeleteWithBackup,
    /// The release guard deletes it while the voters have a quorum.
    DeleteWithQuorum,
    SaveThenDelete,
    /// The volume is kept: it has to be saved first, and Mesos does not list its agent.
    Stay,
}

fn outcome(model: &Model, former: &AbandonedPlacement, is_named: bool) -> Outcome {
    let state = state(model, former);
    if state.is_in_progress()
        || matches!(state, VolumeState::Saved(_) | VolumeState::Empty)
    {
        Outcome::DeleteWithBackup
    } else if !is_named || !may_have_only_copy(model, former) {
        Outcome::DeleteWithQuorum
    } else if is_agent_listed(model, former) {
        Outcome::SaveThenDelete
    } else {
        Outcome::Stay
    }
}

/// The volumes that wait for an operator to resume this part of a plan.
pub(crate) fn selected<'m>(
    model: &'m Model,
    part: &PlanPart,
) -> Vec<&'m AbandonedPlacement> {
    let state = &model.state;
    // Whoever resumes the whole plan after a scale-in may not know of the others.
    let is_routine = |former: &AbandonedPlacement| {
        former.fate == Fate::KeepForOperator
            && state.protection(&former.placement.reservation_id).is_none()
            && !state.is_unwritable(&former.placement)
    };
    state
        .releasable()
        .filter(|former| part.contains(PlanName::Decommission, former.pod.slot()))
        .filter(|former| part.phase.is_some() || is_routine(former))
        .collect()
}

/// Whether the resumption of this part would keep a volume, because that cannot be saved.
pub(crate) fn keeps_any(model: &Model, part: &PlanPart) -> bool {
    let mut volumes = selected(model, part).into_iter();
    volumes.any(|former| outcome(model, former, part.phase.is_some()) == Outcome::Stay)
}

/// What an operator should know about the volumes that the resumption of this part releases.
///
/// # Errors
///
/// If it selects volumes, and can release none of them.
pub(crate) fn validate(
    model: &Model,
    part: &PlanPart,
) -> Result<Option<String>, ReleaseError> {
    let volumes = selected(model, part);
    let outcome = |former| outcome(model, former, part.phase.is_some());
    if let Some(first) = volumes.first()
        && volumes
            .iter()
            .all(|former| outcome(former) == Outcome::Stay)
    {
        return Err(ReleaseError::AgentAway {
            pod: first.pod.slot(),
            host: first.placement.hostname.clone(),
        });
    }

    let mut remarks = Vec::new();
    for former in volumes {
        let remark = match outcome(former) {
            Outcome::DeleteWithBackup if state(model, former).is_in_progress() => {
                BEING_SAVED
            }
            Outcome::DeleteWithQuorum if may_have_only_copy(model, former) => {
                "is kept until the cluster has a quorum again"
            }
            Outcome::DeleteWithBackup | Outcome::DeleteWithQuorum => continue,
            Outcome::SaveThenDelete => {
                "may have the only copy of a write, so it is saved as a backup first. It is deleted once that has \
                 succeeded, and kept if it fails"
            }
            Outcome::Stay => "is kept, since it cannot be saved while its agent is away",
        };
        remarks.push(sentence(former, remark));
    }
    Ok((!remarks.is_empty()).then(|| remarks.join(" ")))
}

const BEING_SAVED: &str =
    "is being saved. It is deleted once that has succeeded, and kept if it fails";

fn sentence(former: &AbandonedPlacement, predicate: &str) -> String {
    let (pod, host) = (former.pod, &former.placement.hostname);
    format!("The volume of {pod} on {host} {predicate}.")
}

/// Releases the volumes of a part of the plan, without giving up a write.
pub(crate) fn release(model: &mut Model, part: &PlanPart) {
    let outcomes: Vec<(ReservationId, Outcome)> = selected(model, part)
        .into_iter()
        .map(|former| {
            let outcome = outcome(model, former, part.phase.is_some());
            (former.placement.reservation_id.clone(), outcome)
        })
        .collect();
    for (volume, outcome) in &outcomes {
        match outcome {
            Outcome::DeleteWithBackup => delete(model, volume),
            Outcome::DeleteWithQuorum => {
                let fate = Fate::Superseded;
                release_guard::release_for_operator(&mut model.state, volume, fate);
            }
            Outcome::SaveThenDelete => {
                begin_save(model, volume);
                delete(model, volume);
            }
            Outcome::Stay => {}
        }
    }
}

/// Has a volume deleted whatever the voters have. One that is being saved is deleted only if that succeeds.
fn delete(model: &mut Model, volume: &ReservationId) {
    release_guard::release_for_operator(&mut model.state, volume, Fate::GiveBack);
    step(model, volume, Input::Released);
    if model.inventory.is_being_saved(volume) {
        model.state.mark_unread(volume);
    }
}

fn of_pod(model: &Model, pod: SlotName) -> impl Iterator<Item = &AbandonedPlacement> {
    model
        .state
        .releasable()
        .filter(move |former| former.pod.slot() == pod)
}

/// What an operator should know about the volumes that `--discard-unsaved` deletes.
///
/// # Errors
///
/// If the pod has none.
pub(crate) fn validate_discard(
    model: &Model,
    pod: SlotName,
) -> Result<Option<String>, ReleaseError> {
    if of_pod(model, pod).next().is_none() {
        return Err(ReleaseError::NoVolume(pod));
    }
    let mut remarks = Vec::new();
    for former in of_pod(model, pod) {
        let remark = match state(model, former) {
            state if state.is_in_progress() => BEING_SAVED.to_owned(),
            VolumeState::Failed(failure) => format!(
                "is deleted although it is NOT saved: {}",
                failure.cause.trim_end_matches('.')
            ),
            VolumeState::Unread => "is deleted although it is NOT saved".to_owned(),
            _ => continue,
        };
        remarks.push(sentence(former, &remark));
    }
    Ok((!remarks.is_empty()).then(|| remarks.join(" ")))
}

/// Has a pod's retained volumes deleted, also those that may have the only copy of a write.
pub(crate) fn discard(model: &mut Model, pod: SlotName) {
    let volumes: Vec<ReservationId> = of_pod(model, pod)
        .map(|former| former.placement.reservation_id.clone())
        .collect();
    for volume in &volumes {
        delete(model, volume);
    }
}
