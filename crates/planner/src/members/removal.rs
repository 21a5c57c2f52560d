//! Members that have to leave although they may be healthy.

use std::time::Duration;

use etcd_launch::PodIndex;

use crate::floor::stopping;
use crate::health::member_list;
use crate::model::overrides::PlanName;
use crate::places::giving_back;
use crate::turn::draft::Draft;
use crate::words::{Cause, WaitingReason};

/// Whether a member has to leave even if it is healthy: the target does not want its pod,
/// its successor has joined, or its predecessor stays.
pub(crate) fn is_due(draft: &Draft<'_>, index: PodIndex) -> bool {
    !draft.model.target.wants(index)
        || has_been_succeeded(draft, index)
        || is_not_needed(draft, index)
}

/// Whether a healthy voter is not needed, because an operator keeps the member that it was to
/// replace.
pub(crate) fn is_not_needed(draft: &Draft<'_>, index: PodIndex) -> bool {
    let old = draft.record.seats.get(index.leaving());
    !index.is_leaving()
        && old.is_some_and(|old| old.duty.stays())
        && draft.status(index).is_serving()
}

/// Why such a member leaves, for operators.
pub(crate) fn reason(draft: &Draft<'_>, index: PodIndex) -> String {
    if !draft.model.target.wants(index) {
        DECOMMISSIONED.to_owned()
    } else if is_not_needed(draft, index) {
        Cause::OldMemberStays.into()
    } else {
        "its successor has joined".to_owned()
    }
}

/// Whether such a member may be removed now. All members must be healthy, and another one
/// must lead.
///
/// The member is removed while it runs, and stopped afterwards. With two voters, stopping
/// one first would cost quorum.
pub(crate) fn may_remove(draft: &mut Draft<'_>, index: PodIndex) -> bool {
    let overrides = &draft.record.overrides;
    if !draft.model.target.wants(index)
        && let Some(found) = overrides.interruption_over(PlanName::Decommission, index)
    {
        let reason = found.into();
        draft.wait(index, reason);
        return false;
    }
    // A member that is down leaves without waiting for the others.
    let is_well = draft.status(index).is_serving();
    if is_well && let Some(why) = member_list::unsettled(draft) {
        draft.wait(index, WaitingReason::WaitingForOthers { why });
        draft.wake_in(Duration::from_secs(1));
        return false;
    }
    !stopping::move_leader_away(draft, index)
}

/// Why a member leaves that the target no longer wants.
pub(crate) const DECOMMISSIONED: &str = "the service is to have fewer members";

/// Whether a leaving member is no longer needed, because its successor votes and has proved
/// itself. An operator may want to keep it all the same.
pub(crate) fn has_been_succeeded(draft: &Draft<'_>, index: PodIndex) -> bool {
    let successor = index.successor();
    let seat = draft.record.seats.get(successor);
    index.is_leaving()
        && !draft.seat(index).duty.stays()
        && giving_back::has_proved_itself(draft, successor)
        && member_list::lagging(draft.model).is_none()
        && seat.is_some_and(|seat| seat.membership.has_vote())
}
