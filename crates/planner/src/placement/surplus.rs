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
    for pod in draft.slot_names() {
        let Some(running_since) = runs_with_persisted_resources_since(draft, pod) else {
            continue;
        };
        if draft
            .backs_off(Call::Operation(pod, OperationKind::Shrink))
            .is_some()
        {
            continue;
        }
        let Some(placement) = draft.slot(pod).placement() else {
            continue;
        };
        let offers = draft.untaken_offers();
        let mut relevant_offers: Vec<&Offer> = offers
            .into_iter()
            .filter(|offer| {
                placement.would_be_in(offer) && offer.received > running_since
            })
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
            let operation = OfferOperation::UnreserveSurplus {
                id: placement.shrink_operation(now),
                placement: Box::new(placement.clone()),
                amount,
            };
            draft.accept(pod, offer, vec![operation]);
            set_surplus_since(draft, pod, Some(now));
        } else if let Some(over_since) = placement.over_since {
            // Offers do not show the surplus while etcd is crashing, so only the time since the
            // task has been running counts.
            let watched_since = over_since.max(running_since);
            let newest_offer_at =
                relevant_offers.iter().map(|offer| offer.received).max();
            let is_gone = newest_offer_at
                .is_some_and(|newest_offer_at| newest_offer_at > watched_since);
            if is_gone || now.since(watched_since) >= SURPLUS_TIMEOUT {
                set_surplus_since(draft, pod, None);
            } else {
                draft.wake_at(watched_since.plus(SURPLUS_TIMEOUT));
            }
        }
    }
}

/// Sets or clears the time since which the slot's reservation is expected to have a surplus.
pub(crate) fn set_surplus_since(
    draft: &mut Draft<'_>,
    pod: SlotName,
    since: Option<Timestamp>,
) {
    if let Some(placement) = draft.slot_mut(pod).placement_mut() {
        placement.over_since = since;
    }
}

/// Returns since when a member's task is known to run with the resources recorded in the persisted
/// state. Returns `None` if the task is not running, or while other work may change its
/// reservation.
fn runs_with_persisted_resources_since(
    draft: &Draft<'_>,
    pod: SlotName,
) -> Option<Timestamp> {
    let slot = draft.slot(pod);
    let launch = slot.running()?;
    let task = draft.model.task(pod)?;
    let is_busy = draft.accept_in_flight(pod)
        || draft.accepts.contains_key(&pod)
        || slot.update_attempt().is_some()
        || launch.stop_asked.is_some();
    let is_up = matches!(task.state, TaskState::Starting | TaskState::Running);
    let resize = slot.placement()?.resize.as_ref();
    let is_resizing =
        resize.is_some_and(|resize| !matches!(resize.stage, ResizeStage::Refused { .. }));
    if !is_up || is_busy || is_resizing {
        return None;
    }
    Some(task.at.max(launch.issued))
}

/// Whether the scheduler needs offers in order to release a surplus of the slot's reservation.
pub(crate) fn needs_surplus_offers(draft: &Draft<'_>, pod: SlotName) -> bool {
    let placement = draft.slot(pod).placement();
    placement.is_some_and(|placement| placement.over_since.is_some())
        && runs_with_persisted_resources_since(draft, pod).is_some()
}
