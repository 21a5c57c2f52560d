//! Decides what follows when a member's task has ended: launch it again on the same reservation, or
//! give up the reservation, the member, or both.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::health::quorum;
use crate::members::giving_up::{abandon_placement, avoid, is_data_needed, lose_member};
use crate::model::state::{EndKind, PlacementStage};
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;

/// After a member has been healthy for this long, its count of failed launches is reset.
pub(crate) const FAILURE_RESET_PERIOD: Duration = Duration::from_secs(60);

/// Handles each slot whose task has ended or whose agent was marked as gone, and gives up its
/// reservation or its member where necessary.
pub(crate) fn handle_ended_launches(draft: &mut Draft<'_>) {
    for pod in draft.slot_names() {
        let slot = draft.slot_mut(pod);
        if slot
            .placement()
            .is_some_and(|placement| placement.stage == PlacementStage::GivenUp)
        {
            slot.forget_launch();
            let why = &Cause::AgentMarkedGone.to_string();
            abandon_placement(draft, pod, why);
            lose_member(draft, pod, why);
            continue;
        }
        let Some(end) = slot.last_end().cloned() else {
            continue;
        };
        match end.kind {
            EndKind::Asked
            | EndKind::Failed
            | EndKind::Gone
            | EndKind::TooLittleMemory { .. }
            | EndKind::DataBehind
            | EndKind::DataDamaged => {}
            EndKind::DataMissing => give_up_missing_data(draft, pod, &end.why),
            EndKind::PlaceUnusable => abandon_unusable_reservation(draft, pod, &end.why),
            EndKind::AgentGivenUp => {
                slot.forget_launch();
                let why = Cause::AgentGone {
                    why: end.why.clone(),
                }
                .to_string();
                abandon_placement(draft, pod, &why);
                lose_member(draft, pod, &why);
            }
        }
    }
}

/// Gives up a member whose executor has found no data, unless the other voters lack a quorum and
/// that data may still be needed. The member is reinstated if the others lose their quorum before
/// it is removed from etcd.
fn give_up_missing_data(draft: &mut Draft<'_>, pod: SlotName, why: &str) {
    if is_data_needed(draft, pod) {
        return;
    }
    let slot = draft.slot_mut(pod);
    slot.forget_launch();
    slot.clear_failures();
    super::giving_up::lose_member_revocably(draft, pod, why);
}

/// Abandons a reservation whose volume is unusable and on which etcd was never started. The
/// scheduler prefers other agents for the pod's next reservation.
fn abandon_unusable_reservation(draft: &mut Draft<'_>, pod: SlotName, why: &str) {
    let slot = draft.slot_mut(pod);
    slot.forget_launch();
    if let Some(placement) = slot.placement() {
        let agent_id = placement.agent_id.clone();
        avoid(draft, agent_id, why);
    }
    abandon_placement(draft, pod, why);
    lose_member(draft, pod, why);
}

/// Marks each pod whose member serves as deployed, and resets its launch failures once the member
/// has answered for `FAILURE_RESET_PERIOD`.
pub(crate) fn record_healthy_pods(draft: &mut Draft<'_>) {
    for pod in draft.slot_names() {
        if !draft.status(pod).is_serving() {
            continue;
        }
        let steady = quorum::has_answered_for(draft, pod, FAILURE_RESET_PERIOD);
        let slot = draft.slot_mut(pod);
        slot.complete_deployment();
        if steady {
            slot.clear_failures();
        }
    }
}
