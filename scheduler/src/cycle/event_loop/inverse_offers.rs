//! Tells Mesos whether the members leave an agent before its maintenance.
//!
//! The planner acts on the maintenance schedule, which a master with ACLs may hide without an error. So an inverse
//! offer is accepted only once the schedule has its window.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_planner::changes::planned_maintenance::leaves_in_time;
use etcd_planner::model::offer::AgentId;
use etcd_planner::{Model, Timestamp};
use mesos_v1::scheduler::Call;
use mesos_v1::v1;

use crate::adapters::mesos::translate::offers::absence;

/// Mesos shows the last answer, which must not be out of date for long.
const ASK_AGAIN_AFTER_SECONDS: f64 = 5.0;

/// Mesos stops asking when a window is cancelled, and says nothing else.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(20);

/// The first one may have been read before the window was scheduled.
const HIDDEN_AFTER_SCHEDULES: u32 = 2;

#[derive(Default)]
pub(super) struct InverseOffers {
    pub(super) unanswered: Vec<v1::InverseOffer>,
    unlisted: BTreeMap<AgentId, UnlistedWindow>,
}

#[derive(Default)]
struct UnlistedWindow {
    schedules_read: u32,
    offered_at: Timestamp,
}

impl InverseOffers {
    pub(super) fn record_schedule_read(&mut self) {
        for window in self.unlisted.values_mut() {
            window.schedules_read = window.schedules_read.saturating_add(1);
        }
    }

    pub(super) fn take_answers(&mut self, model: &Model, now: Timestamp) -> Vec<Call> {
        let mut calls = Vec::new();
        for offer in std::mem::take(&mut self.unanswered) {
            match self.is_accepted(&offer, model, now) {
                Some(true) => calls.push(Call::accept_inverse_offers(
                    vec![offer.id],
                    ASK_AGAIN_AFTER_SECONDS,
                )),
                Some(false) => calls.push(Call::decline_inverse_offers(
                    vec![offer.id],
                    ASK_AGAIN_AFTER_SECONDS,
                )),
                None => self.unanswered.push(offer),
            }
        }
        self.unlisted.retain(|agent, window| {
            !has_window(model, agent) && now.since(window.offered_at) < FORGOTTEN_AFTER
        });
        calls
    }

    /// `None` until the schedule has been read.
    fn is_accepted(
        &mut self,
        offer: &v1::InverseOffer,
        model: &Model,
        now: Timestamp,
    ) -> Option<bool> {
        let agent = AgentId(offer.agent_id.as_ref()?.value.clone());
        if absence(&offer.unavailability, now).is_none() {
            // The window is over, and nobody moves for it.
            return Some(false);
        }
        if has_window(model, &agent) {
            return Some(leaves_in_time(model, &agent));
        }
        let window = self.unlisted.entry(agent).or_default();
        window.offered_at = now;
        (window.schedules_read >= HIDDEN_AFTER_SCHEDULES).then_some(false)
    }

    /// Whether Mesos announces a maintenance window that its schedule does not show.
    pub(super) fn is_schedule_hidden(&self) -> bool {
        let mut windows = self.unlisted.values();
        windows.any(|window| window.schedules_read >= HIDDEN_AFTER_SCHEDULES)
    }
}

fn has_window(model: &Model, agent: &AgentId) -> bool {
    let facts = model
        .observed
        .agents
        .as_ref()
        .and_then(|agents| agents.get(agent));
    facts.is_some_and(|facts| facts.unavailable_from.is_some())
}
