//! Removes a member from the cluster. One that serves is stopped afterwards: with two voters, the other order would
//! cost the quorum.

use std::collections::BTreeMap;

use etcd_launch::SlotName;

use crate::health::member_list;
use crate::model::observed::MemberSeen;
use crate::model::overrides::PlanName;
use crate::quorum_guard::{draining, guard, stopping};
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;
use crate::waiting::WaitingReason;

/// The members that have to leave although they may be healthy, with the reason for operators.
pub(crate) type DueRemovals = BTreeMap<SlotName, String>;

/// Why a member leaves that the target no longer wants.
pub(crate) const DECOMMISSIONED: &str = "the service is to have fewer members";

/// The next step: move the leadership away, drain, remove. Each needs a permit of its own pass.
pub(super) fn remove(
    draft: &mut Draft<'_>,
    pod: SlotName,
    why: &str,
    members: &[MemberSeen],
) {
    let is_lost = draft.slot(pod).membership().is_lost();
    let overrides = draft.state.overrides();
    let pause = overrides.interruption_over(PlanName::Decommission, pod);
    if let Some(pause) = pause.filter(|_| !is_lost && !draft.model.target.wants(pod)) {
        return draft.wait(pod, pause.into());
    }
    if !is_lost
        && !is_out(draft, pod)
        && let Some(why) = member_list::unsettled(draft)
    {
        return draft.poll(pod, WaitingReason::WaitingForOthers { why });
    }
    match guard::request_removal_permit(draft, pod, members) {
        Err(why) => draft.wait(pod, WaitingReason::RemovalBlocked { why }),
        Ok(_) if draining::wait_for_drained_members(draft, pod) => {}
        Ok(_) if !is_lost && stopping::move_leader_away(draft, pod) => {}
        // etcd exits when its member is removed.
        Ok(_) if draft.status(pod).is_serving() && draining::drain(draft, pod) => {
            let why = Cause::LeavingLoadBalancers;
            draft.wait(pod, WaitingReason::MembershipUnsettled { why });
        }
        Ok(permit) => {
            let reason = WaitingReason::RemovingMember {
                why: why.to_string(),
            };
            draft.wait(pod, reason);
            draft.effects.push(permit.into_effect());
        }
    }
}

/// Whether the member leaves first, without waiting for the others. A missing probe is not enough for that.
pub(super) fn is_out(draft: &Draft<'_>, pod: SlotName) -> bool {
    draft.model.health(pod).is_down || draft.model.finding(pod).is_inactive()
}
