//! The canary update strategy: one member gets the new options first. Once it is healthy, an
//! operator has to approve the update of the other members.

use super::differs;
use crate::changes;
use crate::members::launch_config;
use crate::model::assessment::Assessment;
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::state::{PersistedState, Slot};
use crate::waiting::{Cause, WaitingReason};

/// Returns why no further member is updated: the canary is not healthy yet, or no operator has
/// approved the rest of the update.
pub(super) fn obstacle(
    model: &Assessment<'_>,
    state: &PersistedState,
) -> Option<WaitingReason> {
    if !launch_config::lacks_approval(model, state) {
        return None;
    }
    let is_due = |pod| changes::is_due(model, state, PlanName::Update, pod);
    if !state.slots().names().any(is_due) {
        return None;
    }
    let is_updated = |slot: &&Slot| {
        slot.launch().is_some()
            && model.target.is_launch_config_of(slot)
            && !differs(model, slot)
    };
    let updated = state.slots().values().filter(is_updated);
    let is_unproven = |slot: &&Slot| slot.update_attempt().is_some() || !slot.votes();
    // If several members have the new options, prefer one that has proved healthy as the canary.
    let canary = updated.min_by_key(is_unproven)?;
    if is_unproven(&canary) {
        let why = Cause::Restarting(canary.name());
        return Some(WaitingReason::WaitingForOthers { why });
    }
    let part = PlanPart::phase(PlanName::Update, PhaseName::agents());
    Some(WaitingReason::AwaitsApproval { part })
}
