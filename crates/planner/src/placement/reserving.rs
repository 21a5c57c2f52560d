//! Adds resources to an existing reservation, and checks later offers to see whether Mesos has
//! granted them.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::model::effect::OfferOperation;
use crate::model::observed::RoomSeen;
use crate::model::offer::{Bundle, Offer};
use crate::model::retries::OperationKind;
use crate::model::state::{Placement, Resize, ResizeStage, Slot};
use crate::model::time::Timestamp;
use crate::placement::amounts::{
    NOT_RESERVED_AFTER, extra, lacking, refuse, set_resize, wanted,
};
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;
use crate::waiting::WaitingReason;

/// How long the scheduler waits for an offer that settles a reservation request before it treats
/// the request as refused. This covers an agent that makes no offers at all.
const NO_OFFER_TIMEOUT: Duration = Duration::from_secs(60);

/// Adds `amount` to a slot's reservation, using an offer from its agent.
pub(crate) fn reserve_more(
    draft: &mut Draft<'_>,
    index: SlotName,
    offer: &Offer,
    placement: Placement,
    amount: Bundle,
) {
    let more = OfferOperation::ReserveMore {
        id: placement.grow_operation(draft.now()),
        placement: Box::new(placement),
        amount,
    };
    draft.accept(index, offer, vec![more]);
}

/// Reserves again the resources, other than the volume, that a slot's reservation has lost, for
/// example because somebody has unreserved them. The shortfall has to last for a while first,
/// because a terminating executor returns its share with a delay.
pub(crate) fn reserve_again(draft: &mut Draft<'_>, index: SlotName) {
    let now = draft.now();
    let has_lasted = draft.volume_seen(index).is_some_and(|seen| {
        seen.present && seen.offers > 1 && now.since(seen.since) >= NOT_RESERVED_AFTER
    });
    let Some(placement) = draft.slot(index).placement().cloned() else {
        return;
    };
    if !has_lasted {
        return;
    }
    if draft.waits_to_retry(index, OperationKind::Grow) {
        return;
    }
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
    // Reset the observation of the volume, so that a refused request is retried only after the same
    // wait.
    draft.see_volume(index, None);
}

/// Whether the slot has a pending request for more resources, whose result a launch has to wait
/// for.
pub(crate) fn has_pending_request(slot: &Slot) -> bool {
    let resize = slot.placement().and_then(|at| at.resize.as_ref());
    resize.is_some_and(|resize| matches!(resize.stage, ResizeStage::Asked(_)))
}

/// Checks the offers to see whether requested resources have been reserved, and drops the requests
/// that are no longer wanted.
pub(crate) fn check_reservation_requests(draft: &mut Draft<'_>) {
    for index in draft.slot_names() {
        let slot = draft.slot(index);
        let wanted = wanted(draft.model, slot);
        let Some(resize) = slot.placement().and_then(|at| at.resize.clone()) else {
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
            check_request(draft, index, &resize, asked);
        } else if let ResizeStage::Refused { until, .. } = resize.stage
            && until > draft.now()
        {
            draft.wake_at(until);
        }
    }
}

fn check_request(
    draft: &mut Draft<'_>,
    index: SlotName,
    resize: &Resize,
    asked: Timestamp,
) {
    let slot = draft.slot(index);
    let Some(placement) = slot.placement() else {
        return;
    };
    let lacking = lacking(placement, &resize.to);
    let mut newest = None;
    for offer in draft.untaken_offers() {
        let Some(seen) = RoomSeen::of(offer, placement) else {
            continue;
        };
        if extra(slot, &seen.reserved, seen.has_volume).covers(&lacking) {
            let resize = Resize::new(resize.to, ResizeStage::Reserved);
            set_resize(draft, index, Some(resize));
            return;
        }
        // While a task is terminating, offers show only a part of its reservation.
        let shows_whole_reservation = slot.runs() || seen.has_volume;
        if shows_whole_reservation && offer.received > asked {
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
            refuse(draft, index, Cause::ResourcesNotReserved);
        }
    } else if draft.now().since(asked) >= NO_OFFER_TIMEOUT {
        refuse(draft, index, Cause::ResourcesNotOffered);
    } else {
        draft.wake_at(asked.plus(NO_OFFER_TIMEOUT));
    }
}

/// Whether offers of the pod's agent are needed to see its free or reserved resources.
pub(crate) fn needs_capacity_offers(draft: &Draft<'_>, index: SlotName) -> bool {
    let waits_for_capacity = matches!(
        draft.waiting.get(&index),
        Some(
            WaitingReason::NoRoomToGrow { .. }
                | WaitingReason::CannotGrowOrMove { .. }
                | WaitingReason::NoPlaceToMove { .. }
                | WaitingReason::LookingElsewhere { .. }
                | WaitingReason::NoAgentLeft { .. }
                | WaitingReason::RoomUnknown { .. }
                | WaitingReason::Growing { .. }
        )
    );
    let failure = draft.slot(index).update_failure();
    let lacks_agent = failure.is_some_and(|failure| {
        failure.target == draft.model.target_id && failure.lacks_agent()
    });
    waits_for_capacity || lacks_agent || has_pending_request(draft.slot(index))
}
