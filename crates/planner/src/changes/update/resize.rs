//! Resizing: new amounts of CPU, memory or disk for a member that keeps its place.
//!
//! A resize is part of the update. The additional resources are reserved first, while the
//! member continues to run. So no member stops for resources that may not exist, and no
//! other framework can take them. The member is then restarted with the new amounts.
//! Resources that it no longer needs are unreserved once it is healthy.
//!
//! If the agent has too few resources, the member waits and the update continues with the
//! other members. If the target allows it and an offer suits, the member moves to another
//! agent.

use std::time::Duration;

use etcd_launch::SlotName;

use super::moving;
use crate::model::observed::{OfferStream, RoomSeen};
use crate::model::offer::{Bundle, Hostname};
use crate::model::retries::{Call, OperationKind};
use crate::model::state::{Resize, ResizeStage, Slot};
use crate::model::target::Needs;
use crate::model::time::Timestamp;
use crate::placement::{amounts, offers_refused, placing, reserving};
use crate::reconcile::draft::Draft;
use crate::waiting::WaitingReason;

/// An older offer does not show what the agent has free now.
const OFFER_IS_FRESH: Duration = Duration::from_secs(60);

/// An agent that offers nothing for this long after offers were requested has nothing
/// free. This is longer than 30 seconds, after which a lost request is repeated.
const NOTHING_OFFERED_AFTER: Duration = Duration::from_secs(40);

/// Whether the pod's agent has the additional resources.
enum Room {
    Enough,
    /// The agent has only this much free. `None` if it offers nothing.
    TooLittle(Option<Bundle>),
    /// The agent has made no new offer yet.
    Unknown,
}

fn room(draft: &Draft<'_>, slot: &Slot, lacking: &Bundle) -> Room {
    let (Some(session), Some(placement)) = (draft.model.session(), slot.placement())
    else {
        return Room::Unknown;
    };
    let OfferStream::Flowing { begun, .. } = session.offers else {
        return Room::Unknown;
    };
    let observed = &draft.model.observed;

    let now = draft.now();
    let seen = observed.room.get(&placement.reservation_id);
    let is_fresh =
        |seen: &&RoomSeen| seen.at >= begun && now.since(seen.at) < OFFER_IS_FRESH;
    match seen.filter(is_fresh) {
        Some(seen) => {
            let lacking =
                lacking.without(&amounts::extra(slot, &seen.reserved, seen.has_volume));
            if seen.free.covers(&lacking) {
                Room::Enough
            } else {
                Room::TooLittle(Some(seen.free.clone()))
            }
        }
        None if has_nothing_to_offer(draft, slot, begun.max(observed.target_since)) => {
            Room::TooLittle(None)
        }
        None => Room::Unknown,
    }
}

/// Whether an agent without an offer since `asked` has nothing free. One that is away or has just returned makes no offer
/// either, so only the time counts in which Mesos has reached a task on it.
fn has_nothing_to_offer(draft: &Draft<'_>, slot: &Slot, asked: Timestamp) -> bool {
    let Some(launch) = slot.running().filter(|_| draft.is_reachable(slot.name())) else {
        return false;
    };
    let returned = draft
        .model
        .history(slot.name())
        .unreachable_at
        .unwrap_or_default();
    draft.now().since(asked.max(launch.issued).max(returned)) >= NOTHING_OFFERED_AFTER
}

/// A member that is down is restarted first, with the resources that it has.
fn restarts_before_resize(draft: &Draft<'_>, index: SlotName) -> bool {
    let slot = draft.slot(index);
    let has_launch_config = draft.model.target.is_launch_config_of(slot);
    !has_launch_config && !draft.status(index).is_serving()
}

/// Why the member waits if its agent has too few resources. `Ok` if the member can move.
fn without_room(
    draft: &Draft<'_>,
    index: SlotName,
    lacking: &Bundle,
    free: Option<&Bundle>,
) -> Result<(), WaitingReason> {
    let hostname = hostname(draft.slot(index));
    let wanted = lacking.to_string();
    let lacking = lacking
        .without(free.unwrap_or(&Bundle::default()))
        .to_string();
    let replacement = moving::validate(draft, index);
    if !draft.model.target.move_on_resize {
        if let Err(why) = replacement {
            return Err(WaitingReason::CannotGrowOrMove {
                hostname,
                wanted,
                lacking,
                why: why.to_string(),
            });
        }
        return Err(WaitingReason::NoRoomToGrow {
            pod: index,
            hostname,
            wanted,
            lacking,
        });
    }
    // If the member cannot move at all, the reason is reported when the move begins.
    if replacement.is_err() {
        return Ok(());
    }
    placing::could_move(draft, index, false).map_err(|refusals| {
        WaitingReason::NoPlaceToMove {
            hostname,
            wanted,
            lacking,
            refusals: Box::new(offers_refused::explained(draft, &refusals)),
        }
    })
}

fn hostname(slot: &Slot) -> Hostname {
    slot.hostname().unwrap_or_else(Hostname::unknown)
}

/// Why the update skips this member: its agent cannot provide the new amounts.
pub(crate) fn obstacle(draft: &Draft<'_>, index: SlotName) -> Option<WaitingReason> {
    let slot = draft.slot(index);
    let to = amounts::wanted(draft.model, slot)?;
    let placement = slot.placement()?;
    let lacking = amounts::lacking(placement, &to);
    match placement.resize_stage(to) {
        Some(ResizeStage::Refused { until, why }) if *until > draft.now() => {
            let hostname = hostname(slot);
            return Some(WaitingReason::GrowthRefused {
                hostname,
                why: why.clone(),
            });
        }
        Some(ResizeStage::Refused { .. }) | None => {}
        Some(
            ResizeStage::Asked(_) | ResizeStage::Reserved | ResizeStage::AtNextLaunch,
        ) => return None,
    }
    if lacking.is_empty() || restarts_before_resize(draft, index) {
        return None;
    }
    match room(draft, slot, &lacking) {
        Room::TooLittle(free) => {
            without_room(draft, index, &lacking, free.as_ref()).err()
        }
        Room::Enough | Room::Unknown => None,
    }
}

/// What to do next with the member to be resized.
pub(crate) enum Next {
    /// Restart the member.
    Restart,
    /// Wait.
    Wait(WaitingReason),
    /// Move the member to another agent.
    Move,
}

/// Reserves the missing resources while the member continues to run.
pub(crate) fn prepare(draft: &mut Draft<'_>, index: SlotName) -> Next {
    let slot = draft.slot(index);
    let (Some(to), Some(placement)) =
        (amounts::wanted(draft.model, slot), slot.placement())
    else {
        return Next::Restart;
    };
    let lacking = amounts::lacking(placement, &to);
    let hostname = hostname(slot);
    match placement.resize_stage(to) {
        Some(ResizeStage::Asked(_)) => {
            let wanted = lacking.to_string();
            return Next::Wait(WaitingReason::Growing { hostname, wanted });
        }
        Some(ResizeStage::Reserved) => return Next::Restart,
        Some(ResizeStage::Refused { .. } | ResizeStage::AtNextLaunch) | None => {}
    }
    if lacking.is_empty() || restarts_before_resize(draft, index) {
        return Next::Restart;
    }
    match room(draft, slot, &lacking) {
        Room::Enough => ask(draft, index, to),
        Room::Unknown => Next::Wait(WaitingReason::RoomUnknown { hostname }),
        Room::TooLittle(free) => {
            match without_room(draft, index, &lacking, free.as_ref()) {
                Ok(()) => Next::Move,
                Err(reason) => Next::Wait(reason),
            }
        }
    }
}

/// Reserves the missing resources from an offer that has them. The request is recorded
/// before the call is sent.
fn ask(draft: &mut Draft<'_>, index: SlotName, to: Needs) -> Next {
    let now = draft.now();
    let slot = draft.slot(index);
    let hostname = hostname(slot);
    let Some(placement) = slot.placement().cloned() else {
        return Next::Restart;
    };
    let lacking = amounts::lacking(&placement, &to);
    let offers = draft.untaken_offers();
    let found = offers.into_iter().find_map(|offer| {
        let seen = RoomSeen::of(offer, &placement)?;
        let lacking =
            lacking.without(&amounts::extra(slot, &seen.reserved, seen.has_volume));
        let is_there = seen.free.covers(&lacking);
        (is_there && !draft.accept_in_flight(index)).then_some((offer, lacking))
    });
    let Some((offer, amount)) = found else {
        return Next::Wait(WaitingReason::RoomUnknown { hostname });
    };
    if amount.is_empty() {
        // An earlier attempt has reserved the resources already.
        let resize = Resize::new(to, ResizeStage::Reserved);
        amounts::set_resize(draft, index, Some(resize));
        return Next::Restart;
    }
    let wanted = amount.to_string();
    if draft
        .backs_off(Call::Operation(index, OperationKind::Grow))
        .is_some()
    {
        return Next::Wait(WaitingReason::Growing { hostname, wanted });
    }
    reserving::reserve_more(draft, index, offer, placement, amount);
    amounts::set_resize(draft, index, Some(Resize::new(to, ResizeStage::Asked(now))));
    Next::Wait(WaitingReason::Growing { hostname, wanted })
}
