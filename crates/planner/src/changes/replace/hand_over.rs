//! Gives a pod a second seat for its new member, and takes it away if the old member stays.

use etcd_launch::PodIndex;

use super::LOOKS_ELSEWHERE_FOR;
use crate::health::member_status;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::record::{
    AbandonedPlacement, Duty, Exchange, Fate, Membership, Record, Replace, RestoreSource,
    RestoreStage, Seat,
};
use crate::words::Cause;

/// This happens when events are applied, so that a name means the same seat during a whole turn.
pub(crate) fn hand_over(model: &mut Model) {
    for seat in model.record.seats.values() {
        match seat.duty {
            Duty::Leave(Exchange::JoinFirst, Some(asked))
                if may_begin(model, seat.pod) =>
            {
                return begin(model, seat.pod, asked);
            }
            Duty::HandOver(..) | Duty::Stay(_) if goes_back(model, seat) => {
                return go_back(model, seat.pod);
            }
            _ => {}
        }
    }
}

fn begin(model: &mut Model, pod: PodIndex, asked: Replace) {
    let Some(old) = model.record.seats.get_mut(pod) else {
        return;
    };
    old.duty = Duty::HandOver(asked, model.clock);
    let new = Seat {
        wish: old.wish.pass_on(),
        generation: old.generation.next(),
        // A pod that was deployed once belongs to the plan `recovery`, not to `deploy`.
        deployed: old.deployed,
        ..Seat::default()
    };
    model.record.seats.insert(pod, new);
}

/// Whether a leaving member gets its pod back: the replacement was cancelled, or no place
/// was found for the successor. Nothing may be under way for the successor.
fn goes_back(model: &Model, old: &Seat) -> bool {
    let Some(new) = model.record.seats.get(old.pod) else {
        return false;
    };
    let has_nothing =
        new.membership == Membership::Absent && !new.runs() && !is_busy(model, old.pod);
    let is_over = match old.duty {
        Duty::HandOver(_, since) => {
            new.placement.is_none()
                && model.clock.since(since) >= LOOKS_ELSEWHERE_FOR
                && new.wish.paused.is_none()
        }
        _ => true,
    };
    old.votes() && has_nothing && is_over && !model.record.is_reseed_source(old.pod)
}

fn go_back(model: &mut Model, pod: PodIndex) {
    let seats = &mut model.record.seats;
    let (Some(mut old), Some(new)) = (seats.remove(pod.leaving()), seats.remove(pod))
    else {
        return;
    };
    if let Some(placement) = new.placement {
        let fate = match placement.notes.was_used {
            true => Fate::Keep,
            false => Fate::GiveBack,
        };
        let why = Cause::OldMemberStays.to_string();
        model.record.abandoned.push(AbandonedPlacement {
            superseded: new.superseded.clone(),
            ..AbandonedPlacement::new(pod, placement, model.clock, &why, fate)
        });
    }
    if let Duty::HandOver(asked, _) = std::mem::take(&mut old.duty) {
        old.duty = Duty::Replace(asked);
    }
    old.wish.take_back(new.wish, old.is_to_be_replaced());
    // etcd must never reuse the member ids of the successor.
    old.superseded.extend(new.superseded);
    seats.insert(pod, old);
    if let Some(restore) = &mut model.record.restore
        && let RestoreStage::Restoring {
            from: RestoreSource::Member { pod: source, .. },
            ..
        } = &mut restore.stage
        && *source == pod.leaving()
    {
        *source = pod;
    }
}

fn may_begin(model: &Model, index: PodIndex) -> bool {
    let others_at_work = model.record.seats.iter().any(|(other, seat)| {
        let joins_or_goes = !seat.votes();
        other != index && (other.is_leaving() || joins_or_goes)
    });
    let seat = model.record.seats.get(index);
    let runs = seat.is_some_and(|seat| seat.runs() && !seat.is_told_to_stop());
    !others_at_work
        && last_replacement_is_finished(&model.record)
        && !is_busy(model, index)
        && runs
        && model.record.cluster.is_formed()
        && member_status::of(model, index).is_serving()
}

/// Whether the last replacement is finished. Otherwise old places would pile up.
pub(super) fn last_replacement_is_finished(record: &Record) -> bool {
    let mut old_places = record.abandoned.iter();
    old_places.all(|place| place.fate != Fate::Keep)
}

/// Whether a call for this pod is in flight.
fn is_busy(model: &Model, index: PodIndex) -> bool {
    model.is_in_flight(|effect| match effect {
        Effect::Accept { pod, .. }
        | Effect::AddLearner { pod, .. }
        | Effect::Promote { pod, .. }
        | Effect::RemoveMember { pod, .. }
        | Effect::Defragment { pod, .. }
        | Effect::MoveLeader { from: pod, .. } => *pod == index,
        Effect::Kill { pod, .. } => *pod == Some(index),
        _ => false,
    })
}
