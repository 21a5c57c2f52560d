//! Memory for one start, beyond what a place has.
//!
//! etcd reads its newest log entries into memory when it starts. If they do not fit, every start ends
//! alike. So the member gets what it lacks from its agent. Once a later launch runs without that, it is
//! given back like any surplus.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::model::observed::RoomSeen;
use crate::model::offer::{Bundle, Megabytes, OfferId};
use crate::model::retries::OperationKind;
use crate::model::state::{EndKind, Slot};
use crate::places::{reserving, surplus};
use crate::turn::draft::Draft;
use crate::waiting::{MemoryShortage, WaitingReason};

/// Time between two requests for the same memory.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// What the next launch gets from this offer beyond its usual memory. `None` while that is being
/// reserved. If the agent has too little, the launch is tried without, and says again what it needs.
pub(crate) fn lend(
    draft: &mut Draft<'_>,
    index: SlotName,
    offer_id: &OfferId,
) -> Option<Megabytes> {
    let slot = draft.slot(index);
    let end = slot.last_end().map(|end| end.kind);
    let Some(EndKind::TooLittleMemory { needed }) = end else {
        return Some(Megabytes(0));
    };
    let placement = slot.placement().cloned()?;
    let usual = placement.needs_of_next_launch();
    // A larger node.mem counts at once. An update goes on only beside healthy members.
    let wanted = needed.unwrap_or_default().max(draft.model.target.needs.mem);
    let lent = Megabytes(wanted.0.saturating_sub(usual.mem.0));
    let offer = draft.model.observed.offers.get(offer_id)?;
    let seen = RoomSeen::of(offer, &placement)?;
    let all = Bundle {
        mem: Megabytes(usual.total_mem().0 + lent.0),
        ..Bundle::default()
    };
    let lacking = all.without(&seen.reserved);
    if lacking.is_empty() {
        return Some(lent);
    }
    if !seen.free.covers(&lacking) {
        return Some(Megabytes(0));
    }
    if draft.waits_to_retry(index, OperationKind::Grow) {
        return None;
    }
    let (hostname, wanted) = (placement.hostname.clone(), lacking.to_string());
    draft.wait(index, WaitingReason::Growing { hostname, wanted });
    reserving::reserve_more(draft, index, offer, placement, lacking);
    let now = draft.now();
    surplus::set_over(draft, index, Some(now));
    // Mesos may drop the reservation, and offer the same again at once.
    draft
        .slot_mut(index)
        .delay_launch(now.plus(ASK_AGAIN_AFTER));
    None
}

/// Why a pod does not run, if its last launch had too little memory.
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
        enough,
    })
}
