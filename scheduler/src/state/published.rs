//! What the event loop shows to the outside after every turn.
//!
//! The loop owns the model; the API, the metrics and the page read this copy.
//! It holds no secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_launch::SlotName;
use etcd_launch::volume_jobs::JobState;
use etcd_planner::changes::{replacement, restore};
use etcd_planner::commands::operations::{self, Progress};
use etcd_planner::health::{member_status, planned};
use etcd_planner::model::observation::MonotonicTime;
use etcd_planner::model::observed::{
    CertificatesSeen, DiskRoom, HashRound, MesosLink, Probe, TaskSeen, TaskState,
};
use etcd_planner::model::offer::{AgentFacts, AgentId};
use etcd_planner::model::seen::Restarts;
use etcd_planner::model::state::{EndKind, OperationId, Slot, TargetId};
use etcd_planner::plans::PlanView;
use etcd_planner::status::volumes::{self, Row};
use etcd_planner::status::{self, SchedulerFacts, StatusReport};
use etcd_planner::{Model, PersistedState, Target, Timestamp, WaitingReason};
use tokio::sync::watch;

/// Where the newest picture is read.
pub(crate) type PublishedReceiver = watch::Receiver<Arc<Published>>;

const DAY: u64 = 24 * 3600;

/// One picture of the service.
#[derive(Clone, Debug)]
pub(crate) struct Published {
    /// The moment of the turn. Like all times here that are shown, it is by the calendar.
    pub(crate) at: Timestamp,
    /// The same on a clock that nobody sets: how old the picture is, and so
    /// whether the loop still turns, is measured from here.
    pub(crate) taken: Instant,
    /// When the members were assessed. Only a running scheduler sets it, so that their health expires.
    pub(crate) assessed_at: Option<MonotonicTime>,
    /// The model after the pass, whose times are on the monotonic clock.
    pub(crate) model: Arc<Model>,
    /// What the event loop adds to the model, among it why pods and the service wait.
    pub(crate) facts: SchedulerFacts,
    /// The status by these facts alone. `ApiState::status_of` adds those of the other components.
    pub(crate) status: StatusReport,
    /// What is recorded, and so stored.
    pub(crate) state: PersistedState,
    /// What is wanted.
    pub(crate) target: Target,
    /// The target's id.
    pub(crate) target_id: TargetId,
    /// The connection to Mesos.
    pub(crate) mesos: MesosLink,
    /// The newest status of each pod's task.
    pub(crate) tasks: BTreeMap<SlotName, TaskSeen>,
    /// The newest answer of each member.
    pub(crate) probes: BTreeMap<SlotName, Probe>,
    /// How much room the disks under members have for a restore.
    pub(crate) disk_room: BTreeMap<SlotName, DiskRoom>,
    /// How many percent of a snapshot each executor has received or sent, while it does.
    pub(crate) transfers: BTreeMap<SlotName, u8>,
    /// The last comparison of the members' keys.
    pub(crate) hashes: Option<HashRound>,
    /// The certificates that members use.
    pub(crate) certificates: BTreeMap<SlotName, CertificatesSeen>,
    /// The pods in the order in which a restart would go through them.
    pub(crate) restart_order: Vec<SlotName>,
    /// What the master says of the agents with places of the service. None if it does not list its
    /// agents.
    pub(crate) agents: Option<BTreeMap<AgentId, AgentFacts>>,
    /// Reservations with our labels that no state knows.
    pub(crate) unknown_reservations: BTreeSet<String>,
    /// How far each running operation is.
    pub(crate) operations: BTreeMap<OperationId, Progress>,
    /// The size in bytes of the largest backup that can be staged, or why none can.
    pub(crate) staging: Result<u64, String>,
    /// A deletion waits for a listing of the backup store that begins after this time, which is on the monotonic clock.
    pub(crate) needs_listing_after: Option<Timestamp>,
    /// The pods whose members the scheduler removes on request.
    pub(crate) being_removed: BTreeSet<SlotName>,
    /// How each pod's member is.
    pub(crate) members: BTreeMap<SlotName, PublishedMember>,
    /// The table of volumes, as of the last pass whose decision was stored.
    pub(crate) volumes: Vec<Row>,
    /// Whether the planner needs the master's list of tasks.
    pub(crate) needs_task_list: bool,
}

/// One member's row in `status`.
#[derive(Clone, Debug)]
pub(crate) struct PublishedMember {
    pub(crate) restarts: Restarts,
    /// The free space of the disk under its volume, in bytes.
    pub(crate) disk_free_bytes: Option<u64>,
    pub(crate) fault_since: Option<Timestamp>,
    /// When `service.replace_after` ends for it.
    pub(crate) replaced_at: Option<Timestamp>,
    /// Who has cancelled the pod's last replacement.
    pub(crate) replacement_cancelled_by: Option<String>,
    /// The states of its current executor's staging and export jobs.
    pub(crate) stage: Option<JobState>,
    pub(crate) export: Option<JobState>,
}

/// Looks up what an executor's request refers to, again after each pass and for at most 2 s. The event loop publishes a
/// pass only after its effects, so an executor that acts on one of them can be faster.
pub(crate) async fn find_once_published<T>(
    published: &PublishedReceiver,
    find: impl Fn() -> Option<T>,
) -> Option<T> {
    const PUBLISHED_WITHIN: Duration = Duration::from_secs(2);

    let mut passes = published.clone();
    passes.mark_unchanged();
    let search = async {
        loop {
            if let Some(found) = find() {
                return Some(found);
            }
            passes.changed().await.ok()?;
        }
    };
    tokio::time::timeout(PUBLISHED_WITHIN, search).await.ok()?
}

fn agents_in_use(model: &Model) -> Option<BTreeMap<AgentId, AgentFacts>> {
    let known = model.observed.agents.as_ref()?;
    let pods = model.state.slots().values();
    let kept = model.state.left_volumes().iter().map(|old| old.placement());
    let places = pods.filter_map(|pod| pod.placement()).chain(kept);
    let ids = places.map(|place| &place.agent_id);
    let facts = ids.filter_map(|id| Some((id.clone(), known.get(id)?.clone())));
    Some(facts.collect())
}

impl Published {
    /// A sentence for each running operation that a command would meet.
    pub(crate) fn overlaps(&self, command: &super::commands::Command) -> Vec<String> {
        let overlaps = operations::overlaps(&self.state, &self.target, command);
        overlaps.iter().map(ToString::to_string).collect()
    }

    /// Until that is decided, the scheduler's own CAs do not matter.
    pub(crate) fn waits_for_state_copy(&self) -> bool {
        matches!(&self.facts.service_waiting, Some(WaitingReason::NotAdopted { why }) if why.is_about_state_copy())
    }

    /// The ID of the cluster as backups have it. It is empty before there is a cluster.
    pub(crate) fn cluster_id(&self) -> String {
        let id = self.state.cluster().reported_id();
        id.map(|id| id.to_string()).unwrap_or_default()
    }

    /// The picture of a model and of what the newest decision said of waiting.
    pub(crate) fn of(model: &Model, facts: SchedulerFacts, at: Timestamp) -> Self {
        let calendar = |time| model.to_calendar(time);
        let member = |pod| {
            let status = member_status::of(model, pod);
            let mut restarts = model.restarts(pod).clone();
            restarts.last_at = restarts.last_at.map(calendar);
            let volume = restore::volume_report(model, pod);
            PublishedMember {
                stage: volume.and_then(|report| Some(report.stage.clone()?.state)),
                export: volume.and_then(|report| Some(report.export.clone()?.state)),
                restarts,
                disk_free_bytes: model
                    .seen(pod)
                    .disk_space_report
                    .map(|room| room.free_bytes),
                replacement_cancelled_by: operations::replacement_cancelled_by(
                    model, pod,
                )
                .map(str::to_owned),
                fault_since: status.fault_since().map(calendar),
                replaced_at: replacement::due_at(model, &model.state.slots()[pod])
                    .map(calendar),
            }
        };
        let mut mesos = model.observed.mesos.clone();
        if let MesosLink::Connected(session) = &mut mesos {
            session.since = calendar(session.since);
        }
        let members: BTreeMap<_, _> = model
            .state
            .slots()
            .names()
            .map(|pod| (pod, member(pod)))
            .collect();
        Published {
            status: status::status(model, &facts),
            facts,
            model: Arc::new(model.clone()),
            assessed_at: None,
            being_removed: model
                .state
                .slots()
                .names()
                .filter(|pod| planned::is_being_removed(model, *pod))
                .collect(),
            operations: model
                .state
                .operations()
                .running()
                .map(|operation| (operation.id, operations::progress(model, operation)))
                .collect(),
            at: calendar(at),
            taken: Instant::now(),
            needs_listing_after: model.needs_listing_after(),
            state: model.in_calendar_time(&model.state).into_owned(),
            target: model.target.clone(),
            target_id: model.target_id.clone(),
            mesos,
            tasks: model.seen_by_slot(|seen| {
                seen.task.clone().map(|task| TaskSeen {
                    at: calendar(task.at),
                    ..task
                })
            }),
            probes: model
                .probes_to_publish()
                .into_iter()
                .map(|(pod, probe)| {
                    (
                        pod,
                        Probe {
                            at: calendar(probe.at),
                            ..probe
                        },
                    )
                })
                .collect(),
            disk_room: model
                .state
                .slots()
                .names()
                .filter_map(|pod| {
                    let room = restore::disk_space::available_space(model, pod)?;
                    Some((
                        pod,
                        DiskRoom {
                            at: calendar(room.at),
                            ..room
                        },
                    ))
                })
                .collect(),
            transfers: model.seen_by_slot(|seen| {
                let (_, report) = seen.volume_report.as_ref()?;
                report.stage.iter().chain(&report.export).find_map(|job| {
                    match job.state {
                        JobState::Transferring { percent } => Some(percent),
                        _ => None,
                    }
                })
            }),
            hashes: model.observed.hashes.clone(),
            certificates: model.seen_by_slot(|seen| seen.certificates.clone()),
            members,
            restart_order: etcd_planner::restart_order(model),
            agents: agents_in_use(model),
            unknown_reservations: model.observed.unknown_reservations.clone(),
            staging: restore::staging::max_backup_bytes(model),
            volumes: volumes::rows(model),
            needs_task_list: etcd_planner::needs_task_list(model),
        }
    }

    /// The same state, with the status that other facts lead to.
    pub(crate) fn with_facts(&self, facts: SchedulerFacts) -> Self {
        Published {
            status: status::status(&self.model, &facts),
            facts,
            ..self.clone()
        }
    }

    /// Whether a pod or the service waits for anything. If not, the service is at rest.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.facts.waiting.is_empty() || self.facts.service_waiting.is_some()
    }

    /// Why the scheduler cannot use its state store, and so must not act.
    pub(crate) fn store_failure(&self) -> Option<&str> {
        match &self.facts.service_waiting {
            Some(WaitingReason::NoStore { why }) => Some(why),
            _ => None,
        }
    }

    /// Whether the member in this slot is the leader.
    pub(crate) fn leads(&self, pod: SlotName) -> bool {
        let slot = self.state.slots().get(pod);
        self.status.health.leader.is_some()
            && slot.and_then(|slot| slot.membership().member_id())
                == self.status.health.leader
    }

    /// Every pod that is wanted or recorded, by number.
    pub(crate) fn pods(&self) -> BTreeSet<SlotName> {
        let is_kept = self.state.uninstall().is_none();
        let wanted = (0..self.target.members)
            .filter(|_| is_kept)
            .map(SlotName::of);
        wanted.chain(self.state.slots().names()).collect()
    }

    /// Pods, ports, and for how many days their certificates are valid.
    pub(crate) fn days_left(
        &self,
    ) -> impl Iterator<Item = (SlotName, &'static str, u64)> {
        let ports = self.certificates.iter().flat_map(|(pod, seen)| {
            [("clients", &seen.clients), ("peers", &seen.peers)]
                .map(|(port, seen)| (*pod, port, seen))
        });
        ports.filter_map(|(pod, port, seen)| {
            let left = seen.as_ref()?.expires.since(self.at);
            Some((pod, port, left.as_secs() / DAY))
        })
    }

    /// The scheme of a pod's port for clients.
    pub(crate) fn client_scheme(&self, pod: &Slot) -> &'static str {
        let launch_config = pod.last_launch_config();
        launch_config
            .map_or(self.target.tls, |it| it.tls)
            .client_scheme()
    }

    /// The plan of a name.
    pub(crate) fn plan(&self, name: &str) -> Option<&PlanView> {
        self.status.plans.iter().find(|plan| plan.name == name)
    }

    /// Mesos' newest word on a pod's task. None when there is no launch, or when
    /// this scheduler has not heard of it (yet).
    pub(crate) fn task_state(&self, pod: SlotName) -> Option<&'static str> {
        let launch = self.state.slots().get(pod)?.launch()?;
        if let Some(end) = &launch.end {
            return Some(match end.kind {
                EndKind::Asked => "TASK_KILLED",
                EndKind::Failed
                | EndKind::DataMissing
                | EndKind::TooLittleMemory { .. }
                | EndKind::PlaceUnusable
                | EndKind::DataBehind
                | EndKind::DataDamaged => "TASK_FAILED",
                EndKind::Gone => "TASK_LOST",
                EndKind::AgentGivenUp => "TASK_GONE_BY_OPERATOR",
            });
        }
        let seen = self.tasks.get(&pod)?;
        (seen.task_id == launch.task_id).then_some(match seen.state {
            TaskState::Staging => "TASK_STAGING",
            TaskState::Starting => "TASK_STARTING",
            TaskState::Running => "TASK_RUNNING",
            TaskState::Killing => "TASK_KILLING",
            TaskState::Unreachable => "TASK_UNREACHABLE",
            TaskState::Unknown => "TASK_UNKNOWN",
        })
    }
}
