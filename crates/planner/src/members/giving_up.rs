//! Gives up places and members that are lost, or that a procedure no longer needs.

use etcd_launch::SlotName;

use crate::model::offer::AgentId;
use crate::model::state::{
    AvoidedAgent, Departure, LossCause, MembersPhase, Membership, PlacementStage,
    ReplaceCause, VolumeFault, backoff_delay,
};
use crate::placement::placing::AVOIDED_IS_FORGOTTEN_AFTER;
use crate::quorum_guard::stopping;
use crate::reconcile::draft::Draft;

/// The back-off step for an agent on which a place could not be reserved: 16 seconds, so
/// that other agents can make offers.
const AVOID_FROM_STEP: u32 = 4;

/// Gives up a place that the pod never got, or has lost.
pub(crate) fn placement_vanished(draft: &mut Draft<'_>, index: SlotName, why: &str) {
    let Some(placement) = draft.slot(index).placement().cloned() else {
        return;
    };
    let was_confirmed = placement.stage == PlacementStage::Confirmed;
    if !was_confirmed {
        avoid(draft, placement.agent_id, why);
    } else if is_data_needed(draft, index) {
        return draft
            .state
            .set_volume_fault(index, Some(VolumeFault::Missing));
    }
    abandon_placement(draft, index, why);
    lose_member(draft, index, why);
}

/// Whether a voter whose data is missing keeps its place, since only its disk may be unmounted. It does
/// until the others are seen to have a quorum, and so every acknowledged write.
pub(crate) fn is_data_needed(draft: &Draft<'_>, index: SlotName) -> bool {
    // A learner may have been promoted unseen.
    let slot = draft.slot(index);
    let may_vote = slot.votes()
        || slot
            .membership()
            .enrolled()
            .is_some_and(|learner| learner.started);
    let others = draft.count_without(index);
    draft.state.cluster().is_formed() && may_vote && !others.is_majority()
}

/// Prefers other agents for a while, longer with every failure.
pub(crate) fn avoid(draft: &mut Draft<'_>, agent_id: AgentId, why: &str) {
    let now = draft.now();
    // Old entries are removed, so that the state stays small.
    draft
        .state
        .avoided_mut()
        .retain(|_, avoided| now.since(avoided.until) < AVOIDED_IS_FORGOTTEN_AFTER);
    let failures = draft
        .state
        .avoided_agents()
        .get(&agent_id)
        .map_or(0, |avoided| avoided.failures);
    let avoided = AvoidedAgent {
        failures: failures.saturating_add(1),
        until: now.plus(backoff_delay(failures.saturating_add(AVOID_FROM_STEP))),
        why: why.to_owned(),
    };
    draft.state.avoided_mut().insert(agent_id, avoided);
}

/// Takes a pod's place away and keeps it as an old place. Nothing on it is changed, since
/// it may have the newest copy of the data.
pub(crate) fn abandon_placement(draft: &mut Draft<'_>, index: SlotName, why: &str) {
    let now = draft.now();
    let present = draft.state.ids_of(index);
    let has_failed =
        draft.status(index).is_fault() && draft.slot(index).is_to_be_replaced();
    let is_hung = stopping::does_not_stop(draft, index);
    let slot = draft.slot_mut(index);
    let superseded = slot.superseded().iter().copied().chain(present).collect();
    let has_voted = match slot.membership() {
        Membership::InitialMember(enrolled) => enrolled.started,
        Membership::Voter(_) | Membership::Lost { .. } => true,
        // A member without a vote has confirmed no writes.
        Membership::Learner(_) | Membership::Adding { .. } | Membership::Absent => false,
    };
    // An initial member from an earlier attempt to form the cluster may have started there.
    let had_voter = has_voted || slot.reservation_flags().was_used;
    let is_drained = slot.replacement().cause() == Some(ReplaceCause::Drain);
    if let Some(mut volume) = slot.take_volume() {
        let placement = volume.placement_mut();
        // Without a cluster, a recovery would wait for this volume.
        if !draft.state.cluster().is_formed() {
            placement.keep_host_gone();
        }
        let is_avoided = draft
            .state
            .avoided_agents()
            .get(&placement.agent_id)
            .is_some_and(|avoided| avoided.until > now);
        if is_drained || (has_failed || is_hung) && !is_avoided {
            // Its host may be deleted at any moment, or be the cause of the fault. So others are preferred.
            let drained = AvoidedAgent {
                failures: 0,
                until: now,
                why: why.to_owned(),
            };
            let agent_id = placement.agent_id.clone();
            draft.state.avoided_mut().insert(agent_id, drained);
        }
        let volume = draft
            .state
            .leave_volume(volume, Departure::new(now, why, superseded, had_voter));
        if is_hung {
            // Its disk may hang, and so would the agent that deletes the volume.
            volume.retain_for_operator();
        }
    }
}

/// Records that a pod's member is lost for good. What follows depends on whether the
/// cluster has formed.
pub(crate) fn lose_member(
    draft: &mut Draft<'_>,
    index: SlotName,
    why: impl Into<LossCause>,
) {
    match draft.state.cluster().phase() {
        // No pod has a member id, or all ids are being cleared.
        MembersPhase::Absent | MembersPhase::Stopping => {}
        // The pod stays an initial member without a place. `bootstrap::review_attempt` decides
        // what follows.
        MembersPhase::Forming => {
            draft.slot_mut(index).forget_launch();
            abandon_placement(draft, index, &why.into().to_string());
        }
        MembersPhase::Formed => {
            let slot = draft.slot_mut(index);
            if slot.membership().enrolled().is_some() {
                slot.mark_member_lost(why);
            }
        }
    }
}

/// The same, but a voter returns if the others lose their quorum before its removal.
pub(crate) fn lose_member_revocably(
    draft: &mut Draft<'_>,
    pod: SlotName,
    why: impl Into<LossCause>,
) {
    let slot = draft.slot(pod);
    let voter = slot
        .membership()
        .enrolled()
        .filter(|_| slot.votes())
        .cloned();
    lose_member(draft, pod, why);
    draft.slot_mut(pod).allow_reinstatement(voter);
}

/// Whether a slot has no member, and no task or data to wait for.
pub(crate) fn has_left(draft: &Draft<'_>, pod: SlotName) -> bool {
    *draft.slot(pod).membership() == Membership::Absent
        && (!draft.has_task_to_stop(pod) || stopping::does_not_stop(draft, pod))
        && !draft.state.is_reseed_source(pod)
}
