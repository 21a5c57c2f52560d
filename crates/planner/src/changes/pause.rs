//! Pods that an operator has paused: the container and volume stay, and etcd does not
//! run, so that the operator can work inside.
//!
//! The member is stopped by the same rules as for a restart, and its task is launched
//! again without etcd. Resuming works the same way. The pause is recorded, so it survives
//! a restart of the scheduler.

use etcd_launch::SlotName;

use crate::health::assess;
use crate::model::Model;
use crate::model::observed::TaskState;
use crate::model::state::{Slot, StopCause};
use crate::quorum_guard::stopping;
use crate::reconcile::draft::Draft;
use crate::waiting::{WaitingReason, WouldLoseQuorum};

/// Why a pod cannot be paused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PauseRefusal {
    /// The cluster needs all initial members to form.
    #[error("the cluster has not formed yet, and needs every initial member")]
    NotFormed,
    /// The remaining members would have no quorum.
    #[error(transparent)]
    WouldLoseQuorum(#[from] WouldLoseQuorum),
    /// The pod is about to be stopped for good.
    #[error("the pod is leaving the cluster")]
    Leaving,
}

/// Whether a pod may be paused now. This is checked again before it is stopped.
///
/// # Errors
///
/// Why it cannot be paused.
pub fn judge(model: &Model, index: SlotName) -> Result<(), PauseRefusal> {
    let model = &assess(model);
    let state = &model.state;
    if index.is_leaving() {
        return Err(PauseRefusal::Leaving);
    }
    if !state.cluster().is_formed() {
        return Err(PauseRefusal::NotFormed);
    }
    stopping::judge(model, index)?;
    Ok(())
}

/// Lets a pod go on.
pub(crate) fn resume(slot: &mut Slot) {
    if !slot.is_being_compared() {
        slot.resume();
    }
}

/// Stops tasks that must be launched again, because their pod was paused or resumed.
pub(crate) fn stop_paused_and_resumed(draft: &mut Draft<'_>) {
    for index in draft.slot_names() {
        let slot = draft.slot(index);
        let wanted = slot.paused().is_some();
        if slot.running().is_some_and(|launch| launch.paused != wanted) {
            stopping::stop(draft, index, StopCause::Pause);
        }
    }
}

/// The waiting reason of a paused pod.
pub(crate) fn reason(draft: &Draft<'_>, index: SlotName) -> Option<WaitingReason> {
    let slot = draft.slot(index);
    // Until then there is no container to enter.
    let is_staging = draft
        .model
        .task(index)
        .is_some_and(|task| task.state == TaskState::Staging);
    let runs_no_etcd = slot
        .running()
        .is_some_and(|launch| launch.paused && launch.seen)
        && !is_staging;
    why_paused(slot).filter(|_| runs_no_etcd || slot.is_being_compared() && !slot.runs())
}

/// Why a pod is paused, if it is.
pub(crate) fn why_paused(slot: &Slot) -> Option<WaitingReason> {
    let by = &slot.paused()?.by;
    Some(match slot.is_being_compared() {
        true => WaitingReason::ComparingVolumes,
        false => WaitingReason::Paused {
            pod: slot.name(),
            by: by.clone(),
            task: slot
                .running()
                .filter(|launch| launch.paused)
                .map(|launch| launch.task_id.clone()),
        },
    })
}
