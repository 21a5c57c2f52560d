//! Repairs a record in which a formed cluster has no member. Releases before 1.5.0 could write one after a member
//! list from another etcd.
//!
//! etcd never removes its last voter, so that record is wrong. The members start again on their own data, as after
//! a power cut. One that really was removed can neither vote nor lead, and their list then shows that.

use etcd_launch::SupersededIdentity;

use crate::model::record::{Enrolled, Membership};
use crate::turn::draft::Draft;

pub(crate) fn reinstate_members(draft: &mut Draft<'_>) {
    let record = &draft.record;
    let cluster = record
        .cluster
        .incarnation()
        .filter(|_| record.cluster.is_formed());
    let Some(cluster_id) = cluster.map(|cluster| cluster.cluster_id) else {
        return;
    };
    if record.seats.values().any(|seat| seat.membership.has_vote()) {
        return;
    }
    for pod in draft.seat_names() {
        let peer_url = draft.peer_url(pod);
        let seat = draft.seat_mut(pod);
        // Only a voter confirms its position.
        let voter_id = seat.reached.map(|reached| reached.member_id);
        let member_id = seat
            .launch
            .as_ref()
            .and_then(|launch| launch.member_id)
            .or(voter_id);
        let (Some(member_id), Some(peer_url), Membership::Absent) =
            (member_id, peer_url, &seat.membership)
        else {
            continue;
        };
        if !seat.superseded.remove(&SupersededIdentity {
            cluster_id,
            member_id,
        }) {
            continue;
        }
        let is_voter = voter_id == Some(member_id);
        let enrolled = Enrolled {
            member_id,
            peer_url,
            launched: true,
            started: is_voter,
        };
        seat.membership = if is_voter {
            Membership::Voter(enrolled)
        } else {
            Membership::Learner(enrolled)
        };
        draft.record.unmanaged.clear();
        draft.wants_declined_offers = true;
    }
}
