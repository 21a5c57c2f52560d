//! Takes in what the scheduler has seen by itself.

use crate::changes::defragment;
use crate::changes::lifecycle::adoption;
use crate::changes::restore::retained;
use crate::health::history;
use crate::model::Model;
use crate::model::event::Event;
use crate::model::observation::{MonotonicTime, Observation};

impl Model {
    /// Applies an observation that began `at` that time, and reaches the model `now`.
    pub fn observe(
        &mut self,
        observation: Observation,
        at: MonotonicTime,
        now: MonotonicTime,
    ) {
        self.advance_clock(now.timestamp());
        let began = at.timestamp();
        let spans_pause = began < self.evidence.host.resumed_at();
        let mut event = None;
        match observation {
            // A timeout or a delay is then the scheduler's own, and an answer is as old as the pause.
            Observation::Probe(..)
            | Observation::SlowRead(..)
            | Observation::ClientCheck(..)
                if spans_pause => {}
            Observation::Pause => history::record_pause(self, began),
            Observation::HostError(cause) => {
                self.evidence.host.error = Some((began, cause))
            }
            Observation::ClientCheck(pod, result) => {
                history::record_client_check(self, pod, began, result)
            }
            Observation::History(reading) => {
                defragment::record_reading(self, reading, began)
            }
            Observation::Backups(backups) => {
                self.inventory.backups = backups;
                self.inventory.backups_reported_at = self.clock;
            }
            Observation::Reservations(places) => adoption::take_in_late(self, places),
            Observation::SnapshotPrecedes(version) => {
                self.inventory.snapshot_precedes = Some(version)
            }
            Observation::VolumeUploaded(secret, result) => {
                retained::record_upload(self, &secret, result)
            }
            Observation::VolumeBackups(checks) => retained::record_checks(self, &checks),
            Observation::Tasks(list) => self.inventory.labels.record(list, began),
            Observation::RecoveredAgents(agents) => {
                self.evidence.recovered_agents = Some((began, agents))
            }
            other => event = other.into_event(at),
        }
        self.apply(event.unwrap_or(Event::Tick), now.timestamp());
    }
}
