//! Answers Mesos' inverse offers, which ask whether the members will leave an agent before its
//! maintenance.
//!
//! The planner acts on the maintenance schedule, which a master with ACLs may hide without
//! returning an error. So an inverse offer is accepted only once its maintenance window appears in
//! the schedule.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_planner::changes::planned_maintenance::leaves_in_time;
use etcd_planner::model::offer::AgentId;
use etcd_planner::{Model, Timestamp};
use mesos_v1::scheduler::Call;
use mesos_v1::v1;

use crate::adapters::mesos::translate::offers::absence;

/// After how many seconds Mesos should repeat an inverse offer. Mesos shows the last answer in its
/// maintenance status, so that answer must not stay outdated for long.
const REFUSE_SECONDS: f64 = 5.0;

/// How long a maintenance window that is missing from the schedule is remembered after its last
/// inverse offer. When a window is cancelled, Mesos only stops sending inverse offers, without any
/// notification.
const UNLISTED_WINDOW_TTL: Duration = Duration::from_secs(20);

/// After how many reads of the maintenance schedule a missing window counts as hidden. One read is
/// not enough, because it may have been made before the window was scheduled.
const SCHEDULE_READS_UNTIL_HIDDEN: u32 = 2;

#[derive(Default)]
pub(super) struct InverseOffers {
    pub(super) unanswered: Vec<v1::InverseOffer>,
    unlisted_windows: BTreeMap<AgentId, UnlistedWindow>,
}

/// A maintenance window that an inverse offer names, but that the schedule does not show.
#[derive(Default)]
struct UnlistedWindow {
    schedules_read: u32,
    offered_at: Timestamp,
}

impl InverseOffers {
    pub(super) fn record_schedule_read(&mut self) {
        for window in self.unlisted_windows.values_mut() {
            window.schedules_read = window.schedules_read.saturating_add(1);
        }
    }

    pub(super) fn take_answers(&mut self, model: &Model, now: Timestamp) -> Vec<Call> {
        let mut calls = Vec::new();
        for offer in std::mem::take(&mut self.unanswered) {
            match self.should_accept(&offer, model, now) {
                Some(true) => calls
                    .push(Call::accept_inverse_offers(vec![offer.id], REFUSE_SECONDS)),
                Some(false) => calls
                    .push(Call::decline_inverse_offers(vec![offer.id], REFUSE_SECONDS)),
                None => self.unanswered.push(offer),
            }
        }
        self.unlisted_windows.retain(|agent, window| {
            !has_maintenance_window(model, agent)
                && now.since(window.offered_at) < UNLISTED_WINDOW_TTL
        });
        calls
    }

    /// Returns whether to accept the inverse offer, or `None` if the answer has to wait until the
    /// maintenance schedule has been read again.
    fn should_accept(
        &mut self,
        offer: &v1::InverseOffer,
        model: &Model,
        now: Timestamp,
    ) -> Option<bool> {
        let agent = AgentId(offer.agent_id.as_ref()?.value.clone());
        if absence(&offer.unavailability, now).is_none() {
            // The maintenance window is over, so no member will move because of it.
            return Some(false);
        }
        if has_maintenance_window(model, &agent) {
            return Some(leaves_in_time(model, &agent));
        }
        let window = self.unlisted_windows.entry(agent).or_default();
        window.offered_at = now;
        let is_hidden = window.schedules_read >= SCHEDULE_READS_UNTIL_HIDDEN;
        if is_hidden {
            return Some(false);
        }
        None
    }

    /// Whether Mesos sends inverse offers for a maintenance window that the schedule does not show
    /// to this scheduler.
    pub(super) fn is_schedule_hidden(&self) -> bool {
        let mut windows = self.unlisted_windows.values();
        windows.any(|window| window.schedules_read >= SCHEDULE_READS_UNTIL_HIDDEN)
    }
}

fn has_maintenance_window(model: &Model, agent: &AgentId) -> bool {
    let facts = model
        .observed
        .agents
        .as_ref()
        .and_then(|agents| agents.get(agent));
    facts.is_some_and(|facts| facts.unavailable_from.is_some())
}
