//! Handles the failure of an update on a member. The failure is persisted with its cause, and
//! blocks the update of all other members.

use etcd_launch::SlotName;

use super::{apply, changed_options, moving};
use crate::changes::upgrade;
use crate::members::launch_config;
use crate::model::state::{FailureCause, UpdateInput};
use crate::model::target::LaunchConfig;
use crate::reconcile::draft::Draft;

/// Ends the update of a member that does not work with its new configuration.
pub(super) fn fail(draft: &mut Draft<'_>, pod: SlotName, cause: &str) {
    let why =
        changed_options::append_to_cause(cause, &draft.state, &draft.model.target, pod);
    let is_caused_by_target = has_target_launch_config(draft, pod);
    // If the old member still serves, cancelling its replacement reverts no configuration, so it is
    // done regardless of `service.update_rollback`.
    let rolls_back =
        moving::cancel_move(draft, pod.leaving()) || can_roll_back(draft, pod);
    let input = match (is_caused_by_target, rolls_back) {
        (true, true) => UpdateInput::RollBack(why),
        (true, false) => UpdateInput::Halt(why),
        (false, true) => UpdateInput::RollBackEarlierTarget,
        (false, false) => UpdateInput::Finish,
    };
    apply(draft, pod, input);
}

/// Fails the update of a pod whose old member has left, and whose new member has found no agent.
pub(super) fn fail_placement(draft: &mut Draft<'_>, pod: SlotName, cause: &str) {
    let why =
        changed_options::append_to_cause(cause, &draft.state, &draft.model.target, pod);
    let input = if can_roll_back(draft, pod) {
        UpdateInput::RollBack(why)
    } else {
        UpdateInput::Halt(why)
    };
    apply(draft, pod, input);
}

/// Fails the update at a member that has not been changed, so no rollback is needed.
pub(super) fn reject(draft: &mut Draft<'_>, pod: SlotName, cause: &str) {
    let why =
        changed_options::append_to_cause(cause, &draft.state, &draft.model.target, pod);
    apply(
        draft,
        pod,
        UpdateInput::Reject(FailureCause::Configuration, why),
    );
}

/// Fails the update at a member that has to move but for which no agent has capacity. The update
/// continues once an agent can hold the new member.
pub(super) fn reject_without_agent(draft: &mut Draft<'_>, pod: SlotName, details: &str) {
    let cause = format!("no agent can hold the new member: {details}");
    let why =
        changed_options::append_to_cause(&cause, &draft.state, &draft.model.target, pod);
    apply(draft, pod, UpdateInput::Reject(FailureCause::NoAgent, why));
}

/// Fails the update at each member whose reservation could not be resized. A retry would only stop
/// the member again, with the same result.
pub(crate) fn reject_failed_resizes(draft: &mut Draft<'_>) {
    for (pod, cause) in std::mem::take(&mut draft.failed_resizes) {
        reject(draft, pod, &cause.to_string());
    }
}

/// Clears the recorded failure of an earlier target once the member has the current target's
/// configuration. An operator who fixes the cause and then sets the failed options again thus gets
/// a new attempt.
pub(crate) fn clear_outdated(draft: &mut Draft<'_>) {
    for pod in draft.slot_names() {
        let (model, slot) = (draft.model, draft.slot(pod));
        let failure = slot.update_failure();
        let is_of_other_target =
            failure.is_some_and(|failure| failure.target != model.target_id);
        // Keep the failure until the pod has a voter again, because the update to the current
        // target is not complete before that.
        if is_of_other_target && slot.votes() && model.target.is_launch_config_of(slot) {
            apply(draft, pod, UpdateInput::ClearFailure);
        }
    }
}

fn can_roll_back(draft: &Draft<'_>, pod: SlotName) -> bool {
    let Some(previous) = launch_config::last_working_config(draft.slot(pod)) else {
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

/// Whether the member's launch configuration comes from the current target, as opposed to being
/// left over from an earlier target.
fn has_target_launch_config(draft: &Draft<'_>, pod: SlotName) -> bool {
    let slot = draft.slot(pod);
    let Some(current) = slot.launch_config() else {
        return false;
    };
    let target_config = draft.model.target.launch_config_for(slot);
    // A successor may be launched with the other members' configuration instead of the target's. It
    // still counts, because its reservation always follows the target.
    let is_launched_for_target = slot
        .launch()
        .is_none_or(|launch| launch.target == draft.model.target_id);
    if *current == target_config || (!slot.votes() && is_launched_for_target) {
        return true;
    }
    // A member that is down can get the target's options before it is allowed to get the target's
    // etcd binary, so also accept the target's options with the old binary.
    launch_config::last_working_config(slot).is_some_and(|previous| {
        let program = previous.program.clone();
        *current
            == LaunchConfig {
                program,
                ..target_config
            }
    })
}
