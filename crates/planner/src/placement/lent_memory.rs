//! Lends a member extra memory, beyond its reservation, for one launch.
//!
//! etcd reads its newest WAL entries into memory when it starts. If they do not fit, every start
//! fails in the same way. The scheduler therefore reserves the missing memory on the member's
//! agent. Once a later launch runs without the extra memory, it is released like any other surplus.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::model::observed::RoomSeen;
use crate::model::offer::{Bundle, Megabytes, OfferId};
use crate::model::retries::OperationKind;
use crate::model::state::{EndKind, Slot};
use crate::placement::{reserving, surplus};
use crate::reconcile::draft::Draft;
use crate::waiting::{MemoryShortage, WaitingReason};

/// The delay between two attempts to reserve the same extra memory.
const RESERVE_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Returns the extra memory that the next launch gets from this offer, or `None` while that memory
/// is still being reserved. Returns zero if the agent has too little free memory: the launch is
/// then tried without extra memory, and reports again how much it needs.
pub(crate) fn lend(
    draft: &mut Draft<'_>,
    pod: SlotName,
    offer_id: &OfferId,
) -> Option<Megabytes> {
    let slot = draft.slot(pod);
    let end = slot.last_end().map(|end| end.kind);
    let Some(EndKind::TooLittleMemory { needed }) = end else {
        return Some(Megabytes(0));
    };
    let placement = slot.placement().cloned()?;
    let usual_needs = placement.needs_of_next_launch();
    // A larger `node.mem` in the target applies at once. The update itself cannot apply it, because
    // an update proceeds only while the members are healthy.
    let required_mem = needed.unwrap_or_default().max(draft.model.target.needs.mem);
    let lent = Megabytes(required_mem.0.saturating_sub(usual_needs.mem.0));
    let offer = draft.model.observed.offers.get(offer_id)?;
    let offered = RoomSeen::of(offer, &placement)?;
    let required_resources = Bundle {
        mem: Megabytes(usual_needs.total_mem().0 + lent.0),
        ..Bundle::default()
    };
    let lacking = required_resources.without(&offered.reserved);
    if lacking.is_empty() {
        return Some(lent);
    }
    if !offered.free.covers(&lacking) {
        return Some(Megabytes(0));
    }
    if draft.waits_to_retry(pod, OperationKind::Grow) {
        return None;
    }
    let (hostname, wanted) = (placement.hostname.clone(), lacking.to_string());
    draft.wait(pod, WaitingReason::Growing { hostname, wanted });
    reserving::reserve_more(draft, pod, offer, placement, lacking);
    let now = draft.now();
    surplus::set_surplus_since(draft, pod, Some(now));
    // Delay the next attempt, because Mesos may drop the reservation request and immediately offer
    // the same resources again.
    draft
        .slot_mut(pod)
        .delay_launch(now.plus(RESERVE_RETRY_DELAY));
    None
}

/// Returns the details of the memory shortage if the slot's last launch failed for lack of memory.
pub(crate) fn shortage(slot: &Slot) -> Option<MemoryShortage> {
    let EndKind::TooLittleMemory { needed } = slot.last_end()?.kind else {
        return None;
    };
    let (placement, lent) = (slot.placement()?, slot.launch()?.lent_mem.0);
    let limit = Megabytes(placement.needs.total_mem().0 + lent);
    let enough = needed.unwrap_or(Megabytes(2 * (placement.needs.mem.0 + lent)));
    Some(MemoryShortage {
        needed,
        limit,
        suggested_mem: enough,
    })
}
