//! Changes that somebody else has made to the members, for example with `etcdctl`.
//!
//! etcd's member list decides. A member that was removed by hand can never run again with
//! its id, so the pod gets a new member on its volume. A member that was added by hand
//! with a pod's peer URL belongs to that pod.

use etcd_launch::PodIndex;

use crate::floor::stopping;
use crate::members::joining;
use crate::model::observed::MemberSeen;
use crate::model::record::{Enrolled, Failures, Membership, Seat, StopCause};
use crate::turn::draft::Draft;

/// Updates a pod's record from a member list that is newer than the scheduler's last
/// change.
pub(crate) fn take_note(draft: &mut Draft<'_>, index: PodIndex, members: &[MemberSeen]) {
    let own = draft
        .seat(index)
        .membership
        .enrolled()
        .map(|it| it.member_id);
    if members.iter().any(|member| Some(member.member_id) == own) {
        return;
    }
    let peer_url = draft.peer_url(index);
    let successor = peer_url
        .as_ref()
        .and_then(|url| joining::new_member_at(draft, index, members, url));
    let was_added =
        draft.seat(index).membership == Membership::Absent && successor.is_some();
    if own.is_none() && !was_added {
        return;
    }
    let superseded = draft.record.ids_of(index);
    let seat = draft.seat_mut(index);
    seat.superseded.extend(superseded);
    seat.duty.serve();
    seat.failures = Failures::default();
    seat.membership = match (successor, peer_url) {
        (Some(member), Some(peer_url)) => membership_of(member, peer_url),
        _ => Membership::Absent,
    };
}

/// Stops tasks whose member is no longer in the cluster. No quorum can need them.
pub(crate) fn stop_former_members(draft: &mut Draft<'_>) {
    for index in draft.seat_names() {
        if runs_as_former_member(draft.seat(index)) {
            stopping::stop_now(draft, index, StopCause::Replace);
        }
    }
}

/// Whether the running task was launched for another member than the pod has now.
pub(crate) fn runs_as_former_member(seat: &Seat) -> bool {
    let running = seat.running().filter(|launch| !launch.paused);
    let launched_as = running.and_then(|launch| launch.member_id);
    launched_as.is_some() && launched_as != seat.membership.member_id()
}

/// The membership of a pod whose member was added by hand.
fn membership_of(member: &MemberSeen, peer_url: String) -> Membership {
    let enrolled = Enrolled {
        member_id: member.member_id,
        peer_url,
        launched: false,
        // A member with a name has started and told the others its name. So its data
        // counts.
        started: !member.name.is_empty(),
    };
    if member.is_learner {
        Membership::Learner(enrolled)
    } else {
        Membership::Voter(enrolled)
    }
}
