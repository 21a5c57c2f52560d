//! If the replacement of a failed member finds no agent, it takes an agent that a less urgent
//! change has reserved but not used yet.

use etcd_launch::SlotName;

use crate::members::giving_up;
use crate::model::state::Membership;
use crate::placement::placing;
use crate::quorum_guard::priority::Priority;
use crate::reconcile::draft::Draft;

/// Releases at most one unused reservation, so that the replacement of a failed member can have its
/// agent. No voter has ever run on that reservation, so no data is lost.
pub(crate) fn free_agent_for_repair(draft: &mut Draft<'_>) {
    let Some(repair_pod) = placing::repair_without_agent(draft) else {
        return;
    };
    if placing::may_be_elsewhere(draft.model, &draft.state, repair_pod, true) {
        return;
    }
    let preempted_pod = draft.state.slots().names().rfind(|pod| {
        has_unused_reservation(draft, *pod) && would_help(draft, *pod, repair_pod)
    });
    if let Some(pod) = preempted_pod {
        giving_up::abandon_placement(
            draft,
            pod,
            &format!("the replacement of {repair_pod} needs the agent"),
        );
        draft.wants_declined_offers = true;
    }
}

fn has_unused_reservation(draft: &Draft<'_>, pod: SlotName) -> bool {
    let slot = draft.slot(pod);
    let is_vacant = *slot.membership() == Membership::Absent
        && !slot.runs()
        && !slot.reservation_flags().was_used;
    Priority::for_pod(draft, pod) != Priority::Repair
        && slot.placement().is_some()
        && is_vacant
        && !draft.accept_in_flight(pod)
}

/// Whether the placement constraints would allow an agent for the pod `repair_pod` if `pod` released
/// its reservation.
fn would_help(draft: &Draft<'_>, pod: SlotName, repair_pod: SlotName) -> bool {
    let mut state = draft.state.clone();
    state.slots_mut().remove(pod);
    placing::may_be_elsewhere(draft.model, &state, repair_pod, true)
}
