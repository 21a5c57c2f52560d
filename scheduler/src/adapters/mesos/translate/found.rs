//! Reconstructs a running service from what the Mesos master reports, for the adoption of a service
//! whose persisted state is lost.

use std::collections::BTreeMap;

use etcd_launch::SlotName;
use etcd_planner::model::address;
use etcd_planner::model::adoption::{
    FoundReservation, FoundService, FoundTask, needs_of_found_reservation,
};
use etcd_planner::model::event::TaskVerdict;
use etcd_planner::model::offer::{
    AgentId, Attributes, Disk, Domain, ExecutorId, FrameworkId, Hostname, ReservationId,
    ReservedBundle, TaskId, VolumeId,
};
use etcd_planner::model::state::{Holds, Placement, PlacementStage};
use etcd_planner::model::task_list::LabelledTask;
use etcd_planner::{PersistedState, Target, Timestamp};
use mesos_v1::master::response::GetTasks;
use mesos_v1::master::response::get_agents::Agent;
use mesos_v1::v1;

use super::{agents, bases, disks, offers, statuses, tasks};

/// The environment variable of an executor that holds the client URL of its etcd.
const CLIENT_URL_VARIABLE: &str = "ETCDCTL_ENDPOINTS";

/// What the Mesos master reports about one framework.
pub(crate) struct FrameworkView<'m> {
    pub(crate) framework: &'m v1::FrameworkInfo,
    /// All agents of the Mesos cluster, including those that the framework does not use.
    pub(crate) agents: &'m [Agent],
    pub(crate) tasks: &'m [v1::Task],
    pub(crate) executors: &'m [v1::ExecutorInfo],
}

/// Whether `task` is the task of an etcd member and has not terminated.
pub(crate) fn is_live_member_task(task: &v1::Task) -> bool {
    let state = v1::TaskState::try_from(task.state);
    let is_alive =
        state.is_ok_and(|it| matches!(statuses::verdict(it), TaskVerdict::Alive(_)));
    is_alive && SlotName::of_task_name(&task.name).is_some()
}

/// Returns the client URL of the executor's etcd, from the executor's environment.
pub(crate) fn client_url(executor: &v1::ExecutorInfo) -> Option<&str> {
    let variables = &executor.command.as_ref()?.environment.as_ref()?.variables;
    let variable = variables
        .iter()
        .find(|variable| variable.name == CLIENT_URL_VARIABLE)?;
    variable.value.as_deref()
}

impl FrameworkView<'_> {
    /// Returns the client URLs of all members.
    pub(crate) fn client_urls(&self) -> Vec<String> {
        let urls = self.executors.iter().filter_map(client_url);
        urls.map(str::to_owned).collect()
    }

    /// Builds the description of the service for its adoption. `answers` is left empty, since the
    /// members have not been probed yet.
    pub(crate) fn found_service(&self, target: &Target) -> FoundService {
        let framework_id = self.framework.id.clone();
        let framework_id =
            FrameworkId(framework_id.map(|id| id.value).unwrap_or_default());
        let tasks: Vec<FoundTask> = self.tasks.iter().filter_map(found_task).collect();
        let (reserved_as, mut reservations) =
            self.reservations_of_likeliest_framework(&tasks, target);
        for task in self.tasks {
            // The master does not report the reservations of an unreachable agent, so they are
            // taken from the task's resources.
            let is_known = |reserved: &FoundReservation| {
                reserved.placement.agent_id.0 == task.agent_id.value
            };
            if !reservations.iter().any(is_known) {
                let agent = AgentDetails {
                    agent_id: task.agent_id.value.clone(),
                    // The hostname of an unreachable agent is unknown too. The agent ID stands in,
                    // since `agent gone` needs a name.
                    hostname: task.agent_id.value.clone(),
                    ..AgentDetails::default()
                };
                let found = agent
                    .service_reservations(&task.resources, target)
                    .into_iter();
                reservations.extend(found.map(|(_, reserved)| reserved));
            }
        }
        for reserved in &mut reservations {
            let id = &reserved.placement.reservation_id;
            let used_by = self
                .tasks
                .iter()
                .find(|task| reservation_id_of(task) == Some(id.clone()));
            if let Some([Some(client), Some(peer), metrics]) = used_by.and_then(ports) {
                reserved.placement.needs.metrics_port = metrics;
                reserved.placement.needs.client_port = client;
                reserved.placement.needs.peer_port = peer;
            }
            reserved.placement.notes.holds = used_by.and_then(labelled_cluster);
            let user = used_by.and_then(|task| self.user_of(task));
            reserved.placement.user =
                Some(user.unwrap_or_else(|| self.framework.user.clone()));
        }
        FoundService {
            reservation_framework_id: reserved_as.filter(|it| *it != framework_id),
            framework_id,
            framework_user: self.framework.user.clone(),
            reservations,
            tasks,
            answers: Vec::new(),
        }
    }

    /// Groups the service's reservations by the framework ID in their labels, and returns the group
    /// with the most reservations in use (in a tie, the largest group). The other groups belong to
    /// an earlier service of the same name.
    fn reservations_of_likeliest_framework(
        &self,
        tasks: &[FoundTask],
        target: &Target,
    ) -> (Option<FrameworkId>, Vec<FoundReservation>) {
        let mut by_framework: BTreeMap<Option<FrameworkId>, Vec<FoundReservation>> =
            BTreeMap::new();
        for agent in self.agents {
            for (framework_id, reservation) in AgentDetails::of(agent)
                .service_reservations(&agent.total_resources, target)
            {
                by_framework
                    .entry(framework_id)
                    .or_default()
                    .push(reservation);
            }
        }
        let is_used = |reservation: &&FoundReservation| {
            let id = &reservation.placement.reservation_id;
            tasks.iter().any(|task| task.reservation_id == *id)
        };
        let likeliest = by_framework.into_iter().max_by_key(|(_, reservations)| {
            (
                reservations.iter().filter(is_used).count(),
                reservations.len(),
            )
        });
        likeliest.unwrap_or_default()
    }

    fn user_of(&self, task: &v1::Task) -> Option<String> {
        let mut executors = self.executors.iter();
        let own = executors.find(|it| Some(&it.executor_id) == task.executor_id.as_ref());
        own?.command.as_ref()?.user.clone()
    }
}

/// Returns the reservations on `agents` that the service's own framework has made.
pub(crate) fn own_reservations(
    agents: &[Agent],
    state: &PersistedState,
    target: &Target,
) -> Vec<FoundReservation> {
    let own_framework_id = state.reservation_framework_id().or(state.framework_id());
    let mut reservations = Vec::new();
    for agent in agents {
        for (framework, mut reservation) in
            AgentDetails::of(agent).service_reservations(&agent.total_resources, target)
        {
            if framework.as_ref() == own_framework_id {
                reservation.placement.user = state.framework_user().map(str::to_owned);
                reservations.push(reservation);
            }
        }
    }
    reservations
}

/// Returns the framework's member tasks that have not terminated and have a label with their etcd
/// cluster ID.
pub(crate) fn labelled_tasks(
    all: &GetTasks,
    framework: Option<&FrameworkId>,
) -> Vec<LabelledTask> {
    let is_own = |listed: &&v1::Task| {
        framework.is_some_and(|own| own.0 == listed.framework_id.value)
            && is_live_member_task(listed)
    };
    let describe = |listed: &v1::Task| {
        let pod = SlotName::of_task_name(&listed.name)?;
        let mut labelled = LabelledTask::new(
            &found_task(listed)?,
            pod,
            labelled_cluster(listed)?.cluster_id,
        );
        labelled.is_reachable = listed.state() != v1::TaskState::TaskUnreachable;
        // A task without any status update has only just been launched.
        if listed.statuses.is_empty() {
            labelled.started_ms = u64::MAX;
        }
        Some(labelled)
    };
    let tasks = all.tasks.iter().chain(&all.unreachable_tasks);
    tasks.filter(is_own).filter_map(describe).collect()
}

/// Reads from a task's label which etcd cluster the data on its volume belongs to.
fn labelled_cluster(task: &v1::Task) -> Option<Holds> {
    let mut labels = task.labels.iter().flat_map(|labels| &labels.labels);
    let label = labels.find(|label| label.key == tasks::CLUSTER_LABEL)?;
    Some(Holds {
        cluster_id: label.value.as_ref()?.parse().ok()?,
        started_ms: first_status_at(task).0,
        members: None,
    })
}

fn first_status_at(task: &v1::Task) -> Timestamp {
    let first = task.statuses.first().and_then(|status| status.timestamp);
    Timestamp((first.unwrap_or_default().max(0.0) * 1000.0) as u64)
}

fn reservation_id_of(task: &v1::Task) -> Option<ReservationId> {
    let mut resources = task.resources.iter();
    resources.find_map(offers::reservation_of)
}

fn found_task(task: &v1::Task) -> Option<FoundTask> {
    let since = first_status_at(task);
    Some(FoundTask {
        reservation_id: reservation_id_of(task)?,
        task_id: TaskId(task.task_id.value.clone()),
        executor_id: ExecutorId(task.executor_id.as_ref()?.value.clone()),
        agent_id: AgentId(task.agent_id.value.clone()),
        since,
        has_answered: !task
            .statuses
            .last()
            .is_some_and(super::statuses::is_not_ready)
            && !matches!(
                task.state(),
                v1::TaskState::TaskStaging
                    | v1::TaskState::TaskStarting
                    | v1::TaskState::TaskKilling
            ),
    })
}

/// Returns the task's client, peer and metrics ports, in this order.
fn ports(task: &v1::Task) -> Option<[Option<u16>; 3]> {
    let ports = &task.discovery.as_ref()?.ports.as_ref()?.ports;
    let named = |name: &str| {
        let port = ports.iter().find(|it| it.name.as_deref() == Some(name))?;
        u16::try_from(port.number).ok()
    };
    Some(["api", "peer", "metrics"].map(named))
}

/// The details of an agent, as far as the master knows them.
#[derive(Default)]
struct AgentDetails {
    agent_id: String,
    hostname: String,
    address: String,
    attributes: Attributes,
    domain: Option<Domain>,
}

impl AgentDetails {
    fn of(agent: &Agent) -> Self {
        let info = &agent.agent_info;
        let address = agents::address(agent).and_then(|it| it.rsplit_once(':'));
        let attributes = agents::attributes(&info.attributes);
        AgentDetails {
            agent_id: info.id.clone().map(|id| id.value).unwrap_or_default(),
            hostname: info.hostname.clone(),
            address: address::member_host(
                address.map_or(&info.hostname, |(ip, _)| ip),
                &attributes,
            ),
            attributes,
            domain: agents::domain(info.domain.as_ref()),
        }
    }

    /// Returns the service's reservations among `resources`, each with the ID of the framework that
    /// it was made for.
    fn service_reservations(
        &self,
        resources: &[v1::Resource],
        target: &Target,
    ) -> Vec<(Option<FrameworkId>, FoundReservation)> {
        let mut found: BTreeMap<ReservationId, (ReservedBundle, &v1::Resource)> =
            BTreeMap::new();
        for resource in resources {
            let Some((id, empty)) = offers::reserved(resource, &target.service) else {
                continue;
            };
            let (bundle, representative) = found.entry(id).or_insert((empty, resource));
            offers::add_ours(bundle, resource);
            if offers::persistent_volume(resource).is_some() {
                *representative = resource;
            }
        }
        let reservations =
            found
                .into_iter()
                .filter_map(|(id, (bundle, representative))| {
                    let pod = bundle.pod?;
                    let placement =
                        self.placement(id, pod, &bundle, representative, target)?;
                    Some((
                        bundle.framework_id,
                        FoundReservation {
                            pod: pod.pod(),
                            placement,
                        },
                    ))
                });
        reservations.collect()
    }

    fn placement(
        &self,
        reservation_id: ReservationId,
        pod: SlotName,
        bundle: &ReservedBundle,
        representative: &v1::Resource,
        target: &Target,
    ) -> Option<Placement> {
        let (top, below) = representative.reservations.split_last()?;
        let volume = bundle.volumes.iter().next();
        let address = match self.address.is_empty() {
            true => String::new(),
            false => target.address_of(pod, &self.address),
        };
        Some(Placement {
            agent_id: AgentId(self.agent_id.clone()),
            hostname: Hostname(self.hostname.clone()),
            address,
            reservation_id,
            id_label: offers::id_label(top)?,
            volume_id: volume.map_or(VolumeId(String::new()), |(id, _)| id.clone()),
            needs: match volume {
                Some((_, size)) => {
                    needs_of_found_reservation(&bundle.resources, *size, &target.needs)
                }
                None => target.needs,
            },
            disk: disks::source(representative)
                .zip(volume)
                .map(|(source, (_, &size))| Disk { source, size }),
            role: top.role.clone(),
            base: bases::of(below)?,
            user: None,
            network: Some(target.network.clone()),
            domain: self.domain.clone(),
            attributes: self.attributes.clone(),
            stage: PlacementStage::Confirmed,
            resize: None,
            over_since: None,
            notes: Default::default(),
        })
    }
}
