//! The amounts that are reserved for places: reserving more, and giving back a surplus.

use std::time::Duration;

use etcd_launch::PodIndex;

use crate::model::Model;
use crate::model::effect::Operation;
use crate::model::observed::{RoomSeen, TaskState};
use crate::model::offer::{Bundle, Megabytes, Offer, OfferId};
use crate::model::record::{Placement, Resize, ResizeStage, Seat};
use crate::model::target::Needs;
use crate::model::time::Timestamp;
use crate::turn::draft::{Draft, DraftAccept};
use crate::words::{Cause, WaitingReason};

/// If offers lack a requested reservation for this long, it was not made.
const NOT_RESERVED_AFTER: Duration = Duration::from_secs(10);

/// The same for an agent that makes no offers at all.
const SILENT_AFTER: Duration = Duration::from_secs(60);

/// Delay before the next attempt.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// How long to look for a surplus in offers before giving up.
const LOOK_FOR_SURPLUS: Duration = Duration::from_secs(300);

/// The amounts that a member should have in its place, if they differ from what it has or
/// gets at its next launch. The volume's kind of disk and the peer port stay as they are.
pub(crate) fn wanted(model: &Model, seat: &Seat) -> Option<Needs> {
    let is_leaving = seat.duty.has_successor();
    let is_formed = model.record.cluster.is_formed();
    if !is_formed || is_leaving || !seat.votes() {
        return None;
    }
    let placement = seat.placement.as_ref()?;
    let wants = model.target.needs.volume;
    let volume = match model.resizes_volume(placement) {
        true => wants,
        false => placement.needs.volume,
    };
    let needs = Needs {
        volume,
        peer_port: placement.needs.peer_port,
        ..model.target.needs
    };
    (needs != placement.needs_of_next_launch()).then_some(needs)
}

/// What has to be reserved in addition.
pub(crate) fn lacking(placement: &Placement, to: &Needs) -> Bundle {
    let amounts = to.beside_volume(placement.takes_ports());
    let growth = to.volume.0.saturating_sub(placement.needs.volume.0);
    let growth = placement.of_volumes_disk(Megabytes(growth));
    amounts.without(&placement.amounts()).with(&growth)
}

/// Resizes the volume to the size for the next launch. Mesos resizes a volume only while
/// no task uses it, and in a separate ACCEPT. Returns false if nothing has to be resized.
pub(crate) fn resize_volume(
    draft: &mut Draft<'_>,
    index: PodIndex,
    offer_id: &OfferId,
) -> bool {
    let offer = draft.model.observed.offers.get(offer_id);
    let placement = draft.seat(index).placement.clone();
    let (Some(offer), Some(placement)) = (offer, placement) else {
        return false;
    };
    let reserved = offer.reserved.get(&placement.reservation_id);
    let size = reserved.and_then(|it| it.volumes.get(&placement.volume_id).copied());
    let (Some(reserved), Some(size)) = (reserved, size) else {
        return false;
    };
    let to = placement.needs_of_next_launch();
    if !draft.model.resizes_volume(&placement) || size == to.volume {
        return false;
    }
    let (now, by) = (draft.now(), Megabytes(size.0.abs_diff(to.volume.0)));
    let addition = placement.of_volumes_disk(by);
    let is_there = reserved.resources.covers(&Bundle {
        disk: Megabytes(to.executor_disk.0 + addition.disk.0),
        ..addition
    });
    let was_tried = placement.resize.as_ref().and_then(|it| it.missing_since);
    if !placement.next_launch_resizes() {
        // An earlier attempt was given up, but succeeded later.
        if let Some(placement) = &mut draft.seat_mut(index).placement {
            placement.needs.volume = size;
        }
        return false;
    }
    let is_late =
        was_tried.is_some_and(|since| offer.received.since(since) >= NOT_RESERVED_AFTER);
    let hostname = placement.hostname.clone();
    let reason = WaitingReason::ResizingVolume {
        hostname,
        to: to.volume,
    };
    draft.wait(index, reason);
    if is_late || to.volume > size && !is_there {
        note_missing(draft, index, offer.received);
        if is_late {
            // Another attempt would also stop the member without success.
            let (target, why) = (&draft.model.target_id, Cause::NotResized(to.volume));
            draft.seat_mut(index).keep_back(target, why.into(), true);
        }
        return true;
    }
    let place = draft.seat_mut(index).placement.as_mut();
    if let Some(resize) = place.and_then(|place| place.resize.as_mut()) {
        resize.missing_since.get_or_insert(offer.received);
    }
    let operation = Operation::ResizeVolume {
        id: placement.resize_operation(now),
        placement: Box::new(Placement {
            needs: Needs {
                volume: size,
                ..placement.needs
            },
            ..placement.clone()
        }),
        to: to.volume,
    };
    let accept = DraftAccept {
        offer_id: offer.id.clone(),
        agent_id: offer.agent_id.clone(),
        operations: vec![operation],
    };
    draft.accepts.insert(index, accept);
    true
}

/// What an offer shows of a place beyond the resources for its next launch. While the
/// task runs, that is everything in the offer. After the task has ended, it is unknown
/// until the executor has released the volume.
pub(crate) fn extra(seat: &Seat, reserved: &Bundle, has_volume: bool) -> Bundle {
    match &seat.placement {
        Some(placement) if has_volume => reserved.without(&placement.amounts()),
        Some(placement) if seat.runs() && !has_ended(placement, reserved) => {
            reserved.clone()
        }
        _ => Bundle::default(),
    }
}

/// Whether an offer shows what the task itself uses. Then the task has ended, and its status is
/// still on its way: Mesos repeats older ones first.
fn has_ended(placement: &Placement, reserved: &Bundle) -> bool {
    let Needs { cpus, mem, .. } = placement.needs;
    match placement.takes_ports() {
        true => reserved.has_port(placement.needs.client_port),
        false => reserved.cpus >= cpus && reserved.mem >= mem,
    }
}

/// Reserves more for a place, from an offer of its agent.
pub(crate) fn reserve_more(
    draft: &mut Draft<'_>,
    index: PodIndex,
    offer: &Offer,
    placement: Placement,
    amount: Bundle,
) {
    let accept = DraftAccept {
        offer_id: offer.id.clone(),
        agent_id: offer.agent_id.clone(),
        operations: vec![Operation::ReserveMore {
            id: placement.grow_operation(draft.now()),
            placement: Box::new(placement),
            amount,
        }],
    };
    draft.accepts.insert(index, accept);
}

/// Reserves again what a place has lost beside its volume, for example because somebody has
/// unreserved it. An executor that ends gives back its part later, so this must have lasted.
pub(crate) fn reserve_again(draft: &mut Draft<'_>, index: PodIndex) {
    let now = draft.now();
    let lasts = draft.volume_seen(index).is_some_and(|seen| {
        seen.present && seen.offers > 1 && now.since(seen.since) >= NOT_RESERVED_AFTER
    });
    let Some(placement) = draft.seat(index).placement.clone().filter(|_| lasts) else {
        return;
    };
    let offers = draft.untaken_offers();
    let found = offers.into_iter().find_map(|offer| {
        let seen = RoomSeen::of(offer, &placement).filter(|seen| seen.has_volume)?;
        let lacking = placement.amounts().without(&seen.reserved);
        (!lacking.is_empty() && seen.free.covers(&lacking)).then_some((offer, lacking))
    });
    let Some((offer, amount)) = found else {
        return;
    };
    reserve_more(draft, index, offer, placement, amount);
    // If it is refused, there is another attempt after the same time.
    draft.see_volume(index, None);
}

pub(crate) fn set_resize(draft: &mut Draft<'_>, index: PodIndex, resize: Option<Resize>) {
    let now = draft.now();
    let Some(placement) = &mut draft.seat_mut(index).placement else {
        return;
    };
    let to = |resize: &Option<Resize>| resize.as_ref().map(|resize| resize.to);
    if placement.resize.is_some() && to(&placement.resize) != to(&resize) {
        // The additional reservation is no longer needed.
        placement.over_since.get_or_insert(now);
    }
    placement.resize = resize;
}

/// Lets the next launch use the new amounts, if they are reserved. Returns the amounts
/// before, for a rollback.
pub(crate) fn begin(draft: &mut Draft<'_>, index: PodIndex) -> Option<Needs> {
    let seat = draft.seat(index);
    let to = wanted(draft.model, seat)?;
    let placement = seat.placement.as_ref()?;
    let is_reserved = placement
        .resize
        .as_ref()
        .is_some_and(|it| it.to == to && it.stage == ResizeStage::Reserved);
    if !is_reserved && !lacking(placement, &to).is_empty() {
        return None;
    }
    let before = placement.needs;
    let stage = ResizeStage::AtNextLaunch;
    let resize = Resize {
        to,
        stage,
        missing_since: None,
    };
    set_resize(draft, index, Some(resize));
    Some(before)
}

/// The member did not become healthy, so its next launch has the old amounts. The surplus
/// is given back only once the member is healthy.
pub(crate) fn go_back(seat: &mut Seat, needs: Option<Needs>) {
    if let (Some(to), Some(placement)) = (needs, &mut seat.placement)
        && to != placement.needs
    {
        placement.resize = Some(Resize {
            to,
            stage: ResizeStage::AtNextLaunch,
            missing_since: None,
        });
    }
}

/// Whether a launch has to wait for the result of a reservation.
pub(crate) fn is_asked(seat: &Seat) -> bool {
    let resize = seat.placement.as_ref().and_then(|at| at.resize.as_ref());
    resize.is_some_and(|resize| matches!(resize.stage, ResizeStage::Asked(_)))
}

/// Records that the member is launched with its new amounts.
pub(crate) fn take_up(draft: &mut Draft<'_>, index: PodIndex) {
    let now = draft.now();
    let Some(placement) = &mut draft.seat_mut(index).placement else {
        return;
    };
    let (before, volume) = (placement.amounts(), placement.needs.volume);
    if placement.next_launch_resizes()
        && let Some(resize) = placement.resize.take()
    {
        placement.needs = resize.to;
        if !placement.amounts().covers(&before) || placement.needs.volume < volume {
            placement.over_since.get_or_insert(now);
        }
    }
}

/// An offer has the pod's other resources but lacks the additional ones. After some time
/// the member is launched with its old amounts.
pub(crate) fn note_missing(draft: &mut Draft<'_>, index: PodIndex, offered: Timestamp) {
    let seat = draft.seat_mut(index);
    let Some(resize) = seat.placement.as_mut().and_then(|at| at.resize.as_mut()) else {
        return;
    };
    let since = *resize.missing_since.get_or_insert(offered);
    if offered.since(since) >= NOT_RESERVED_AFTER {
        if let Some(updating) = &mut seat.wish.updating {
            updating.needs = None;
        }
        refuse(draft, index, Cause::ReservedGone);
    }
}

/// Records a failed change of amounts, which is tried again later.
fn refuse(draft: &mut Draft<'_>, index: PodIndex, why: Cause) {
    let now = draft.now();
    if let Some(placement) = &mut draft.seat_mut(index).placement {
        note_refused(placement, why.into(), now);
    }
}

pub(crate) fn note_refused(placement: &mut Placement, why: String, now: Timestamp) {
    let until = now.plus(TRY_AGAIN_AFTER);
    if let Some(resize) = &mut placement.resize {
        resize.stage = ResizeStage::Refused { until, why };
        resize.missing_since = None;
    }
    // Some of it may have been reserved in spite of the failure.
    placement.over_since.get_or_insert(now);
}

/// Notes in offers whether requested amounts were reserved. Drops requests that are no
/// longer wanted.
pub(crate) fn look_for_reserved(draft: &mut Draft<'_>) {
    for index in draft.seat_names() {
        let seat = draft.seat(index);
        let wanted = wanted(draft.model, seat);
        let Some(resize) = seat.placement.as_ref().and_then(|at| at.resize.clone())
        else {
            continue;
        };
        if resize.stage == ResizeStage::AtNextLaunch {
            continue;
        }
        if wanted != Some(resize.to) {
            set_resize(draft, index, None);
        } else if let ResizeStage::Asked(asked) = resize.stage
            && !draft.accept_in_flight(index)
        {
            look_for_one(draft, index, &resize, asked);
        } else if let ResizeStage::Refused { until, .. } = resize.stage
            && until > draft.now()
        {
            draft.wake_at(until);
        }
    }
}

fn look_for_one(
    draft: &mut Draft<'_>,
    index: PodIndex,
    resize: &Resize,
    asked: Timestamp,
) {
    let seat = draft.seat(index);
    let Some(placement) = &seat.placement else {
        return;
    };
    let lacking = lacking(placement, &resize.to);
    let mut newest = None;
    for offer in draft.untaken_offers() {
        let Some(seen) = RoomSeen::of(offer, placement) else {
            continue;
        };
        if extra(seat, &seen.reserved, seen.has_volume).covers(&lacking) {
            let resize = Resize {
                stage: ResizeStage::Reserved,
                missing_since: None,
                ..resize.clone()
            };
            set_resize(draft, index, Some(resize));
            return;
        }
        // While a task is ending, offers show only a part of its place.
        let says_all = seat.runs() || seen.has_volume;
        if says_all && offer.received > asked {
            newest = newest.max(Some(offer.received));
        }
    }
    let missing_since = resize.missing_since.or(newest);
    if resize.missing_since != missing_since {
        let resize = Resize {
            missing_since,
            ..resize.clone()
        };
        set_resize(draft, index, Some(resize));
    }
    if let (Some(since), Some(newest)) = (missing_since, newest)
        && newest.since(since) >= NOT_RESERVED_AFTER
    {
        let session = draft.model.session();
        if session.is_some_and(|session| asked < session.since) {
            // The scheduler may have crashed before the request reached Mesos, so it is
            // sent again.
            set_resize(draft, index, None);
        } else {
            refuse(draft, index, Cause::NotReserved);
        }
    } else if draft.now().since(asked) >= SILENT_AFTER {
        refuse(draft, index, Cause::ReservedNotOffered);
    } else {
        draft.wake_at(asked.plus(SILENT_AFTER));
    }
}

/// Gives back resources that are reserved for members but not used. While a task runs,
/// offers show exactly those.
pub(crate) fn give_back_surplus(draft: &mut Draft<'_>) {
    for index in draft.seat_names() {
        let Some(since) = runs_as_recorded_since(draft, index) else {
            continue;
        };
        let Some(placement) = draft.seat(index).placement.clone() else {
            continue;
        };
        let offers = draft.untaken_offers();
        let mut could_show: Vec<&Offer> = offers
            .into_iter()
            .filter(|offer| placement.would_be_in(offer) && offer.received > since)
            .collect();
        could_show.retain(|offer| {
            let reserved = offer.reserved.get(&placement.reservation_id);
            reserved.is_none_or(|reserved| {
                reserved.volumes.is_empty() && !has_ended(&placement, &reserved.resources)
            })
        });
        let over = could_show.iter().find_map(|offer| {
            let reserved = offer.reserved.get(&placement.reservation_id)?;
            Some((*offer, reserved.resources.clone()))
        });
        let now = draft.now();
        if let Some((offer, amount)) = over {
            let accept = DraftAccept {
                offer_id: offer.id.clone(),
                agent_id: offer.agent_id.clone(),
                operations: vec![Operation::UnreserveSurplus {
                    id: placement.shrink_operation(now),
                    placement: Box::new(placement),
                    amount,
                }],
            };
            draft.accepts.insert(index, accept);
            set_over(draft, index, Some(now));
        } else if let Some(over_since) = placement.over_since {
            // While etcd crashes, offers do not show it.
            let looked_since = over_since.max(since);
            let newest = could_show.iter().map(|offer| offer.received).max();
            let is_gone = newest.is_some_and(|newest| newest > looked_since);
            if is_gone || now.since(looked_since) >= LOOK_FOR_SURPLUS {
                set_over(draft, index, None);
            } else {
                draft.wake_at(looked_since.plus(LOOK_FOR_SURPLUS));
            }
        }
    }
}

pub(crate) fn set_over(draft: &mut Draft<'_>, index: PodIndex, since: Option<Timestamp>) {
    if let Some(placement) = &mut draft.seat_mut(index).placement {
        placement.over_since = since;
    }
}

/// Since when a member's task is known to run with the recorded amounts, while nothing
/// else changes its place.
fn runs_as_recorded_since(draft: &Draft<'_>, index: PodIndex) -> Option<Timestamp> {
    let seat = draft.seat(index);
    let launch = seat.running()?;
    let seen = draft.model.task(index)?;
    let at_work = draft.accept_in_flight(index)
        || draft.accepts.contains_key(&index)
        || seat.wish.updating.is_some()
        || launch.stop_asked.is_some();
    let is_up = matches!(seen.state, TaskState::Starting | TaskState::Running);
    let resize = seat.placement.as_ref()?.resize.as_ref();
    let is_resized =
        resize.is_some_and(|resize| !matches!(resize.stage, ResizeStage::Refused { .. }));
    (is_up && !at_work && !is_resized).then(|| seen.at.max(launch.issued))
}

/// Whether offers of the pod's agent are needed to see its free or reserved resources.
pub(crate) fn looks_for_room(draft: &Draft<'_>, index: PodIndex) -> bool {
    let says_so = matches!(
        draft.waiting.get(&index),
        Some(
            WaitingReason::NoRoomToGrow { .. }
                | WaitingReason::NoPlaceToMove { .. }
                | WaitingReason::LookingElsewhere { .. }
                | WaitingReason::NoAgentLeft { .. }
                | WaitingReason::RoomUnknown { .. }
                | WaitingReason::Growing { .. }
        )
    );
    says_so || is_asked(draft.seat(index))
}

/// Whether offers are needed to give back a surplus.
pub(crate) fn looks_for_surplus(draft: &Draft<'_>, index: PodIndex) -> bool {
    let placement = draft.seat(index).placement.as_ref();
    placement.is_some_and(|placement| placement.over_since.is_some())
        && runs_as_recorded_since(draft, index).is_some()
}
