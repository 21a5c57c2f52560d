//! Applies the scheduler's own observations, such as probe results and backup listings, to the
//! model.

use etcd_launch::SlotName;

use crate::changes::lifecycle::adoption;
use crate::changes::{authentication, defragment};
use crate::health::defragmenting::DEFRAGMENT_AGAIN_AFTER;
use crate::health::{answers, history, quorum};
use crate::members::reached;
use crate::model::Model;
use crate::model::evidence::ClientCheckError;
use crate::model::observation::{MonotonicTime, Observation};
use crate::model::observed::{HashRound, Probe};
use crate::placement::spare_copy;

impl Model {
    /// Applies an observation to the model. `at` is when the observation began, and `now` is when
    /// it arrived.
    pub fn observe(
        &mut self,
        observation: Observation,
        at: MonotonicTime,
        now: MonotonicTime,
    ) {
        self.advance_clock(now.timestamp());
        let began = at.timestamp();
        let spans_pause = began < self.observed.host.resumed_at();
        match observation {
            // Ignore measurements that began before the scheduler resumed from being suspended. A
            // timeout or delay would be the scheduler's own, and an answer would be stale.
            Observation::Probe(..)
            | Observation::SlowRead(..)
            | Observation::ClientCheck(..)
            | Observation::Overload
            | Observation::ProbeDiscarded(_)
                if spans_pause => {}
            Observation::Pause => history::record_pause(self, began),
            Observation::Overload => self.observed.host.overloaded_at = Some(self.clock),
            Observation::ProbeDiscarded(pod) => {
                history::record_discarded_probe(self, pod, began)
            }
            Observation::HostError(cause) => {
                self.observed.host.error = Some((began, cause))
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
            Observation::Reservations(found) => {
                adoption::retain_unknown_volumes(self, found)
            }
            Observation::SnapshotPrecedes(version) => {
                self.inventory.snapshot_target_version = Some(version)
            }
            Observation::VolumeBackups(checks) => {
                spare_copy::apply_backup_deletions(self, &checks);
                self.inventory.known_backups.record_checks(checks);
            }
            Observation::BackupProof(proof) => {
                spare_copy::apply_backup_deletions(self, proof.checks());
                self.inventory.known_backups.record_proof(proof);
            }
            Observation::Tasks(list) => {
                self.inventory.task_list.store_result(list, began)
            }
            Observation::RecoveredAgents(agents) => {
                self.observed.recovered_agents = Some((began, agents))
            }
            Observation::Probe(pod, answer) => {
                self.apply_probe(pod, Probe { at: began, answer })
            }
            Observation::SlowRead(pod, duration) => {
                let result = Err(ClientCheckError::Stalled(duration));
                history::record_client_check(self, pod, self.clock, result)
            }
            Observation::AnnouncedRestart(pod) => {
                history::record_announced_restart(self, pod)
            }
            Observation::Revision(revision) => reached::record_revision(self, revision),
            Observation::Authentication(state) => {
                authentication::record_reading(self, began, state)
            }
            Observation::Hashes(revision, hashes) => {
                self.observed.hashes = Some(HashRound {
                    at: began,
                    revision,
                    hashes,
                })
            }
        }
        self.update_derived_state(self.clock);
    }

    fn apply_probe(&mut self, pod: SlotName, mut probe: Probe) {
        if !self.runs(pod) {
            // The probe result is late: the member has since been replaced or has left.
            return;
        }
        let probed_reservation = self.state.reservation_of(pod).cloned();
        if let Ok(answer) = &probe.answer {
            adoption::learn_members(self, answer, self.clock);
        }
        if self.state.reservation_of(pod) != probed_reservation.as_ref() {
            // The member list in this answer has given the slot's name to another reservation, so
            // the result does not belong to this slot.
            return;
        }
        answers::validate(self, pod, &mut probe);
        if let Ok(answer) = &probe.answer {
            reached::note_answer(self, pod, answer, self.clock);
            self.state.set_volume_fault(pod, None);
            self.change_slot(pod, |slot| {
                slot.update_reservation_flags(|it| it.host_gone = false)
            });
        }
        history::record_probe(self, pod, probe);
        self.expire_leader_transfer_requests();
    }

    /// Forgets the request to transfer leadership away from a member once another member leads, so
    /// that the request can be repeated if it leads again.
    ///
    /// For a member that is not being stopped, the request also expires in time for the next
    /// attempt to defragment it.
    fn expire_leader_transfer_requests(&mut self) {
        for (pod, requested_at) in
            self.seen_by_slot(|seen| seen.leader_transfer_requested_at)
        {
            let has_moved =
                quorum::leader(self).is_some() && !quorum::leads(self, &self.state, pod);
            let is_stopping = self
                .state
                .slots()
                .get(pod)
                .is_some_and(crate::model::state::Slot::is_stop_requested);
            let has_expired =
                !is_stopping && self.clock.since(requested_at) >= DEFRAGMENT_AGAIN_AFTER;
            if has_moved || has_expired {
                self.update_seen(pod, |seen| seen.leader_transfer_requested_at = None);
            }
        }
    }
}
