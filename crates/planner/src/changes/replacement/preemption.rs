//! A repair that has no agent gets one that another change has reserved and not used yet.

use etcd_launch::PodIndex;

use crate::floor::priority::Priority;
use crate::members::giving_up;
use crate::model::record::Membership;
use crate::places::placing;
use crate::turn::draft::Draft;

/// Releases at most one reservation. No etcd has voted there, so no data is at stake.
pub(crate) fn free_agent_for_repair(draft: &mut Draft<'_>) {
    let Some(repair) = placing::repair_without_agent(draft) else {
        return;
    };
    if placing::may_be_elsewhere(draft.model, &draft.record, repair, true) {
        return;
    }
    let yielding = draft.record.seats.names().rfind(|pod| {
        has_unused_reservation(draft, *pod) && would_help(draft, *pod, repair)
    });
    if let Some(pod) = yielding {
        giving_up::abandon_placement(
            draft,
            pod,
            &format!("the replacement of {repair} needs the agent"),
        );
        draft.wants_declined_offers = true;
    }
}

fn has_unused_reservation(draft: &Draft<'_>, pod: PodIndex) -> bool {
    let seat = draft.seat(pod);
    let is_vacant =
        seat.membership == Membership::Absent && !seat.runs() && !seat.notes().was_used;
    Priority::of(draft, pod) != Priority::Repair
        && seat.placement.is_some()
        && is_vacant
        && !draft.accept_in_flight(pod)
}

/// Whether the placement constraints allow the repair an agent once `pod` has left its own.
fn would_help(draft: &Draft<'_>, pod: PodIndex, repair: PodIndex) -> bool {
    let mut record = draft.record.clone();
    record.seats.remove(pod);
    placing::may_be_elsewhere(draft.model, &record, repair, true)
}
