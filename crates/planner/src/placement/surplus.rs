//! Releases resources that are reserved for a slot but not used by its member.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::model::effect::OfferOperation;
use crate::model::observed::TaskState;
use crate::model::offer::Offer;
use crate::model::retries::{Call, OperationKind};
use crate::model::state::ResizeStage;
use crate::model::time::Timestamp;
use crate::placement::amounts::has_ended;
use crate::reconcile::draft::Draft;

/// How long the scheduler watches offers for an expected surplus before it gives up.
const SURPLUS_TIMEOUT: Duration = Duration::from_secs(300);

/// Unreserves resources that are reserved for members but not used. While a member's task runs,
/// offers contain exactly the unused part of its reservation.
pub(crate) fn release_surplus(draft: &mut Draft<'_>) {
    for index in draft.slot_names() {
        let Some(since) = runs_as_recorded_since(draft, index) else {
            continue;
        };
        if draft
            .backs_off(Call::Operation(index, OperationKind::Shrink))
            .is_some()
        {
            continue;
        }
        let Some(placement) = draft.slot(index).placement() else {
            continue;
        };
        let offers = draft.untaken_offers();
        let mut relevant_offers: Vec<&Offer> = offers
            .into_iter()
            .filter(|offer| placement.would_be_in(offer) && offer.received > since)
            .collect();
        relevant_offers.retain(|offer| {
            let reserved = offer.reserved.get(&placement.reservation_id);
            reserved.is_none_or(|reserved| {
                reserved.volumes.is_empty() && !has_ended(placement, &reserved.resources)
            })
        });
        let surplus = relevant_offers.iter().find_map(|offer| {
            let reserved = offer.reserved.get(&placement.reservation_id)?;
            Some((*offer, reserved.resources.clone()))
        });
        let now = draft.now();
        if let Some((offer, amount)) = surplus {
            let less = OfferOperation::UnreserveSurplus {
                id: placement.shrink_operation(now),
                placement: Box::new(placement.clone()),
                amount,
            };
            draft.accept(index, offer, vec![less]);
            set_surplus_since(draft, index, Some(now));
        } else if let Some(over_since) = placement.over_since {
            // Offers do not show the surplus while etcd is crashing, so only the time since the
            // task has been running counts.
            let watched_since = over_since.max(since);
            let newest = relevant_offers.iter().map(|offer| offer.received).max();
            let is_gone = newest.is_some_and(|newest| newest > watched_since);
            if is_gone || now.since(watched_since) >= SURPLUS_TIMEOUT {
                set_surplus_since(draft, index, None);
            } else {
                draft.wake_at(watched_since.plus(SURPLUS_TIMEOUT));
            }
        }
    }
}

pub(crate) fn set_surplus_since(
    draft: &mut Draft<'_>,
    index: SlotName,
    since: Option<Timestamp>,
) {
    if let Some(placement) = draft.slot_mut(index).placement_mut() {
        placement.over_since = since;
    }
}

/// Returns since when a member's task is known to run with the resources recorded in the persisted
/// state. Returns `None` if the task is not running, or while other work may change its
/// reservation.
fn runs_as_recorded_since(draft: &Draft<'_>, index: SlotName) -> Option<Timestamp> {
    let slot = draft.slot(index);
    let launch = slot.running()?;
    let seen = draft.model.task(index)?;
    let is_busy = draft.accept_in_flight(index)
        || draft.accepts.contains_key(&index)
        || slot.updating().is_some()
        || launch.stop_asked.is_some();
    let is_up = matches!(seen.state, TaskState::Starting | TaskState::Running);
    let resize = slot.placement()?.resize.as_ref();
    let is_resized =
        resize.is_some_and(|resize| !matches!(resize.stage, ResizeStage::Refused { .. }));
    if !is_up || is_busy || is_resized {
        return None;
    }
    Some(seen.at.max(launch.issued))
}

/// Whether the scheduler needs offers in order to release a surplus of the slot's reservation.
pub(crate) fn needs_surplus_offers(draft: &Draft<'_>, index: SlotName) -> bool {
    let placement = draft.slot(index).placement();
    placement.is_some_and(|placement| placement.over_since.is_some())
        && runs_as_recorded_since(draft, index).is_some()
}
