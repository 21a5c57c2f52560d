//! What the end of a launch means: launch again in the same place, or give up the place, the member
//! or both.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::health::quorum;
use crate::members::giving_up::{abandon_placement, avoid, is_data_needed, lose_member};
use crate::model::state::{EndKind, PlacementStage};
use crate::turn::draft::Draft;
use crate::waiting::Cause;

/// After a member has been healthy for this long, its failures are forgotten.
pub(crate) const STEADY_AFTER: Duration = Duration::from_secs(60);

/// Decides what to do about launches that have ended and places that are gone.
pub(crate) fn settle(draft: &mut Draft<'_>) {
    for index in draft.slot_names() {
        let slot = draft.slot_mut(index);
        if slot
            .placement()
            .is_some_and(|placement| placement.stage == PlacementStage::GivenUp)
        {
            slot.forget_launch();
            let why = &Cause::AgentMarkedGone.to_string();
            abandon_placement(draft, index, why);
            lose_member(draft, index, why);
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
            EndKind::DataMissing => give_up_missing_data(draft, index, &end.why),
            EndKind::PlaceUnusable => leave_unusable_place(draft, index, &end.why),
            EndKind::AgentGivenUp => {
                slot.forget_launch();
                let why = Cause::AgentGone {
                    why: end.why.clone(),
                }
                .to_string();
                abandon_placement(draft, index, &why);
                lose_member(draft, index, &why);
            }
        }
    }
}

/// The member is removed if the others have a quorum, and returns if they lose it before that.
fn give_up_missing_data(draft: &mut Draft<'_>, index: SlotName, why: &str) {
    if is_data_needed(draft, index) {
        return;
    }
    let slot = draft.slot_mut(index);
    slot.forget_launch();
    slot.clear_failures();
    super::giving_up::lose_member_revocably(draft, index, why);
}

/// Leaves a place where nothing was started. The pod tries other agents first.
fn leave_unusable_place(draft: &mut Draft<'_>, index: SlotName, why: &str) {
    let slot = draft.slot_mut(index);
    slot.forget_launch();
    if let Some(placement) = slot.placement() {
        let agent_id = placement.agent_id.clone();
        avoid(draft, agent_id, why);
    }
    abandon_placement(draft, index, why);
    lose_member(draft, index, why);
}

/// Notes healthy pods. The first time completes their deployment. After some time their
/// failures are forgotten.
pub(crate) fn note_healthy_pods(draft: &mut Draft<'_>) {
    for index in draft.slot_names() {
        if !draft.status(index).is_serving() {
            continue;
        }
        let steady = quorum::has_answered_for(draft, index, STEADY_AFTER);
        let slot = draft.slot_mut(index);
        slot.complete_deployment();
        if steady {
            slot.clear_failures();
        }
    }
}
