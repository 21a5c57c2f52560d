//! A pod without a place gets its old one back if no other agent is suitable.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_launch::SlotName;

use super::may_be_elsewhere;
use crate::model::effect::OfferOperation;
use crate::model::observed::{RoomSeen, VolumeSeen};
use crate::model::offer::{AgentId, Offer, OfferId};
use crate::model::state::{Placement, Volume};
use crate::placement::fallback;
use crate::reconcile::draft::Draft;

/// How long to look for other agents first.
const LOOKS_ELSEWHERE_FOR: Duration = Duration::from_secs(60);

/// Gives a pod its newest old place whose volume and resources are offered. The executor sets the
/// former member's data there aside.
pub(super) fn take_again(draft: &mut Draft<'_>, index: SlotName) -> bool {
    let offers = draft.untaken_offers();
    let is_shown = |placement: &Placement| {
        offers.iter().any(|offer| {
            // A successor that has failed may have taken all but the volume. The launch reserves that again.
            RoomSeen::of(offer, placement).is_some_and(|seen| {
                seen.has_volume
                    && seen.reserved.with(&seen.free).covers(&placement.amounts())
            })
        })
    };
    let others = draft.state.slots().values();
    let others: Vec<&Placement> = others.filter_map(|slot| slot.placement()).collect();
    // The executor would refuse data of an unknown member.
    let known = !draft.slot(index).superseded().is_empty();
    let knows_data = |old: &Volume| known || old.former_members().next().is_some();
    let found = draft.state.left_volumes().iter().rfind(|old| {
        let is_free =
            |agent: &AgentId| others.iter().all(|other| other.agent_id != *agent);
        old.pod().slot() == index
            && !old.is_given_up()
            && knows_data(old)
            && fallback::accepts_reservation(
                draft.model,
                &draft.state,
                index,
                old.placement(),
            )
            && is_free(&old.placement().agent_id)
            && is_shown(old.placement())
    });
    let Some((id, left)) =
        found.and_then(|old| Some((old.id().clone(), old.departure()?)))
    else {
        return false;
    };
    let until = left.since.plus(LOOKS_ELSEWHERE_FOR);
    let elsewhere = may_be_elsewhere(draft.model, &draft.state, index, true);
    if elsewhere && draft.now() < until {
        draft.wake_at(until);
        return false;
    }
    for old in draft.state.take_left_volumes(|old| *old.id() == id) {
        draft.slot_mut(index).reassign_volume(old);
    }
    let seen = VolumeSeen {
        present: true,
        since: draft.now(),
        offers: 1,
        newest: draft.now(),
    };
    draft.see_volume(index, Some(seen));
    true
}

/// Offers with an old place of the pod whose volume is gone, or not what the target wants. They
/// count everything except that volume as free, together with the operation that frees
/// it. The new place is reserved in the same ACCEPT, so that no other framework can take
/// the freed resources.
pub(super) fn freed(
    draft: &Draft<'_>,
    index: SlotName,
) -> BTreeMap<OfferId, (Offer, OfferOperation)> {
    let old = draft.state.left_volumes().iter();
    let old = old.filter(|old| old.pod().slot() == index && !old.is_given_up());
    let offers = draft.untaken_offers();
    let shown = old.filter_map(|old| {
        let placement = old.placement();
        offers.iter().find_map(|offer| {
            let seen = RoomSeen::of(offer, placement)?;
            let is_whole = seen.reserved.covers(&placement.amounts());
            let is_of_use = seen.has_volume && draft.model.suits_place(placement);
            (is_whole && !is_of_use).then(|| {
                let free = offer.free.with(&seen.reserved);
                let operation = OfferOperation::UnreserveSurplus {
                    id: placement.shrink_operation(draft.now()),
                    placement: Box::new(placement.clone()),
                    amount: seen.reserved,
                };
                let offer = Offer {
                    free,
                    ..(*offer).clone()
                };
                (offer.id.clone(), (offer, operation))
            })
        })
    });
    shown.collect()
}
