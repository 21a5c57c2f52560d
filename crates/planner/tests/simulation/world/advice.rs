//! A simulated operator who carries out the actions of the remedies in `status`, if their
//! preconditions hold in the simulation.

use etcd_conditions::{Action, Code, Condition, Precondition, Remedy};
use etcd_launch::SlotName;
use etcd_planner::changes::volumes::save;
use etcd_planner::model::state::VolumeFault;
use etcd_planner::status::command_for;

use super::shut_out::ADVISED_OPERATOR;
use super::{TaskPhase, World};

impl World {
    /// Checks that every command that the conditions advise would be accepted in the current state.
    pub(super) fn check_advice(&self, conditions: &[Condition]) -> Result<(), String> {
        for condition in conditions
            .iter()
            .filter(|condition| condition.is_work_or_health())
        {
            let remedy_actions =
                visible_remedies(condition).flat_map(|remedy| &remedy.actions);
            let candidate_actions = condition
                .candidates
                .iter()
                .filter_map(|row| row.action.as_ref());
            for action in remedy_actions.chain(candidate_actions) {
                if let Some(why) = self.refusal_of(action) {
                    return Err(format!(
                        "the advice of {:?} is refused: {why}",
                        condition.to_string()
                    ));
                }
            }
        }
        Ok(())
    }

    fn refusal_of(&self, action: &Action) -> Option<String> {
        if let Action::SaveVolume { pod } = action {
            let refusal = save::request(&mut self.model.clone(), pod.0).err()?;
            return Some(refusal.to_string());
        }
        let refusal = command_for(action)?
            .validate(&self.model, String::new())
            .err()?;
        Some(refusal.to_string())
    }

    /// Applies the first remedy of `condition` that is applicable and changes something. Returns
    /// whether there was such a remedy.
    pub(super) fn follow_advice(&mut self, condition: &Condition) -> bool {
        for remedy in visible_remedies(condition) {
            let is_futile = matches!(remedy.actions.last(), Some(Action::SaveVolume { pod }) if self.has_unreadable_volume(pod.0));
            if !is_futile
                && self.precondition_holds(remedy)
                && self.permanent.is_worth_trying(remedy)
                && self.apply_remedy(remedy, condition)
            {
                self.note(|| format!("the operator follows: {}", remedy.text));
                return true;
            }
        }
        false
    }

    pub(super) fn agent_at(&self, host: &str) -> Option<usize> {
        self.agents
            .iter()
            .position(|agent| agent.host == host || agent.id.0 == host)
    }

    fn precondition_holds(&self, remedy: &Remedy) -> bool {
        match &remedy.only_if {
            Some(Precondition::HostLost { .. }) if self.reader.waits_for_hosts => false,
            Some(Precondition::HostLost { host }) => self
                .agent_at(host)
                .is_some_and(|agent| self.agents[agent].is_dead),
            Some(Precondition::NoProgress { pod }) => {
                let launch = self
                    .model
                    .state
                    .slots()
                    .get(pod.0)
                    .and_then(|slot| slot.running());
                let task = launch.and_then(|launch| self.tasks.get(&launch.task_id));
                task.is_some_and(|task| matches!(task.phase, TaskPhase::Up { .. }))
            }
            // A warning about crashes stays after the crashes have ended, so use a last resort only
            // while something is still wrong.
            Some(Precondition::NothingElseHelps) => {
                self.permanent.has_any() || !self.is_converged()
            }
            Some(Precondition::NeverHadData) => self.formed.is_empty(),
            _ if remedy.actions.contains(&Action::DiscardKeptData) => {
                self.stored.unsaved_clusters().all(|replaced| {
                    self.surviving_wals(replaced.cluster_id).all(|wal| {
                        wal.log <= self.scheduled_backup_writes(replaced.cluster_id)
                    })
                })
            }
            _ => true,
        }
    }

    /// Carries out the actions of `remedy`. Returns false if nothing was changed, for example
    /// because the remedy only advises reading logs.
    fn apply_remedy(&mut self, remedy: &Remedy, condition: &Condition) -> bool {
        for action in &remedy.actions {
            match action {
                Action::RepairHost { host }
                    if !self.repair_host(host, remedy, condition) =>
                {
                    return false;
                }
                Action::OpenPeerPort { from, to } => {
                    self.hidden.unblocked_at = Some(self.tick);
                    let [from, to] = [from, to]
                        .map(|host| self.url_host_part(self.agent_at(host).unwrap()));
                    return self
                        .etcd
                        .blocks
                        .extract_if(.., |block| block.covers(&from, &to))
                        .count()
                        > 0;
                }
                Action::RemoveMember { member_id } => {
                    let id = member_id.parse().unwrap();
                    return self
                        .with_quorum(|cluster| {
                            cluster
                                .members
                                .remove(&id)
                                .map(drop)
                                .ok_or_else(String::new)
                        })
                        .is_ok();
                }
                Action::SaveVolume { pod } => {
                    self.check_advised_command(action);
                    return self.save_volumes(pod.0);
                }
                Action::CancelUpdate => return self.cancel_update(),
                Action::ReplaceCertificate { .. } => {
                    return !std::mem::take(
                        &mut self.hidden.agents_with_expired_certificate,
                    )
                    .is_empty();
                }
                Action::AddAgent
                    if self.agents.iter().filter(|agent| !agent.is_dead).count() < 10 =>
                {
                    self.add_an_agent();
                    return true;
                }
                _ => {}
            }
            if let Some(command) = command_for(action)
                && let Ok((event, _)) =
                    command.validate(&self.model, ADVISED_OPERATOR.into())
            {
                self.check_advised_command(action);
                self.inbox.push(event);
                return true;
            }
        }
        false
    }

    /// Lets the operator repair the volumes on `host`. Returns whether the repair has worked.
    fn repair_host(
        &mut self,
        host: &str,
        remedy: &Remedy,
        condition: &Condition,
    ) -> bool {
        // The operator sometimes declines the repair, so that the alternative remedy, a
        // replacement, is tested too.
        let declines = [Code::BackOff, Code::VolumeUnusable].contains(&condition.code)
            && self.chance.once_in(2);
        let is_reachable = |agent: &usize| {
            !self.agents[*agent].is_dead || condition.code == Code::VolumeUnwritable
        };
        let Some(agent) = self
            .agent_at(host)
            .filter(is_reachable)
            .filter(|_| !declines)
        else {
            return false;
        };
        self.repair_volumes(agent);
        remedy.actions.iter().all(|action| match action {
            Action::RestartPod { pod }
                if self.model.state.volume_fault(pod.0) == Some(VolumeFault::Missing) =>
            {
                self.has_wal(pod.0)
            }
            Action::SaveVolume { pod } => {
                let volumes =
                    etcd_planner::status::volumes::rows(&self.model).into_iter();
                let left_volumes = volumes
                    .filter(|row| row.slot.is_none())
                    .map(|row| row.volume);
                let mut pod_volumes = left_volumes.filter(|volume| {
                    volume.pod().slot() == pod.0 && volume.placement().hostname.0 == host
                });
                pod_volumes.all(|volume| {
                    let reservation = self.agents[agent].reserved.get(volume.id());
                    reservation.is_some_and(|reservation| !reservation.volumes.is_empty())
                })
            }
            _ => true,
        })
    }

    fn has_wal(&self, pod: SlotName) -> bool {
        let id = self.model.state.reservation_of(pod);
        let reservation = self.agents.iter().find_map(|agent| agent.reserved.get(id?));
        reservation.is_some_and(|reservation| {
            reservation.volumes.values().any(|disk| disk.wal.is_some())
        })
    }
}

/// Returns the remedies that operators are shown: all before the first one that would be refused.
fn visible_remedies(condition: &Condition) -> impl Iterator<Item = &Remedy> {
    condition
        .remedies
        .iter()
        .take_while(|remedy| remedy.refused.is_none())
}
