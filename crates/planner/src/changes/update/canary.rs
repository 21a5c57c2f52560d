//! With a canary strategy, one member gets the new options, and an operator approves the others once it is healthy.

use super::differs;
use crate::changes;
use crate::members::launch_config;
use crate::model::assessment::Assessment;
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::state::{PersistedState, Slot};
use crate::waiting::{Cause, WaitingReason};

/// Why no further member is updated: the canary has yet to prove healthy, or to be approved.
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
    let is_unproven = |slot: &&Slot| slot.updating().is_some() || !slot.votes();
    // A member that has proved healthy comes first.
    let canary = updated.min_by_key(is_unproven)?;
    if is_unproven(&canary) {
        let why = Cause::Restarting(canary.name());
        return Some(WaitingReason::WaitingForOthers { why });
    }
    let part = PlanPart::phase(PlanName::Update, PhaseName::agents());
    Some(WaitingReason::AwaitsApproval { part })
}
