//! Applies an accepted operator command to the persisted state. Later passes of the planner do the
//! actual work.

use etcd_launch::SlotName;

use crate::changes::lifecycle::{reseed, switching};
use crate::changes::volumes::{release, save};
use crate::changes::{
    agents, defragment, pause, replacement, restart, shutdown, uninstall,
};
use crate::commands::{operations, plan_commands};
use crate::model::Model;
use crate::model::command::Command;
use crate::model::plan_command::PlanCommand;
use crate::model::retries::Call;
use crate::model::state::{
    Initiator, MaintenanceRequest, PreviousTargets, ReplaceCause, RestartRequest,
    RestoreRequest, Slot, TargetId,
};
use crate::model::target::Target;
use crate::model::time::Timestamp;

impl Model {
    pub(super) fn apply_command(
        &mut self,
        command: Command,
        requester: &str,
        now: Timestamp,
    ) {
        let before = self.state.clone();
        self.change_state(command.clone(), requester.to_owned(), now);
        operations::start(&mut self.state, &before, &command, requester, now);
    }

    fn change_state(&mut self, command: Command, by: String, now: Timestamp) {
        match command {
            Command::RestartPod { pod } => {
                restart::request(self, pod, RestartRequest::Normal)
            }
            Command::ForceRestartPod { pod } => {
                restart::request(self, pod, RestartRequest::Forced)
            }
            Command::ReplacePod { pod, how } => self.change_slot(pod, |slot| {
                replacement::request(slot, how, ReplaceCause::Operator, now);
            }),
            Command::ReplacePodOn { pod, host, force } => {
                replacement::destination::request(self, pod, &host, force, now)
            }
            Command::CancelReplace { pod } => replacement::cancel(&mut self.state, pod),
            Command::AgentGone { host } => agents::mark_host_gone(&mut self.state, &host),
            Command::DrainAgent { host } => agents::drain(self, &host, &by, now),
            Command::PausePod { pod } => {
                self.change_slot(pod, |slot| slot.pause(Initiator::Operator(by), now))
            }
            Command::ResumePod { pod } => self.change_slot(pod, pause::resume),
            Command::TellPlan { verb, part } => {
                plan_commands::carry_out(self, &PlanCommand { verb, part, by }, now)
            }
            Command::Maintain {
                pod,
                keep_revisions,
            } => {
                let request = MaintenanceRequest {
                    pod,
                    keep_revisions,
                    by,
                };
                defragment::ask(&mut self.state, &request, now);
            }
            Command::StopCluster { force } => {
                shutdown::request_stop(&mut self.state, by, force, now)
            }
            Command::StartCluster => shutdown::request_start(&mut self.state, now),
            Command::Uninstall {
                skip_lost_agents, ..
            } => uninstall::ask(&mut self.state, by, skip_lost_agents, now),
            Command::Restore {
                backup,
                deletes_old,
                without_saving,
                fenced,
            } => {
                let request = RestoreRequest {
                    deletes_old_data: deletes_old,
                    without_saving,
                    ..self.restore_request(by, &fenced, now)
                };
                switching::request_restore(&mut self.state, backup, request);
            }
            Command::Reseed { pod, fenced } => {
                let request = self.restore_request(by, &fenced, now);
                reseed::request(self, pod, request);
            }
            Command::DiscardVolumes { pod } => {
                release::discard(self, pod);
            }
            // Ignore a refusal: it changes nothing, and the command's validation has already
            // reported it.
            Command::SaveVolumes { pod } => drop(save::request(self, pod)),
            Command::DiscardKeptData => self.state.discard_replaced(),
            Command::ChangeTarget {
                id,
                target,
                previous,
                ..
            } => self.change_target(id, *target, previous),
            // These commands are only validated, and change no state.
            Command::AwaitTarget
            | Command::AnnounceUpdate(_)
            | Command::MayDeleteHost { .. }
            | Command::FreeReservation { .. } => {}
        }
    }

    fn restore_request(
        &self,
        requester: String,
        fenced: &[SlotName],
        now: Timestamp,
    ) -> RestoreRequest {
        let slots = fenced
            .iter()
            .filter_map(|name| self.state.slots().get(*name));
        RestoreRequest {
            fenced: slots.map(Slot::id).collect(),
            ..RestoreRequest::new(Initiator::Operator(requester), now)
        }
    }

    pub(super) fn change_slot(&mut self, pod: SlotName, change: impl FnOnce(&mut Slot)) {
        if let Some(slot) = self.state.slots_mut().get_mut(pod) {
            change(slot);
        }
    }

    /// Switches to a new target configuration, and clears the errors and retry counts that belong
    /// to the previous one.
    fn change_target(&mut self, id: TargetId, target: Target, previous: PreviousTargets) {
        self.observed.target_since = self.clock;
        let switches_tls = self.target.tls != target.tls;
        self.state.change_target(id.clone(), previous, switches_tls);
        self.target_id = id;
        self.target = target;
        self.skip_finished_upgrade_steps();
        self.observed.target_errors.clear();
        self.observed.set_since.clear();
        for call in [Call::Snapshot, Call::Downgrade, Call::SwitchAuthentication] {
            self.retries.calls.remove(&call);
        }
        self.observed.authentication.last_refusal = None;
    }
}
