//! Changes that somebody else has made to the members, for example with `etcdctl`.
//!
//! etcd's member list decides. A member that was removed by hand can never run again with
//! its id, so the pod gets a new member on its volume. A member that was added by hand
//! with a pod's peer URL belongs to that pod.

use etcd_launch::SlotName;

use crate::health::member_list;
use crate::members::joining;
use crate::model::observed::MemberSeen;
use crate::model::state::{EnrolledMember, Membership, Slot, StopCause, UnmanagedMember};
use crate::quorum_guard::stopping;
use crate::reconcile::draft::Draft;

/// Updates a pod's record from a member list that is newer than the scheduler's last
/// change.
pub(crate) fn take_note(draft: &mut Draft<'_>, index: SlotName, members: &[MemberSeen]) {
    let own = draft
        .slot(index)
        .membership()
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
        *draft.slot(index).membership() == Membership::Absent && successor.is_some();
    if own.is_none() && !was_added {
        return;
    }
    let superseded = draft.state.ids_of(index);
    let slot = draft.slot_mut(index);
    slot.supersede(superseded);
    slot.clear_failures();
    slot.observe_membership(match (successor, peer_url) {
        (Some(member), Some(peer_url)) => membership_of(member, peer_url),
        _ => Membership::Absent,
    });
}

/// Records the members of etcd's list that belong to no pod.
pub(crate) fn note_unmanaged(draft: &mut Draft<'_>) {
    let (model, slots) = (draft.model, draft.state.slots());
    // Adding a voter can cost the quorum at once, so an unconfirmed list counts unless it is outdated.
    let answers = model.all_readings();
    let applied = answers.map(|(_, answer)| answer.applied_index()).max();
    let reached = slots
        .values()
        .filter_map(|slot| Some(slot.wal_high_water_mark()?.index))
        .max();
    let Some(members) = member_list::unconfirmed(draft).filter(|_| applied >= reached)
    else {
        return;
    };
    let is_of = |slot: &Slot, member: &MemberSeen| {
        slot.membership().member_id() == Some(member.member_id)
            || slot
                .superseded()
                .iter()
                .any(|former| former.member_id == member.member_id)
            || matches!(slot.membership(), Membership::Adding { peer_url } if member.peer_urls.contains(peer_url))
    };
    let unmanaged = members
        .iter()
        .filter(|member| !slots.values().any(|slot| is_of(slot, member)));
    let unmanaged = unmanaged
        .map(|member| UnmanagedMember {
            member_id: member.member_id,
            peer_urls: member.peer_urls.clone(),
            is_voter: !member.is_learner,
        })
        .collect();
    draft.state.set_unmanaged(unmanaged);
}

/// Stops tasks whose member is no longer in the cluster. No quorum can need them.
pub(crate) fn stop_former_members(draft: &mut Draft<'_>) {
    for index in draft.slot_names() {
        if draft.slot(index).runs_as_former_member() {
            stopping::stop_at_once(draft, index, StopCause::Replace);
        }
    }
}

/// The membership of a pod whose member was added by hand.
fn membership_of(member: &MemberSeen, peer_url: String) -> Membership {
    let enrolled = EnrolledMember {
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
