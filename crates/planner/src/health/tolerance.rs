//! Computes how many more voter failures the cluster tolerates, from etcd's member list and the
//! peer links between the members.

use etcd_launch::SlotName;

use crate::health::{assess, defragmenting, links, quorum};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::state::UnmanagedMember;

fn healthy_voters(model: &Assessment<'_>) -> Vec<SlotName> {
    let mut voters = quorum::voters(&model.state);
    voters.retain(|pod| model.status(*pod).is_serving());
    voters
}

/// Whether all healthy voters have a Raft stream from this unmanaged member. This is the only
/// evidence of its health, since the scheduler does not probe unmanaged members.
pub fn is_connected(model: &Model, member: &UnmanagedMember) -> bool {
    is_connected_to_all_healthy_voters(&assess(model), member)
}

/// Like [`is_connected`], for a caller that already has an assessment.
pub(crate) fn is_connected_to_all_healthy_voters(
    model: &Assessment<'_>,
    member: &UnmanagedMember,
) -> bool {
    let healthy = healthy_voters(model);
    !healthy.is_empty()
        && healthy
            .iter()
            .all(|pod| links::is_up(model, *pod, member.member_id))
}

/// Returns the size of the largest group of voters that can all reach each other, among `pods` and
/// the connected unmanaged voters.
pub(crate) fn largest_connected_group(
    model: &Assessment<'_>,
    pods: &[SlotName],
) -> usize {
    let Some((first, rest)) = pods.split_first() else {
        return model
            .state
            .unmanaged_voters()
            .filter(|member| is_connected_to_all_healthy_voters(model, member))
            .count();
    };
    let reachable_from_first: Vec<SlotName> = rest
        .iter()
        .copied()
        .filter(|pod| !links::are_partitioned(model, *first, *pod))
        .collect();
    let with_first = 1 + largest_connected_group(model, &reachable_from_first);
    if reachable_from_first.len() == rest.len() {
        with_first
    } else {
        with_first.max(largest_connected_group(model, rest))
    }
}

/// Returns how many more voters may fail while a majority of the voters can still reach each other.
pub fn tolerated_failures(model: &Model) -> usize {
    let model = &assess(model);
    let needed = quorum::majority(quorum::voter_count(&model.state));
    // A member that is being defragmented does not count, since its last answer predates the
    // defragmentation.
    let defragmenting_pod = defragmenting::busy(model, &model.state, model.clock);
    let mut voters = healthy_voters(model);
    voters.retain(|pod| Some(*pod) != defragmenting_pod);
    largest_connected_group(model, &voters).saturating_sub(needed)
}
