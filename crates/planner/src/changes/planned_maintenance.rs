//! Moves members off agents that an operator drains in Mesos, or that have a window in the Mesos
//! maintenance schedule. The members leave as with `agent drain`, but no command is needed:
//!
//! 1. Some minutes before the window, a member moves to another agent.
//! 2. If no other agent can hold the member, its etcd stops shortly before the window, after
//!    leadership has moved to another member. etcd starts again after the window.
//!
//! Mesos itself kills the tasks of a drained agent. A member that cannot move starts again when the
//! agent is reactivated.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::changes::agents::{self, DRAIN_REPLACE_OPTIONS};
use crate::changes::{pause, replacement};
use crate::model::Model;
use crate::model::offer::{AgentFacts, AgentId};
use crate::model::state::{Initiator, ReplaceCause, Slot};
use crate::quorum_guard::plan_order;
use crate::reconcile::draft::Draft;

/// How long before a maintenance window the scheduler stops a member that cannot move.
const STOP_LEAD_TIME: Duration = Duration::from_secs(60);

/// Moves or stops at most one member whose agent is drained or due for maintenance, and resumes the
/// members whose maintenance is over.
pub(crate) fn evacuate_agents(draft: &mut Draft<'_>) {
    let agents = draft.model.observed.agents.iter().flatten();
    let agents: Vec<&AgentFacts> = agents.map(|(_, agent)| agent).collect();
    for index in draft.slot_names() {
        let placement = draft.slot(index).placement();
        let id = placement.map(|placement| &placement.agent_id);
        // Mesos does not list an agent whose host is powered off.
        let Some(agent) = agents.iter().find(|agent| Some(&agent.id) == id) else {
            continue;
        };
        if !agent.is_drained && agent.unavailable_from.is_none() {
            resume_after_window(draft, index);
        } else if agent.is_to_be_empty(draft.calendar())
            && may_leave(draft, index)
            && move_or_pause(draft, index, agent)
        {
            // Only one member leaves per pass, so that the check for the next member takes this
            // member's absence into account.
            return;
        }
    }
}

/// Whether each member on this agent is already paused or moving away, or will be before the
/// agent's maintenance window.
#[must_use]
pub fn leaves_in_time(model: &Model, agent: &AgentId) -> bool {
    let Some(agent) = model
        .observed
        .agents
        .as_ref()
        .and_then(|agents| agents.get(agent))
    else {
        return false;
    };
    let is_on_agent = |slot: &&Slot| {
        slot.placement()
            .is_some_and(|placement| placement.agent_id == agent.id)
    };
    model
        .state
        .slots()
        .values()
        .filter(is_on_agent)
        .all(|slot| {
            let is_held =
                plan_order::obstacle_to_repair(&model.state, slot.name()).is_some();
            let is_moving = agents::leaves_agent(slot.name(), slot)
                && !slot.replacement().is_cancelled();
            let was_resumed = slot.reservation_flags().left_for == agent.unavailable_from
                && slot.replacement().given_up_reason().is_none();
            let calendar = model.to_calendar(model.clock);
            let is_maintenance_pending =
                agent.is_to_be_empty(calendar) || agent.unavailable_from > Some(calendar);
            let will_leave = is_maintenance_pending
                && !was_resumed
                && agents::validate_drain(model, &agent.hostname).is_ok();
            slot.paused().is_some() || !is_held && (is_moving || will_leave)
        })
}

/// Resumes a member that was paused for a maintenance window, and forgets that window.
fn resume_after_window(draft: &mut Draft<'_>, index: SlotName) {
    let slot = draft.slot_mut(index);
    slot.update_reservation_flags(|notes| notes.left_for = None);
    if slot.is_paused_by(&Initiator::MaintenanceWindow) {
        slot.resume();
    }
}

fn may_leave(draft: &Draft<'_>, index: SlotName) -> bool {
    let (state, slot) = (&draft.state, draft.slot(index));
    let is_being_replaced = index.is_leaving()
        || state.slots().has(index.leaving())
        || slot.is_to_be_replaced();
    let is_held = plan_order::obstacle_to_repair(state, index).is_some();
    slot.votes() && slot.paused().is_none() && !is_being_replaced && !is_held
}

/// Requests the replacement of a member whose agent is due for maintenance. If the member cannot
/// move, pauses it shortly before the window. Returns whether either happened.
fn move_or_pause(draft: &mut Draft<'_>, index: SlotName, agent: &AgentFacts) -> bool {
    let now = draft.now();
    let window_start = match agent.unavailable_from {
        Some(start) if !agent.is_drained => start,
        _ => Default::default(),
    };
    let has_tried = draft.slot(index).reservation_flags().left_for == Some(window_start);
    if !has_tried
        && replacement::validate(
            draft.model,
            index,
            DRAIN_REPLACE_OPTIONS,
            ReplaceCause::Maintenance,
        )
        .is_ok()
    {
        draft
            .slot_mut(index)
            .update_reservation_flags(|notes| notes.left_for = Some(window_start));
        replacement::request_during_pass(
            draft,
            index,
            DRAIN_REPLACE_OPTIONS,
            ReplaceCause::Maintenance,
        );
        return true;
    }
    // If the member has already left for this window and its move was not given up, an operator has
    // brought it back, so it is not paused again.
    let was_resumed_by_operator =
        has_tried && draft.slot(index).replacement().given_up_reason().is_none();
    let is_due =
        !agent.is_drained && draft.calendar().plus(STOP_LEAD_TIME) >= window_start;
    if was_resumed_by_operator || !is_due || pause::judge(draft.model, index).is_err() {
        return false;
    }
    let slot = draft.slot_mut(index);
    slot.update_reservation_flags(|notes| notes.left_for = Some(window_start));
    replacement::pause_instead(slot, Initiator::MaintenanceWindow, now);
    true
}
