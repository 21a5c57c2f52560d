//! The successor joins in a second slot, while the old member serves as `etcd-2-leaving`. Then one of them leaves.

use std::time::Duration;

use etcd_launch::PodIndex;

use super::state::{self, Input};
use super::{SEARCH_TIMEOUT, leave_first, repair};
use crate::floor::stopping;
use crate::health::{assess, member_list};
use crate::members::giving_up;
use crate::members::removal::DueRemovals;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::record::{
    AbandonedPlacement, Duty, Exchange, Fate, Membership, Record, RestoreSource,
    RestoreStage, Seat, StopCause,
};
use crate::places::giving_back;
use crate::places::release_guard;
use crate::turn::draft::Draft;
use crate::words::{Cause, WaitingReason};

/// Whichever of the two voters stays down for this long leaves.
const DOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// Adds or removes the second slot. This happens between passes, so that a name means one slot during a pass.
pub(crate) fn update_slots(model: &mut Model) {
    let seats = || model.record.seats.values();
    if let Some(old) = seats().find(|seat| may_add_slot(model, seat)) {
        add_slot(model, old.pod);
    } else if let Some(old) = seats().find(|seat| may_remove_slot(model, seat)) {
        remove_slot(model, old.pod);
    }
}

fn may_add_slot(model: &Model, old: &Seat) -> bool {
    let mut slots = model.record.seats.iter();
    matches!(old.duty, Duty::Leave(Exchange::JoinFirst, Some(_)))
        && slots.all(|(pod, seat)| pod == old.pod || !pod.is_leaving() && seat.votes())
        && !retains_volume(&model.record)
        && !has_effect_in_flight(model, old.pod)
        && old.runs()
        && !old.is_told_to_stop()
        && model.record.cluster.is_formed()
        && assess(model).status(old.pod).is_serving()
}

fn add_slot(model: &mut Model, pod: PodIndex) {
    if let Some(old) = model.record.seats.get_mut(pod) {
        state::apply(old, Input::SlotAdded(model.clock));
        let new = Seat {
            wish: old.wish.pass_on(),
            generation: old.generation.next(),
            // A pod that was deployed once belongs to the plan `recovery`.
            deployed: old.deployed,
            ..Seat::default()
        };
        model.record.seats.insert(pod, new);
    }
}

/// Whether the replacement was cancelled or has found no agent, and nothing is in progress for the successor.
fn may_remove_slot(model: &Model, old: &Seat) -> bool {
    let is_over = |new: &Seat| match old.duty {
        Duty::HandOver(_, since) => {
            new.placement.is_none()
                && new.wish.paused.is_none()
                && model.clock.since(since) >= SEARCH_TIMEOUT
        }
        _ => old.duty.stays(),
    };
    let new = model.record.seats.get(old.pod).filter(|new| is_over(new));
    new.is_some_and(|new| new.membership == Membership::Absent && !new.runs())
        && old.votes()
        && !has_effect_in_flight(model, old.pod)
        && !model.record.is_reseed_source(old.pod)
}

fn remove_slot(model: &mut Model, pod: PodIndex) {
    let seats = &mut model.record.seats;
    let Some((mut old, new)) = seats.remove(pod.leaving()).zip(seats.remove(pod)) else {
        return;
    };
    if let Some(placement) = new.placement {
        let fate = release_guard::fate_on_leaving(placement.notes.was_used);
        let why = Cause::OldMemberStays.to_string();
        model.record.abandoned.push(AbandonedPlacement {
            superseded: new.superseded.clone(),
            ..AbandonedPlacement::new(pod, placement, model.clock, &why, fate)
        });
    }
    state::apply(&mut old, Input::SlotRemoved);
    old.wish.take_back(new.wish, old.is_to_be_replaced());
    // The successor's member IDs must never be used again.
    old.superseded.extend(new.superseded);
    seats.insert(pod, old);
    if let Some(restore) = &mut model.record.restore
        && let RestoreStage::Restoring { from, .. } = &mut restore.stage
        && let RestoreSource::Member { pod: source, .. } = from
        && *source == pod.leaving()
    {
        *source = pod;
    }
}

/// Whether the last replacement's volume is still needed. Another replacement would make such volumes pile up.
pub(super) fn retains_volume(record: &Record) -> bool {
    record.abandoned.iter().any(|old| old.fate == Fate::Keep)
}

fn has_effect_in_flight(model: &Model, name: PodIndex) -> bool {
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

/// Of a pod's two members, the one that is removed while it runs.
pub(crate) fn due_removals(draft: &Draft<'_>) -> DueRemovals {
    let mut due = DueRemovals::new();
    for (old, seat) in draft.record.seats.iter() {
        if seat.duty.stays() && draft.status(seat.pod).is_serving() {
            due.insert(seat.pod, Cause::OldMemberStays.into());
        } else if matches!(seat.duty, Duty::HandOver(..))
            && draft.record.seats.get(seat.pod).is_some_and(Seat::votes)
            && giving_back::has_proved_itself(draft, seat.pod)
            && member_list::lagging(draft.model).is_none()
        {
            due.insert(old, "its successor has joined".to_owned());
        }
    }
    due
}

/// Ends the old member's slot after its removal. Until then, deals with a cancellation and with either's failure.
pub(super) fn advance(draft: &mut Draft<'_>, old: PodIndex) {
    let (seat, new, now) = (draft.seat(old), old.successor(), draft.now());
    if giving_up::has_left(draft, old) {
        giving_up::abandon_placement(draft, old, leave_first::reason(seat));
        draft.record.seats.remove(old);
        return;
    }
    if seat.membership.enrolled().is_none()
        || draft.record.is_reseed_source(old)
        || due_removals(draft).contains_key(&old)
    {
        return;
    }
    let model = draft.model;
    let has_failed = |seat: &Seat| {
        model.is_witnessed_down(seat.name())
            && seat.down_since.map(|since| now.since(since)) >= Some(DOWN_TIMEOUT)
    };
    let successor = draft.record.seats.get(new);
    // etcd refuses to add the successor while this voter is down.
    let is_in_the_way = has_failed(seat)
        && successor
            .is_some_and(|new| new.placement.is_some() && !new.membership.is_learner());
    let why = if seat.duty.stays() {
        Cause::Leaving(new)
    } else if successor.is_some_and(Seat::votes) {
        Cause::Unproved(new)
    } else {
        cause!("the old member runs until the new member of {new} votes")
    };
    if seat.duty.stays() {
        dismiss_successor(draft, new);
    } else if is_in_the_way || leave_first::has_begun(seat) {
        leave_first::retire(draft, old, Exchange::LeaveFirst);
    }
    if let Some(new) = draft.record.seats.get_mut(new)
        && new.votes()
        && has_failed(new)
        && new.duty.way().is_none()
    {
        repair(new, Exchange::LeaveFirst);
    }
    if draft.status(old).is_serving() {
        draft.wait(old, WaitingReason::MembershipUnsettled { why });
    }
}

/// After a cancellation. A successor that serves is among the [`due_removals`].
fn dismiss_successor(draft: &mut Draft<'_>, pod: PodIndex) {
    let Some(seat) = draft.record.seats.get(pod) else {
        return;
    };
    let is_learner =
        seat.membership.is_learner() && member_list::is_proven_learner(draft, pod);
    if seat.votes() && !draft.status(pod).is_serving()
        || is_learner && stopping::does_not_stop(draft, pod)
    {
        leave_first::retire(draft, pod, Exchange::LeaveFirst);
    } else if is_learner && draft.has_task_to_stop(pod) {
        stopping::stop_at_once(draft, pod, StopCause::Replace);
    } else if is_learner {
        giving_up::lose_member(draft, pod, &Cause::OldMemberStays.to_string());
    }
}
