//! The `Moving` stage of an update, for changes that need a new reservation: `replacement/` gives
//! the pod a new member, and this module monitors the outcome.

use std::time::Duration;

use etcd_launch::SlotName;

use super::trial::{self, TrialPermit};
use super::{apply, failure, is_misplaced};
use crate::changes::replacement::{self, ReplaceRefusal, stuck_learner};
use crate::health::quorum;
use crate::members::launch_config;
use crate::model::state::{
    ReplaceCause, ReplaceLocation, ReplaceOptions, UpdateFailure, UpdateInput,
};
use crate::placement::placing;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;

/// How long a pod whose old member has left waits for an agent that fits the new options, before
/// the update fails.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(120);

/// Checks whether the update may replace this member now, and returns where the new member may be
/// placed.
pub(super) fn validate(
    draft: &Draft<'_>,
    pod: SlotName,
) -> Result<ReplaceLocation, ReplaceRefusal> {
    let options = ReplaceOptions::default();
    replacement::validate(draft.model, pod, options, ReplaceCause::Update)
}

pub(super) fn begin(draft: &mut Draft<'_>, pod: SlotName, permit: TrialPermit) {
    apply(draft, pod, UpdateInput::Move(&permit, draft.now()));
    replacement::request_during_pass(
        draft,
        pod,
        ReplaceOptions::default(),
        ReplaceCause::Update,
    );
}

/// Cancels a replacement that an update has begun, if the target accepts the old member's reservation again.
pub(super) fn cancel_unneeded(draft: &mut Draft<'_>) {
    for pod in draft.slot_names() {
        let slot = draft.slot(pod);
        let needs = slot.placement().map(|placement| placement.needs);
        let has_right_size = needs.is_none_or(|needs| needs == draft.model.target.needs);
        if has_right_size && !is_misplaced(draft.model, slot) {
            cancel_move(draft, pod);
        }
    }
}

/// Cancels the replacement that an update has requested for the member in slot `old`. Returns false
/// if there is no such replacement, or if it is too late to cancel.
pub(super) fn cancel_move(draft: &mut Draft<'_>, old: SlotName) -> bool {
    let Some(slot) = draft.state.slots().get(old) else {
        return false;
    };
    // `validate_cancel` reads the model, which does not yet show a member that has left the cluster
    // in this pass.
    let has_left = old.is_leaving() && !slot.votes();
    let can_cancel = slot.replacement().cause() == Some(ReplaceCause::Update)
        && !has_left
        && replacement::validate_cancel(draft.model, old.current()).is_ok();
    if can_cancel {
        replacement::cancel(&mut draft.state, old.current());
    }
    can_cancel
}

pub(super) fn observe(draft: &mut Draft<'_>, pod: SlotName) {
    if draft.slot(pod).votes() {
        observe_old_member(draft, pod);
    } else {
        observe_successor(draft, pod);
    }
}

fn observe_old_member(draft: &mut Draft<'_>, pod: SlotName) {
    let slot = draft.slot(pod);
    if let Some(why) = slot.replacement().given_up_reason().cloned() {
        replacement::cancel(&mut draft.state, pod);
        apply(draft, pod, UpdateInput::Withdraw);
        // If the member was only moving to get more resources, the update does not fail. The member
        // goes back to waiting for capacity, as before the move.
        if is_misplaced(draft.model, draft.slot(pod)) {
            failure::reject_without_agent(draft, pod, &why);
        }
        return;
    }
    let is_cancelled = slot.replacement().request().is_none();
    // Start the move over if the new configuration has not passed its trial run, or if only the
    // scheduler misses the member. The earlier trial may have been for another target or by another
    // scheduler, or the member may have been down at the time.
    let must_start_over = !replacement::has_begun(slot)
        && (trial::is_outstanding(draft, pod)
            || is_unreachable_only_for_scheduler(draft, pod));
    if is_cancelled || (must_start_over && cancel_move(draft, pod)) {
        apply(draft, pod, UpdateInput::Withdraw);
    } else {
        reset_timeout(draft, pod);
    }
}

/// Fails the update if the new member cannot be placed or does not work. The new member is the
/// first real test of options that an executor cannot try in advance, such as a network or a disk
/// type.
fn observe_successor(draft: &mut Draft<'_>, pod: SlotName) {
    let slot = draft.slot(pod);
    // Without a quorum, no learner receives data regardless of its options, so this time does not
    // count against the update.
    if !draft.model.has_quorum() {
        return reset_timeout(draft, pod);
    }
    if let Some(cause) = successor_failure(draft, pod) {
        return failure::fail(draft, pod, &cause.to_string());
    }
    // While the old member is still there, `replacement/` applies its own timeout to the search for
    // an agent.
    let is_searching =
        placing::wants_place(draft, pod) && !draft.state.slots().has(pod.leaving());
    let updating = match slot.update_attempt() {
        Some(updating) if slot.is_moved_by_update() && is_searching => updating,
        _ => return reset_timeout(draft, pod),
    };
    if draft
        .now()
        .since(draft.model.measured_since(updating.since))
        >= PLACEMENT_TIMEOUT
    {
        let (why, _) = placing::why_no_place(draft, pod).cause_and_remedies();
        // This failure is not retried automatically. An agent already seemed to fit before the old
        // member left, so each retry could cost another voter.
        failure::fail_placement(
            draft,
            pod,
            &format!("the new member could not be placed: {why}"),
        );
    }
}

fn successor_failure(draft: &Draft<'_>, pod: SlotName) -> Option<Cause> {
    let slot = draft.slot(pod);
    let is_of_earlier_target = slot
        .placement()
        .is_some_and(|placement| !draft.model.suits_place(placement));
    if is_of_earlier_target || !slot.is_moved_by_update() {
        return None;
    }
    // If an executor refuses its ports or its volume, the slot keeps no launch and the pod tries
    // another agent. Such failures are therefore counted here.
    if slot.launch().is_none()
        && slot.failures().in_a_row >= launch_config::MAX_FAILED_STARTS
    {
        let (count, last) = (slot.failures().in_a_row, slot.failures().last.as_ref()?);
        return Some(Cause::SuccessorRefused {
            count,
            last: last.clone(),
        });
    }
    if stuck_learner::is_stuck(draft, pod) {
        return Some(Cause::SuccessorGetsNoData);
    }
    launch_config::repeated_start_failure(draft, pod)
}

/// Resumes an update that failed for lack of an agent, once an agent offers what the target needs.
pub(super) fn resume_if_agent_fits(draft: &mut Draft<'_>, pod: SlotName) {
    let slot = draft.slot(pod);
    if !slot
        .update_failure()
        .is_some_and(UpdateFailure::lacks_agent)
        || !slot.votes()
    {
        return;
    }
    let Ok(destination) = validate(draft, pod) else {
        return;
    };
    let target = &draft.model.target;
    let fits_elsewhere = destination == ReplaceLocation::Elsewhere
        && placing::could_move_with(draft, target, pod, false).is_ok();
    let fits_own_agent = quorum::voters(&draft.state).len() > 1
        && placing::could_stay_with(draft, target, pod).is_ok();
    if fits_elsewhere || fits_own_agent || !is_misplaced(draft.model, slot) {
        apply(draft, pod, UpdateInput::ClearFailure);
    }
}

/// Whether the scheduler cannot reach a member, but no other source confirms that it is down. Such
/// a member must not be moved, because its move would begin with removing it from the cluster.
pub(super) fn is_unreachable_only_for_scheduler(
    draft: &Draft<'_>,
    pod: SlotName,
) -> bool {
    let is_unseen = draft
        .status(pod)
        .gap()
        .is_some_and(|gap| !gap.is_transient());
    is_unseen && !draft.model.is_confirmed_down(pod)
}

/// Restarts the timer for `service.update_timeout`, so that finding an agent and copying the
/// database do not count towards it.
fn reset_timeout(draft: &mut Draft<'_>, pod: SlotName) {
    // Reset the timer only at coarse intervals, to limit writes to the state store.
    let reset_interval = Duration::from_millis(draft.model.target.update_timeout_ms) / 10;
    let reset_interval = reset_interval.min(PLACEMENT_TIMEOUT / 4);
    let updating = draft.slot(pod).update_attempt();
    if updating.is_some_and(|updating| draft.now().since(updating.since) > reset_interval)
    {
        apply(draft, pod, UpdateInput::ResetTimeout(draft.now()));
    }
}
