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
    pod: SlotName,
    offer: &Offer,
    placement: Placement,
    amount: Bundle,
) {
    let operation = OfferOperation::ReserveMore {
        id: placement.grow_operation(draft.now()),
        placement: Box::new(placement),
        amount,
    };
    draft.accept(pod, offer, vec![operation]);
}

/// Reserves again the resources, other than the volume, that a slot's reservation has lost, for
/// example because somebody has unreserved them. The shortfall has to last for a while first,
/// because a terminating executor returns its share with a delay.
pub(crate) fn reserve_lost_resources(draft: &mut Draft<'_>, pod: SlotName) {
    let now = draft.now();
    let has_shortfall_lasted = draft.volume_seen(pod).is_some_and(|seen| {
        seen.present && seen.offers > 1 && now.since(seen.since) >= NOT_RESERVED_AFTER
    });
    let Some(placement) = draft.slot(pod).placement().cloned() else {
        return;
    };
    if !has_shortfall_lasted {
        return;
    }
    if draft.waits_to_retry(pod, OperationKind::Grow) {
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
    reserve_more(draft, pod, offer, placement, amount);
    // Reset the observation of the volume, so that a refused request is retried only after the same
    // wait.
    draft.see_volume(pod, None);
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
    for pod in draft.slot_names() {
        let slot = draft.slot(pod);
        let wanted_needs = wanted(draft.model, slot);
        let Some(resize) = slot.placement().and_then(|at| at.resize.clone()) else {
            continue;
        };
        if resize.stage == ResizeStage::AtNextLaunch {
            continue;
        }
        if wanted_needs != Some(resize.to) {
            set_resize(draft, pod, None);
        } else if let ResizeStage::Asked(requested_at) = resize.stage
            && !draft.accept_in_flight(pod)
        {
            check_request(draft, pod, &resize, requested_at);
        } else if let ResizeStage::Refused { until, .. } = resize.stage
            && until > draft.now()
        {
            draft.wake_at(until);
        }
    }
}

fn check_request(
    draft: &mut Draft<'_>,
    pod: SlotName,
    resize: &Resize,
    requested_at: Timestamp,
) {
    let slot = draft.slot(pod);
    let Some(placement) = slot.placement() else {
        return;
    };
    let lacking = lacking(placement, &resize.to);
    let mut newest_offer_at = None;
    for offer in draft.untaken_offers() {
        let Some(offered) = RoomSeen::of(offer, placement) else {
            continue;
        };
        if extra(slot, &offered.reserved, offered.has_volume).covers(&lacking) {
            let resize = Resize::new(resize.to, ResizeStage::Reserved);
            set_resize(draft, pod, Some(resize));
            return;
        }
        // While a task is terminating, offers show only a part of its reservation.
        let shows_whole_reservation = slot.runs() || offered.has_volume;
        if shows_whole_reservation && offer.received > requested_at {
            newest_offer_at = newest_offer_at.max(Some(offer.received));
        }
    }
    let missing_since = resize.missing_since.or(newest_offer_at);
    if resize.missing_since != missing_since {
        let resize = Resize {
            missing_since,
            ..resize.clone()
        };
        set_resize(draft, pod, Some(resize));
    }
    if let (Some(since), Some(newest_offer_at)) = (missing_since, newest_offer_at)
        && newest_offer_at.since(since) >= NOT_RESERVED_AFTER
    {
        let session = draft.model.session();
        if session.is_some_and(|session| requested_at < session.since) {
            // The scheduler may have crashed before the request reached Mesos, so it is
            // sent again.
            set_resize(draft, pod, None);
        } else {
            refuse(draft, pod, Cause::ResourcesNotReserved);
        }
    } else if draft.now().since(requested_at) >= NO_OFFER_TIMEOUT {
        refuse(draft, pod, Cause::ResourcesNotOffered);
    } else {
        draft.wake_at(requested_at.plus(NO_OFFER_TIMEOUT));
    }
}

/// Whether offers of the pod's agent are needed to see its free or reserved resources.
pub(crate) fn needs_capacity_offers(draft: &Draft<'_>, pod: SlotName) -> bool {
    let waits_for_capacity = matches!(
        draft.waiting.get(&pod),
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
    let failure = draft.slot(pod).update_failure();
    let lacks_agent = failure.is_some_and(|failure| {
        failure.target == draft.model.target_id && failure.lacks_agent()
    });
    waits_for_capacity || lacks_agent || has_pending_request(draft.slot(pod))
}
