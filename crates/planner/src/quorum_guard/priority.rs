//! The priority among concurrent changes to members. It decides which change gets a contested
//! agent, and which passes the quorum guard first.

use etcd_launch::SlotName;

use crate::model::state::Membership;
use crate::reconcile::draft::Draft;

/// The priority of a change to a pod's member, from the highest to the lowest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    /// The pod's voter is down or lost. etcd adds no member until that is resolved, so any other
    /// change that went first could wait forever.
    Repair,
    /// A member of the pod is joining or leaving.
    InProgress,
    /// The change has not begun, and repairs nothing.
    New,
}

impl Priority {
    pub(crate) fn for_pod(draft: &Draft<'_>, pod: SlotName) -> Priority {
        let slot = draft.slot(pod);
        let has_old_member = !pod.is_leaving() && draft.state.slots().has(pod.leaving());
        let is_missing = slot.is_deployed() && !has_old_member && !slot.votes();
        let is_voter_down =
            slot.membership().has_vote() && draft.model.health(pod).is_down;
        let is_joining = !slot.votes() && *slot.membership() != Membership::Absent;
        if is_missing || is_voter_down {
            Priority::Repair
        } else if has_old_member || is_joining || slot.replacement().method().is_some() {
            Priority::InProgress
        } else {
            Priority::New
        }
    }
}
