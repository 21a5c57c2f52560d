//! A member's way through a change of options or binaries. TLS switches and rolling restarts take the same way.
//!
//! 1. `rolling.rs` chooses the next member: those that are down, then followers, then the leader.
//! 2. `trial.rs` has the member's executor try the new configuration beside it.
//! 3. The member restarts, after `resize.rs` has reserved what it lacks. If its volume cannot stay, it moves (`moving.rs`).
//! 4. `observation.rs` waits until it is healthy. Otherwise `failure.rs` rolls it back, and stops the update.
//!
//! `model/state/update.rs` has the states and their transitions. `preview.rs` runs the plans on a copy of the persisted state.
//!
//! # Guarantees
//!
//! * No member is chosen before all have been probed, so the order is that of the preview while the leader stays.
//! * A member that may serve is stopped or removed only after its trial has passed, proved impossible, timed out, or been
//!   waived by an operator.
//! * What cannot be tried, such as a network, is proved by a successor before the old member leaves. If the successor
//!   needs the old member's agent and then fails, the pod gets a member with the old settings (`placement/fallback.rs`).
//! * A member that is down is updated without waiting for the others, since the update may be its repair.
//! * The first failure stops the update, and is persisted with its cause and the changed options. Members that were
//!   updated before it keep the new options. Only a failure for lack of an agent ends by itself, when one fits.
//! * Nothing here kills a task or removes a member: each needs a permit of the quorum guard.
//!
//! # Assumptions
//!
//! A transition is persisted before its effects are issued. The result of a trial is not, so a new scheduler repeats it.

mod canary;
pub(crate) mod changed_options;
pub(crate) mod failure;
mod moving;
mod observation;
mod plan;
pub(super) mod preview;
mod resize;
pub(crate) mod rolling;
pub(crate) mod trial;

use etcd_launch::SlotName;

pub(crate) use self::plan::{UpdatePlan, blocking_reason};
use crate::members::launch_config;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::state::{Slot, UpdateInput, UpdateStage};
use crate::placement::amounts;
use crate::reconcile::draft::Draft;

/// How a member gets to the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    Restart,
    /// A restart for which more resources have to be reserved first.
    Grow,
    /// A replacement, because the reservation cannot be changed to what the target needs.
    Move,
}

/// `None` if the member has nothing to change, or if the target has failed on it.
pub(crate) fn method(model: &Model, slot: &Slot) -> Option<Method> {
    let is_launched_voter = slot.votes() && slot.launch().is_some();
    if !is_launched_voter || launch_config::update_failure(model, slot).is_some() {
        return None;
    }
    if is_misplaced(model, slot) {
        return Some(Method::Move);
    }
    match slot.placement().zip(amounts::wanted(model, slot)) {
        Some((placement, needs)) if !amounts::lacking(placement, &needs).is_empty() => {
            Some(Method::Grow)
        }
        None if model.target.is_launch_config_of(slot) => None,
        Some(_) | None => Some(Method::Restart),
    }
}

/// Whether the member has to be updated.
pub(crate) fn differs(model: &Model, slot: &Slot) -> bool {
    method(model, slot).is_some()
}

/// Whether a voter's reservation cannot be changed to what the target needs.
fn is_misplaced(model: &Model, slot: &Slot) -> bool {
    // The IDs of initial members are computed from their addresses, so none moves before the cluster has formed.
    let may_move = model.state.cluster().is_formed() && slot.votes();
    may_move
        && slot
            .placement()
            .is_some_and(|placement| !model.suits_place(placement))
}

/// Whether a member needs no restart because it is healthy and is to leave the service.
pub(crate) fn is_spared(model: &Assessment<'_>, index: SlotName) -> bool {
    let leaves = index.is_leaving() || !model.target.wants(index);
    leaves && model.status(index).is_serving()
}

/// Advances the updates that have begun.
pub(crate) fn observe(draft: &mut Draft<'_>) {
    moving::cancel_unneeded(draft);
    for pod in draft.slot_names() {
        let slot = draft.slot(pod);
        let state = slot.update_stage(&draft.model.target_id);
        if !draft.state.cluster().is_formed() {
            // Initial members become healthy only together, so none is observed by itself.
            if !rolling::is_stopping(slot) {
                apply(draft, pod, UpdateInput::Finish);
            }
            continue;
        }
        match state {
            UpdateStage::Restarting => withdraw_cancelled_restart(draft, pod),
            UpdateStage::Moving => moving::observe(draft, pod),
            UpdateStage::Observing => observation::observe(draft, pod),
            UpdateStage::RolledBack | UpdateStage::Halted => {
                moving::resume_if_agent_fits(draft, pod)
            }
            UpdateStage::Idle => {}
        }
    }
}

/// A stop is taken back if the other members lose their quorum before it arrives. The member is then updated later.
fn withdraw_cancelled_restart(draft: &mut Draft<'_>, pod: SlotName) {
    let slot = draft.slot(pod);
    if slot.runs() && !slot.is_stop_requested() && slot.replacement().request().is_none()
    {
        amounts::set_resize(draft, pod, None);
        apply(draft, pod, UpdateInput::Withdraw);
    }
}

fn apply(draft: &mut Draft<'_>, pod: SlotName, input: UpdateInput<'_>) {
    let target = &draft.model.target_id;
    draft.slot_mut(pod).apply_update(target, input);
}
