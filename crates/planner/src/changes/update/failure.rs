//! How an update fails. A failure is persisted with its cause, and keeps every other member from being changed.

use etcd_launch::SlotName;

use super::{apply, changed_options, moving};
use crate::changes::upgrade;
use crate::members::launch_config;
use crate::model::state::{FailureCause, UpdateInput};
use crate::model::target::LaunchConfig;
use crate::turn::draft::Draft;

/// Ends the update of a member that does not work with its new configuration.
pub(super) fn fail(draft: &mut Draft<'_>, pod: SlotName, cause: &str) {
    let why = changed_options::append_to(cause, &draft.state, &draft.model.target, pod);
    let is_targets_fault = has_target_launch_config(draft, pod);
    // Keeping an old member that still serves undoes nothing, so `service.update_rollback` does not apply.
    let rolls_back =
        moving::keep_old_member(draft, pod.leaving()) || can_roll_back(draft, pod);
    let input = match (is_targets_fault, rolls_back) {
        (true, true) => UpdateInput::RollBack(why),
        (true, false) => UpdateInput::Halt(why),
        (false, true) => UpdateInput::RollBackEarlierTarget,
        (false, false) => UpdateInput::Finish,
    };
    apply(draft, pod, input);
}

/// Ends the update of a pod whose old member has left, and whose new one has found no agent.
pub(super) fn fail_placement(draft: &mut Draft<'_>, pod: SlotName, cause: &str) {
    let why = changed_options::append_to(cause, &draft.state, &draft.model.target, pod);
    let input = if can_roll_back(draft, pod) {
        UpdateInput::RollBack(why)
    } else {
        UpdateInput::Halt(why)
    };
    apply(draft, pod, input);
}

/// Stops the update at a member that has nothing to undo.
pub(super) fn reject(draft: &mut Draft<'_>, pod: SlotName, cause: &str) {
    let why = changed_options::append_to(cause, &draft.state, &draft.model.target, pod);
    apply(
        draft,
        pod,
        UpdateInput::Reject(FailureCause::Configuration, why),
    );
}

/// Stops the update at a member that would have to move, until an agent can hold its successor.
pub(super) fn reject_without_agent(draft: &mut Draft<'_>, pod: SlotName, details: &str) {
    let cause = format!("no agent can hold the new member: {details}");
    let why = changed_options::append_to(&cause, &draft.state, &draft.model.target, pod);
    apply(draft, pod, UpdateInput::Reject(FailureCause::NoAgent, why));
}

/// Another attempt would stop the member once more, with the same result.
pub(crate) fn reject_failed_resizes(draft: &mut Draft<'_>) {
    for (pod, cause) in std::mem::take(&mut draft.failed_resizes) {
        reject(draft, pod, &cause.to_string());
    }
}

/// Forgets a failed target once the member has the configuration of another one. An operator who corrects the cause,
/// and then sets the same options again, gets a new attempt.
pub(crate) fn clear_outdated(draft: &mut Draft<'_>) {
    for pod in draft.slot_names() {
        let (model, slot) = (draft.model, draft.slot(pod));
        let failure = slot.update_failure();
        let is_of_other_target =
            failure.is_some_and(|failure| failure.target != model.target_id);
        // Until the pod has a voter again, the update that follows is not complete.
        if is_of_other_target && slot.votes() && model.target.is_launch_config_of(slot) {
            apply(draft, pod, UpdateInput::ClearFailure);
        }
    }
}

fn can_roll_back(draft: &Draft<'_>, pod: SlotName) -> bool {
    let Some(previous) = launch_config::proven(draft.slot(pod)) else {
        return false;
    };
    draft.model.target.update_rollback
        && draft
            .model
            .observed
            .why_not_at_hand(&previous.program)
            .is_none()
        && upgrade::may_be_given_again(draft, pod, &previous.program)
}

/// Whether the member's configuration is that of the current target, and not left from an earlier one.
fn has_target_launch_config(draft: &Draft<'_>, pod: SlotName) -> bool {
    let slot = draft.slot(pod);
    let Some(current) = slot.launch_config() else {
        return false;
    };
    let wanted = draft.model.target.launch_config_for(slot);
    // A successor may have the other members' configuration. Its reservation is the target's in any case.
    let is_launched_for_target = slot
        .launch()
        .is_none_or(|launch| launch.target == draft.model.target_id);
    if *current == wanted || (!slot.votes() && is_launched_for_target) {
        return true;
    }
    // A member that is down gets the target's options before it may get the target's etcd.
    launch_config::proven(slot).is_some_and(|previous| {
        let program = previous.program.clone();
        *current == LaunchConfig { program, ..wanted }
    })
}
