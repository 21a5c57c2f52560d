//! `pod replace`: gives a pod a new member. The states of a replacement and their transitions are
//! in `model/state/replacement.rs`.
//!
//! # Guarantees
//!
//! * One member is replaced at a time. Members that are down come first, then a replacement that
//!   has begun.
//! * A serving member leaves after its successor has served for 10 s, unless the successor needs
//!   its volume or agent, or the operator uses `--force`. A member that is down leaves first, since
//!   etcd adds no member while a voter is down.
//! * If a member does not answer the scheduler and no other source confirms that it is down, only
//!   an operator's request removes it.
//! * A request can be cancelled until the old member's removal is decided.
//! * Nothing here kills a task, removes a member or destroys a volume directly: each of these needs
//!   a permit from the quorum guard or the release guard.
//!
//! # Assumptions
//!
//! A transition is persisted before its effects are issued, and any step may be repeated. A member
//! may wrongly be considered down. That is safe, because "down" only decides which member goes
//! first, and the quorum guard counts only the other members.

pub(crate) mod destination;
mod facts;
mod join_first;
mod leave_first;
pub(crate) mod policy;
pub(crate) mod preemption;
mod preview;
mod search;
mod strategy;
pub(crate) mod stuck_learner;
mod validation;

use std::time::Duration;

use etcd_launch::SlotName;

pub(crate) use self::join_first::{due_removals, update_slots};
pub(crate) use self::leave_first::{has_begun, roll_back_without_quorum};
pub use self::policy::due_at;
pub(crate) use self::preview::preview;
pub(crate) use self::validation::can_move_only_by_force;
pub use self::validation::{CancelRefusal, ReplaceRefusal, validate, validate_cancel};
use crate::changes::pause;
use crate::health::planned;
use crate::model::assessment::Assessment;
use crate::model::state::{
    Initiator, Membership, PersistedState, ReplaceCause, ReplaceInput, ReplaceMethod,
    ReplaceOptions, ReplaceRequest, Replacement, Slot,
};
use crate::model::time::Timestamp;
use crate::quorum_guard::priority::Priority;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;
use crate::waiting::WaitingReason;

/// How long a replacement waits for a suitable offer from another agent.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Records a replacement request that [`validate`] has accepted.
pub(crate) fn request(
    slot: &mut Slot,
    how: ReplaceOptions,
    cause: ReplaceCause,
    since: Timestamp,
) {
    slot.apply_replacement(ReplaceInput::Request(ReplaceRequest { since, how, cause }));
}

/// Records a replacement request during a planner pass. The offers of this pass are not declined,
/// because the new member is placed in the next pass.
pub(crate) fn request_during_pass(
    draft: &mut Draft<'_>,
    pod: SlotName,
    options: ReplaceOptions,
    cause: ReplaceCause,
) {
    let now = draft.now();
    request(draft.slot_mut(pod), options, cause, now);
    draft.keeps_offers = true;
    draft.wake_in(Duration::from_secs(1));
}

/// Starts to replace an unusable member, such as a corrupt member or a stuck learner, with the
/// given strategy and without a request.
pub(crate) fn start_repair(slot: &mut Slot, strategy: ReplaceMethod) {
    slot.apply_replacement(ReplaceInput::Choose(strategy));
}

/// Cancels the pod's replacement and keeps the old member. If that member has already stopped, it
/// is launched again.
pub(crate) fn cancel(state: &mut PersistedState, pod: SlotName) {
    for slot in state
        .slots_mut()
        .values_mut()
        .filter(|slot| slot.pod().slot() == pod)
    {
        slot.apply_replacement(ReplaceInput::Cancel);
    }
}

/// Pauses a member that has to leave its agent but cannot move, and drops its replacement.
pub(crate) fn pause_instead(slot: &mut Slot, by: Initiator, now: Timestamp) {
    slot.apply_replacement(ReplaceInput::PauseInstead);
    slot.pause(by, now);
}

fn give_up(draft: &mut Draft<'_>, pod: SlotName, why: &str) {
    let (model, now) = (draft.model, draft.now());
    let slot = draft.slot_mut(pod);
    if slot.replacement().cause() == Some(ReplaceCause::Drain)
        && pause::judge(model, pod).is_ok()
    {
        pause_instead(slot, Initiator::Drain, now);
    } else {
        let why = format!("{why}. Add an agent, and try again");
        slot.apply_replacement(ReplaceInput::GiveUp(why));
    }
}

/// Ends the replacements that etcd's latest member list has made unnecessary, because the member is
/// already gone or a stuck learner has been promoted.
pub(crate) fn observe_membership(draft: &mut Draft<'_>) {
    let is_formed = draft.state.cluster().is_formed();
    for slot in draft.state.slots_mut().values_mut() {
        let before = draft.model.state.slots().get(slot.name());
        let before = before.map_or(&Membership::Absent, |slot| slot.membership());
        let was_removed = is_formed
            && before.enrolled().is_some()
            && before.member_id() != slot.membership().member_id();
        if was_removed
            || slot.placement().is_none() && *slot.membership() == Membership::Absent
        {
            slot.apply_replacement(ReplaceInput::MemberLeft);
        } else if before.is_learner() && slot.votes() && !slot.is_stop_requested() {
            slot.apply_replacement(ReplaceInput::Promoted);
        }
    }
}

/// Takes the next step of the replacement with the highest priority. All other replacements wait.
pub(crate) fn advance(draft: &mut Draft<'_>) {
    for old in draft
        .slot_names()
        .into_iter()
        .filter(|pod| pod.is_leaving())
    {
        join_first::advance(draft, old);
    }
    let mut queue = draft.slot_names();
    queue.retain(|pod| !pod.is_leaving() && draft.slot(*pod).is_to_be_replaced());
    queue.sort_by_key(|pod| {
        let replacement = draft.slot(*pod).replacement();
        let since = replacement.request().map(|request| request.since);
        (
            Priority::for_pod(draft, *pod),
            replacement.method().is_none(),
            is_up(draft, *pod),
            since,
            *pod,
        )
    });
    let Some((&active_pod, others)) = queue.split_first() else {
        return;
    };
    if let Replacement::Requested(request) = *draft.slot(active_pod).replacement() {
        search::advance(draft, active_pod, request);
    }
    if let Replacement::MethodChosen(strategy, _) = *draft.slot(active_pod).replacement()
    {
        leave_first::advance(draft, active_pod, strategy);
    }
    for pod in others {
        draft.wait(*pod, WaitingReason::OneAtATime { busy: active_pod });
    }
}

/// Whether the pod's member is in a planned restart, which has to finish before a replacement
/// begins.
pub(crate) fn is_restarting(model: &Assessment<'_>, pod: SlotName) -> bool {
    let slot = model.state.slots().get(pod);
    slot.is_some_and(|slot| planned::is_restarting(slot, model.status(pod)))
}

fn is_up(draft: &Draft<'_>, pod: SlotName) -> bool {
    draft.status(pod).is_serving() && !draft.model.health(pod).is_down
}

/// Returns why this member's replacement has to wait, or `None` if it may proceed. A member that is
/// down does not wait for a joining member, because that member cannot join until the down member
/// is removed.
fn obstacle(draft: &Draft<'_>, pod: SlotName) -> Option<WaitingReason> {
    let (status, is_down) = (draft.status(pod), draft.model.health(pod).is_down);
    if !is_down && is_restarting(draft.model, pod) {
        let why = Cause::RestartEndsFirst(pod);
        return Some(WaitingReason::MembershipUnsettled { why });
    }
    if !is_down && !status.is_serving() {
        if draft.model.task(pod).is_none() {
            return Some(WaitingReason::Reconciling);
        }
        let why = Cause::OldMemberMayReturn { status };
        return Some(WaitingReason::MembershipUnsettled { why });
    }
    let is_automatic = matches!(
        draft.slot(pod).replacement().cause(),
        Some(ReplaceCause::Policy | ReplaceCause::Update | ReplaceCause::Maintenance)
    );
    if is_automatic && status.gap().is_some() && !draft.model.is_confirmed_down(pod) {
        let why = Cause::OldMemberMayServe { status };
        return Some(WaitingReason::MembershipUnsettled { why });
    }
    let (busy, _) = draft.state.slots().iter().find(|(other, slot)| {
        let joins = other.is_leaving() || slot.membership().is_joining();
        *other != pod && (slot.membership().is_lost() || joins && !is_down)
    })?;
    Some(WaitingReason::OneAtATime { busy })
}
