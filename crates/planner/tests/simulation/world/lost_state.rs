//! Simulates the loss of the state store, possibly together with a teardown of the framework. The
//! next scheduler adopts the service from what the master and the members report.

use etcd_planner::model::adoption::{
    AdoptionRefusal, FoundReservation, FoundService, FoundTask,
    needs_of_found_reservation,
};
use etcd_planner::model::offer::ExecutorId;
use etcd_planner::model::state::{Holds, PlacementStage};
use etcd_planner::model::target::Network;
use etcd_planner::{adopt, adopt_allowing_minority};

use super::*;

/// While faults are injected, the state is lost with a chance of one in this many per tick.
pub(super) const LOST_ONCE_IN: u64 = 80;

const USER: &str = "root";

pub(super) fn cluster_and_member_ids(identity: &Identity) -> SupersededIdentity {
    SupersededIdentity {
        cluster_id: identity.cluster_id,
        member_id: identity.member_id,
    }
}

/// Returns the identity of the member that a launch runs on `disk`. A scheduler that has lost its
/// state knows no token and perhaps no IDs, and the identity then comes from the volume's guard
/// file.
pub(super) fn launched_identity(disk: &Disk, spec: &LaunchSpec) -> Option<Identity> {
    let guard_identity = disk.guard.as_ref().map(|(identity, _)| identity);
    let matches_launch = |guard_identity: &&Identity| {
        spec.identity.is_unknown()
            || cluster_and_member_ids(guard_identity)
                == cluster_and_member_ids(&spec.identity)
    };
    let spec_identity = (!spec.identity.is_unknown()).then_some(&spec.identity);
    guard_identity
        .filter(matches_launch)
        .or(spec_identity)
        .cloned()
}

fn is_agent_present(agent: &Agent) -> bool {
    !agent.gone && !agent.is_dead
}

impl World {
    pub(super) fn framework_id(&self) -> FrameworkId {
        FrameworkId(format!("f{}", self.frameworks))
    }

    /// Deletes the state store and crashes the scheduler. If the run has teardowns, all tasks end
    /// as well.
    pub(super) fn lose_the_state(&mut self) {
        self.faults.lost_states -= 1;
        let is_torn_down = self.faults.teardowns;
        self.note(|| format!("the record is lost, torn down: {is_torn_down}"));
        if is_torn_down {
            self.end_all_tasks();
        }
        self.stored = PersistedState::new(self.model.target_id.clone());
        self.operator = operator::Operator::default();
        self.crash();
    }

    /// Searches for an earlier service and tries to adopt it. Returns whether the scheduler may
    /// then subscribe to Mesos.
    pub(super) fn try_adoption(&mut self) -> bool {
        let found = self.found_service();
        if found.reservations.is_empty() {
            // If all hosts of an earlier service are gone, the scheduler cannot know of it, so a
            // new cluster may form.
            self.formed.clear();
            return true;
        }
        let (id, target) = (&self.model.target_id, &self.model.target);
        let adopted = if self.stored.may_adopt_minority() {
            adopt_allowing_minority(&found, (id, target), self.now)
        } else {
            adopt(&found, (id, target), self.now)
        };
        match adopted {
            Ok(state) => {
                self.note(|| "the service is taken over".into());
                self.inbox.push(Event::Adopted(Box::new(state)));
                true
            }
            Err(why) => {
                self.note(|| why.to_string());
                self.follow_adoption_advice(&why);
                self.inbox.push(Event::NotAdopted(why));
                false
            }
        }
    }

    /// Makes the operator follow the advice in the reason why the service was not adopted.
    pub(super) fn follow_adoption_advice(&mut self, why: &AdoptionRefusal) {
        if let AdoptionRefusal::MoreMembers(members) = why
            && *members > self.model.target.members
        {
            let mut last_pods = self.etcd.clusters.values().filter_map(|cluster| {
                cluster.leader?;
                cluster.last_pod()
            });
            if self.lineage.is_checked
                && !last_pods.any(|pod| pod.0 >= self.model.target.members)
            {
                self.broken = Some(format!("no quorum has more members, but: {why}"));
            }
            let heartbeat = self.model.target.tuning.heartbeat_interval_ms;
            self.set_target(*members, heartbeat);
        }
        // The missing volumes will not come back, so the operator deletes the rest and reinstalls.
        if matches!(why, AdoptionRefusal::VolumesMissing { .. })
            && !self.faulty()
            && !self.lineage.is_checked
        {
            self.install_again();
        }
    }

    /// Removes the service with all its tasks and reservations, and installs it again.
    pub(super) fn install_again(&mut self) {
        self.note(|| "the service is installed again".into());
        self.end_all_tasks();
        self.agents.iter_mut().for_each(|it| it.reserved.clear());
        self.formed.clear();
        self.stored = PersistedState::new(self.model.target_id.clone());
        self.crash();
    }

    /// Simulates a teardown of the framework, which ends all its tasks.
    fn end_all_tasks(&mut self) {
        for task in std::mem::take(&mut self.tasks).into_values() {
            self.etcd.stop(&task.spec.identity);
        }
        self.unacknowledged.clear();
        self.frameworks += 1;
    }

    /// Returns the reservations that the master lists for the agents that are up.
    pub(super) fn listed_reservations(&self) -> Vec<FoundReservation> {
        let present = self.agents.iter().filter(|agent| is_agent_present(agent));
        let reservations = present.flat_map(|agent| {
            let reserved = agent.reserved.values();
            reserved.map(|held| self.found_reservation(agent, held))
        });
        reservations.collect()
    }

    pub(super) fn found_service(&self) -> FoundService {
        let members = || {
            self.tasks
                .iter()
                .filter(|(_, task)| !task.spec.generation.is_reader())
        };
        // For a lost agent, the master only knows the resources that its tasks use.
        let lost = members().map(|(_, task)| task);
        let lost = lost.filter(|task| !is_agent_present(&self.agents[task.agent]));
        let lost = lost.map(|task| FoundReservation {
            pod: task.spec.pod.pod(),
            placement: Placement {
                hostname: Hostname(self.agents[task.agent].id.0.clone()),
                address: String::new(),
                volume_id: VolumeId(String::new()),
                needs: self.model.target.needs,
                ..task.placement.clone()
            },
        });
        let mut reservations: Vec<FoundReservation> =
            self.listed_reservations().into_iter().chain(lost).collect();
        for reservation in &mut reservations {
            let volume = &reservation.placement.reservation_id;
            let task =
                members().find(|(_, task)| task.placement.reservation_id == *volume);
            reservation.placement.notes.holds = task.and_then(|(_, task)| {
                Some(Holds {
                    cluster_id: task.label?,
                    started_ms: self.liar.wall_clock_time(task.since).0,
                    members: None,
                })
            });
        }
        let answers = self.tasks.values();
        let answers = answers.filter_map(|task| self.answer_of(&task.spec.identity));
        FoundService {
            framework_id: self.framework_id(),
            reservation_framework_id: (self.frameworks > 0)
                .then(|| FrameworkId("f0".into())),
            framework_user: USER.into(),
            reservations,
            tasks: self.member_tasks(),
            answers: answers.collect(),
        }
    }

    /// Returns the tasks that the master lists, except for volume readers.
    pub(super) fn member_tasks(&self) -> Vec<FoundTask> {
        let tasks = self.tasks.iter();
        let members = tasks.filter(|(_, task)| !task.spec.generation.is_reader());
        let found = members.map(|(id, task)| FoundTask {
            reservation_id: task.placement.reservation_id.clone(),
            task_id: id.clone(),
            executor_id: ExecutorId(format!("of-{id}")),
            agent_id: self.agents[task.agent].id.clone(),
            since: task.since,
            has_answered: match task.phase {
                TaskPhase::Preparing(_) | TaskPhase::Stopping(_) => false,
                TaskPhase::Up { told } => told == Told::Answering,
                _ => true,
            },
        });
        found.collect()
    }

    fn found_reservation(
        &self,
        agent: &Agent,
        reservation: &Reserved,
    ) -> FoundReservation {
        let mut tasks = self.tasks.values().map(|task| &task.placement);
        let task_placement =
            tasks.find(|it| it.reservation_id == reservation.placement.reservation_id);
        let target_needs = &self.model.target.needs;
        let mut needs = needs_of_found_reservation(
            &reservation.amounts,
            reservation.volume_size,
            target_needs,
        );
        if let Some(task_placement) = task_placement {
            needs.client_port = task_placement.needs.client_port;
            needs.peer_port = task_placement.needs.peer_port;
        }
        let volume = reservation.volumes.keys().next();
        let placement = Placement {
            agent_id: agent.id.clone(),
            hostname: Hostname(agent.host.clone()),
            address: agent.address.clone(),
            volume_id: volume.cloned().unwrap_or(VolumeId(String::new())),
            needs: volume.map_or(*target_needs, |_| needs),
            user: task_placement.map_or(Some(USER.into()), |it| it.user.clone()),
            network: Some(Network::Host),
            stage: PlacementStage::Confirmed,
            resize: None,
            over_since: None,
            ..reservation.placement.clone()
        };
        FoundReservation {
            pod: reservation.pod.pod(),
            placement,
        }
    }
}
