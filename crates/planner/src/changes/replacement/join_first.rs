//! Replacement in which the new member joins before the old one leaves.
//!
//! The successor joins in a second slot, while the old member keeps serving under a name like
//! `etcd-2-leaving`. Then the old member is removed, or the successor if the replacement is
//! cancelled.

use std::time::Duration;

use etcd_launch::{DRAIN_TIME, SlotName};

use super::{SEARCH_TIMEOUT, leave_first, start_repair};
use crate::health::{assess, member_list};
use crate::members::giving_up;
use crate::members::removal::DueRemovals;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::state::{
    Departure, Membership, PersistedState, ReplaceMethod, Replacement, Slot, StopCause,
};
use crate::placement::giving_back;
use crate::quorum_guard::{draining, stopping};
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

/// While a pod has both an old and a new voter, either one is removed after it has been down for
/// this long.
const FAILED_VOTER_TIMEOUT: Duration = Duration::from_secs(60);

/// Adds or removes the second slot, which holds a pod's successor. This happens between planner
/// passes, so that a slot name refers to the same slot throughout a pass.
pub(crate) fn update_slots(model: &mut Model) {
    let find = |is_due: fn(&Model, &Slot) -> bool| {
        let mut slots = model.state.slots().values();
        slots.find(|slot| is_due(model, slot)).map(Slot::pod)
    };
    if let Some(pod) = find(may_add_successor_slot) {
        model.state.slots_mut().add_successor(pod, model.clock);
    } else if let Some(pod) = find(may_remove_successor_slot) {
        remove_successor_slot(model, pod.slot());
    }
}

fn may_add_successor_slot(model: &Model, old: &Slot) -> bool {
    let mut slots = model.state.slots().iter();
    matches!(
        old.replacement(),
        Replacement::MethodChosen(ReplaceMethod::JoinFirst, Some(_))
    ) && slots
        .all(|(pod, slot)| pod == old.pod().slot() || !pod.is_leaving() && slot.votes())
        && !has_retained_old_volume(&model.state)
        && !has_effect_in_flight(model, old.pod().slot())
        && old.runs()
        && !old.is_stop_requested()
        && model.state.cluster().is_formed()
        && assess(model).status(old.pod().slot()).is_serving()
}

/// Whether the successor's slot can be dropped: the replacement was cancelled or has found no
/// agent, and the successor has no member, task or effect in flight.
fn may_remove_successor_slot(model: &Model, old: &Slot) -> bool {
    let is_abandoned = |new: &Slot| match *old.replacement() {
        Replacement::HandingOver(_, since) => {
            new.placement().is_none()
                && new.paused().is_none()
                && model.clock.since(since) >= SEARCH_TIMEOUT
        }
        _ => old.replacement().is_cancelled(),
    };
    let Some(new) = model.state.slots().get(old.pod().slot()) else {
        return false;
    };
    is_abandoned(new)
        && *new.membership() == Membership::Absent
        && !new.runs()
        && old.votes()
        && !has_effect_in_flight(model, old.pod().slot())
        && !model.state.is_reseed_source(old.pod().slot())
}

fn remove_successor_slot(model: &mut Model, pod: SlotName) {
    let Some(mut new) = model.state.slots_mut().remove_successor(pod.pod()) else {
        return;
    };
    let had_voter = new.reservation_flags().was_used;
    if let Some(volume) = new.take_volume() {
        let why = Cause::OldMemberStays.to_string();
        model.state.leave_volume(
            volume,
            Departure::new(model.clock, &why, new.superseded().clone(), had_voter),
        );
    }
}

/// Whether the old volume of the previous replacement is still retained. Starting another
/// replacement meanwhile would let retained volumes pile up.
pub(super) fn has_retained_old_volume(state: &PersistedState) -> bool {
    state
        .left_volumes()
        .iter()
        .any(|old| old.awaits_replacement())
}

fn has_effect_in_flight(model: &Model, name: SlotName) -> bool {
    model.is_in_flight(|effect| match effect {
        Effect::Accept { pod, .. }
        | Effect::AddLearner { pod, .. }
        | Effect::Promote { pod, .. }
        | Effect::RemoveMember { pod, .. }
        | Effect::Defragment { pod, .. }
        | Effect::MoveLeader { from: pod, .. }
        | Effect::Kill { pod: Some(pod), .. } => *pod == name,
        _ => false,
    })
}

/// Returns the running members that are due for removal from pods with two members: the old member
/// once its successor has proved healthy, or the successor if the replacement was cancelled.
pub(crate) fn due_removals(draft: &Draft<'_>) -> DueRemovals {
    let mut due = DueRemovals::new();
    for (old, slot) in draft.state.slots().iter() {
        if slot.replacement().is_cancelled()
            && draft.status(slot.pod().slot()).is_serving()
        {
            due.insert(slot.pod().slot(), Cause::OldMemberStays.into());
        } else if matches!(slot.replacement(), Replacement::HandingOver(..))
            && draft
                .state
                .slots()
                .get(slot.pod().slot())
                .is_some_and(Slot::votes)
            && giving_back::has_proved_itself(draft, slot.pod().slot())
            && member_list::lagging(draft.model).is_none()
        {
            due.insert(old, "its successor has joined".to_owned());
        }
    }
    due
}

/// Deletes the old member's slot once that member has left the cluster. Until then, handles a
/// cancelled replacement and the failure of either the old or the new member.
pub(super) fn advance(draft: &mut Draft<'_>, old: SlotName) {
    let (slot, new, now) = (draft.slot(old), old.current(), draft.now());
    if giving_up::has_left(draft, old) {
        giving_up::abandon_placement(draft, old, &leave_first::reason(slot).to_string());
        draft.state.slots_mut().remove(old);
        return;
    }
    if slot.membership().enrolled().is_none()
        || draft.state.is_reseed_source(old)
        || due_removals(draft).contains_key(&old)
    {
        return;
    }
    let model = draft.model;
    let has_failed = |slot: &Slot| {
        model.is_confirmed_down(slot.name())
            && slot.down_since().map(|since| now.since(since))
                >= Some(FAILED_VOTER_TIMEOUT)
    };
    let successor = draft.state.slots().get(new);
    // etcd refuses to add the successor while the old voter is down.
    let blocks_successor = has_failed(slot)
        && successor.is_some_and(|new| {
            new.placement().is_some() && !new.membership().is_learner()
        });
    let why = if slot.replacement().is_cancelled() {
        Cause::Leaving(new)
    } else if successor.is_some_and(Slot::votes) {
        Cause::NotHealthyLongEnough(new)
    } else {
        Cause::SuccessorNotVoter { successor: new }
    };
    if slot.replacement().is_cancelled() {
        draining::end(draft, old);
        dismiss_successor(draft, new);
    } else if blocks_successor || leave_first::has_begun(slot) {
        leave_first::retire(draft, old, ReplaceMethod::LeaveFirst);
    } else if successor.is_some_and(Slot::votes) {
        drain_while_successor_proves_itself(draft, old);
    }
    if let Some(new) = draft.state.slots_mut().get_mut(new)
        && new.votes()
        && has_failed(new)
        && new.replacement().method().is_none()
    {
        start_repair(new, ReplaceMethod::LeaveFirst);
    }
    if draft.status(old).is_serving() {
        draft.wait(old, WaitingReason::MembershipUnsettled { why });
    }
}

/// Drains the old member during the last seconds in which its successor has to stay healthy, so that
/// its removal need not wait for the load balancers afterwards. If the successor fails after all,
/// the drain ends again.
fn drain_while_successor_proves_itself(draft: &mut Draft<'_>, old: SlotName) {
    let Some(healthy_since) = draft.model.seen(old.current()).healthy_since() else {
        return draining::end(draft, old);
    };
    let proved_at = healthy_since.plus(giving_back::PROVED_AFTER);
    let begins_at = proved_at.minus(DRAIN_TIME);
    if draft.now() < begins_at {
        draft.wake_at(begins_at);
    } else if draft.now() < proved_at {
        draining::begin_early(draft, old);
        draft.wake_at(proved_at);
    }
}

/// Gets rid of the successor of a cancelled replacement if it is a learner or does not serve. A
/// successor that serves is removed through [`due_removals`] instead.
fn dismiss_successor(draft: &mut Draft<'_>, pod: SlotName) {
    let Some(slot) = draft.state.slots().get(pod) else {
        return;
    };
    let is_learner =
        slot.membership().is_learner() && member_list::is_proven_learner(draft, pod);
    if slot.votes() && !draft.status(pod).is_serving()
        || is_learner && stopping::does_not_stop(draft, pod)
    {
        leave_first::retire(draft, pod, ReplaceMethod::LeaveFirst);
    } else if is_learner && draft.has_task_to_stop(pod) {
        stopping::stop_at_once(draft, pod, StopCause::Replace);
    } else if is_learner {
        giving_up::lose_member(draft, pod, Cause::OldMemberStays.to_string());
    }
}
