//! A test double for Mesos and the executors on a few hosts, each with one volume of the service.
//!
//! No etcd runs here, so no member ever answers. Tests can check which volumes etcd would be
//! started on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_conditions::{Action, Code, Condition};
use etcd_launch::volume_jobs::{KeptData, VolumeReport, VolumeRequest};
use etcd_launch::{
    ClusterId, FORMAT, LaunchSpec, LogPosition, Phase, Report, RoomReport, SlotName,
    SupersededIdentity,
};
use etcd_planner::model::adoption::{FoundReservation, FoundService, FoundTask};
use etcd_planner::model::backup_proof::{BackupCheck, BackupProof, Storage};
use etcd_planner::model::effect::OfferOperation;
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::observed::{TaskEnd, TaskState};
use etcd_planner::model::offer::{AgentId, ExecutorId, FrameworkId, TaskId};
use etcd_planner::model::state::{Holds, VolumeBackup};
use etcd_planner::model::task_list::{LabelledTask, TaskList};
use etcd_planner::status::command_for;
use etcd_planner::{Effect, Event, Model, Outcome, Timestamp, adopt_allowing_minority};

use super::lost_hosts::{facts, offer_of_place};
use super::resizing::Run;
use super::{member_id, pod};
use crate::conditions_with;

/// A host and its volume.
#[derive(Clone, Copy, Debug)]
pub(super) struct Host {
    pub(super) pod: u16,
    /// The ID of the cluster whose data is on the volume, or 0 if it has no member data in use. A
    /// cluster with a higher ID ran later, unless `started_ms` is overridden.
    pub(super) cluster: u64,
    pub(super) started_ms: u64,
    /// How many members the cluster had when etcd last started on the volume.
    pub(super) members: usize,
    /// The highest pod index in the member list that is stored on the volume.
    pub(super) last_pod: u16,
    /// The last Raft index on the volume. 0 means that the member has never seen a leader.
    pub(super) last_raft_index: u64,
    pub(super) is_up: bool,
    /// Whether Mesos still lists a task on this host while the host is off.
    pub(super) has_task: bool,
    /// Whether the task that Mesos lists has the label with its cluster ID. Release 1.5.0 did not
    /// set this label.
    pub(super) has_label: bool,
    /// The cluster whose data is set aside on the volume.
    pub(super) set_aside: Option<u64>,
}

impl Host {
    pub(super) fn new(pod: u16, cluster: u64, index: u64) -> Self {
        Host {
            pod,
            cluster,
            started_ms: cluster * 1000,
            members: 3,
            last_pod: 2,
            last_raft_index: index,
            is_up: true,
            has_task: false,
            has_label: false,
            set_aside: None,
        }
    }

    /// Returns this host as switched off while its member was running, so that Mesos still lists
    /// the task.
    pub(super) fn off(self) -> Self {
        Host {
            is_up: false,
            has_task: true,
            ..self
        }
    }

    fn kept_data(self, agent: u16) -> Option<KeptData> {
        (self.cluster > 0).then_some(KeptData {
            owner: SupersededIdentity {
                cluster_id: ClusterId(self.cluster),
                member_id: member_id(agent),
            },
            log_end: LogPosition {
                term: if self.last_raft_index > 0 { 2 } else { 0 },
                index: self.last_raft_index,
            },
            lacks_wal: false,
        })
    }

    /// Returns what an adoption learns about the data on this host's volume.
    fn found_data(self) -> Holds {
        Holds {
            cluster_id: ClusterId(self.cluster),
            started_ms: self.started_ms,
            members: Some(self.members),
        }
    }

    /// Returns the host's reservation and volume, as far as the Mesos master knows them.
    fn found_reservation(self, agent: u16) -> FoundReservation {
        let mut placement = pod(agent).placement().cloned().unwrap();
        if !self.is_up {
            placement.address.clear();
            placement.volume_id.0.clear();
            placement.notes.holds = self.has_label.then(|| self.found_data());
        }
        FoundReservation {
            pod: SlotName::of(self.pod).pod(),
            placement,
        }
    }
}

/// The planner's model together with simulated hosts, whose agents and executors react to its
/// effects.
pub(super) struct Hosts {
    pub(super) run: Run,
    /// The hosts, keyed by agent number.
    hosts: BTreeMap<u16, Host>,
    tasks: BTreeMap<u16, (TaskId, LaunchSpec)>,
    /// The agents on which etcd was started.
    pub(super) started_agents: BTreeSet<u16>,
    /// The uploads that executors were asked for, as pairs of agent number and cluster ID.
    pub(super) uploads: BTreeSet<(u16, u64)>,
    /// How many tasks were launched in a pod's second member slot.
    pub(super) second_slot_launches: usize,
    pub(super) makes_offers: bool,
    /// The agents whose volumes were destroyed.
    pub(super) destroyed_agents: BTreeSet<u16>,
    /// The error with which the backup store refuses uploads, or `None` if it accepts them.
    pub(super) store_error: Option<&'static str>,
    /// The result that a listing of the backup store gives for every backup. With `None`, listings
    /// never finish.
    pub(super) listing_result: Option<BackupCheck>,
    pub(super) listing_duration: Duration,
    /// When the current listing of the backup store began, or `None` if none is in progress.
    listing_since: Option<Timestamp>,
    pub(super) conditions: Vec<Condition>,
}

impl Hosts {
    /// Returns the situation 90 s after a scheduler without persisted state has adopted these
    /// hosts, which is enough time to read their volumes.
    pub(super) fn adopted(hosts: &[Host]) -> Self {
        let numbered_hosts = || (0..).zip(hosts.iter().copied());
        let listed_hosts =
            || numbered_hosts().filter(|(_, host)| host.is_up || host.has_task);
        let task = |(agent, host): (u16, Host)| FoundTask {
            reservation_id: host.found_reservation(agent).placement.reservation_id,
            task_id: old_task_id(agent),
            executor_id: ExecutorId(old_task_id(agent).0),
            agent_id: facts(agent).id,
            since: Timestamp(host.started_ms),
            has_answered: true,
        };
        let found = FoundService {
            framework_id: FrameworkId("f".into()),
            framework_user: "root".into(),
            reservation_framework_id: None,
            reservations: listed_hosts()
                .map(|(agent, host)| host.found_reservation(agent))
                .collect(),
            tasks: listed_hosts()
                .filter(|(_, host)| !host.is_up)
                .map(task)
                .collect(),
            answers: Vec::new(),
        };
        let mut run = Run::new(|_| {});
        let target = (&run.model.target_id, &run.model.target);
        run.model.state = adopt_allowing_minority(&found, target, run.now).unwrap();
        run.model.observed.slots.clear();
        let mut adopted = Hosts::with_state(run, numbered_hosts().collect());
        let labelled = listed_hosts().filter(|(_, host)| !host.is_up && host.has_label);
        let labelled = labelled.map(|(agent, host)| {
            let (pod, cluster) = (SlotName::of(host.pod), ClusterId(host.cluster));
            let mut task = LabelledTask::new(&task((agent, host)), pod, cluster);
            task.is_reachable = false;
            task
        });
        let labelled = TaskList::Listed(labelled.collect());
        for task in found.tasks {
            adopted.send_status(
                task.task_id,
                TaskVerdict::Alive(TaskState::Unreachable),
                None,
            );
        }
        adopted.observe(Observation::Tasks(labelled));
        adopted.run_for(90);
        adopted
    }

    /// Adds simulated hosts to a service that still has its persisted state. The caller has to
    /// drive the service's running members.
    pub(super) fn with_state(run: Run, hosts: BTreeMap<u16, Host>) -> Self {
        Hosts {
            run,
            hosts,
            tasks: BTreeMap::new(),
            started_agents: BTreeSet::new(),
            uploads: BTreeSet::new(),
            second_slot_launches: 0,
            makes_offers: true,
            destroyed_agents: BTreeSet::new(),
            store_error: None,
            listing_result: Some(BackupCheck::Restorable(Storage::Durable)),
            listing_duration: Duration::ZERO,
            listing_since: None,
            conditions: Vec::new(),
        }
    }

    pub(super) fn power_on(&mut self, agent: u16) {
        self.hosts.get_mut(&agent).unwrap().is_up = true;
        self.send_status(old_task_id(agent), TaskVerdict::Over(TaskEnd::Gone), None);
        self.run_for(90);
    }

    pub(super) fn power_off(&mut self, agent: u16) {
        self.hosts.get_mut(&agent).unwrap().is_up = false;
        self.run_for(2);
    }

    /// Runs a command that `status` has advised, as an operator would, and lets 15 s pass.
    #[track_caller]
    pub(super) fn run_advised_command(&mut self, action: &Action) {
        let command = command_for(action).unwrap();
        let (event, _) = command.validate(&self.run.model, "alice".into()).unwrap();
        self.run.model.apply(event, self.run.now);
        self.run_for(15);
    }

    #[track_caller]
    pub(super) fn condition(&self, code: Code) -> &Condition {
        let found = self
            .conditions
            .iter()
            .find(|condition| condition.code == code);
        found.unwrap_or_else(|| panic!("no {code:?} in {:#?}", self.conditions))
    }

    pub(super) fn observe(&mut self, observation: Observation) {
        let now = MonotonicTime::new(self.run.now, Duration::ZERO);
        self.run.model.observe(observation, now, now);
    }

    pub(super) fn run_for(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.run.wait(1);
            self.list_backups();
            self.send_reports();
            self.run_planner();
        }
    }

    /// Simulates a listing of the backup store whenever the planner needs one.
    fn list_backups(&mut self) {
        let now = self.run.now;
        if self.run.model.needs_listing_after().is_some() {
            self.listing_since.get_or_insert(now);
        }
        let duration = self.listing_duration;
        if let Some(check) = self.listing_result.clone()
            && let Some(since) = self
                .listing_since
                .take_if(|since| now.since(*since) >= duration)
        {
            self.observe(listing(&self.run.model, since, duration, &check));
        }
    }

    fn apply(&mut self, event: Event) {
        self.run.model.apply(event, self.run.now);
    }

    fn send_reports(&mut self) {
        let up: Vec<(u16, Host)> = self
            .hosts
            .clone()
            .into_iter()
            .filter(|(_, host)| host.is_up)
            .collect();
        self.apply(Event::Agents(
            up.iter().map(|(agent, _)| facts(*agent)).collect(),
        ));
        self.observe(Observation::Reservations(
            up.iter()
                .map(|(agent, host)| host.found_reservation(*agent))
                .collect(),
        ));
        for (agent, host) in up {
            let Some((_, spec)) = self.tasks.get(&agent) else {
                if !self.makes_offers || self.destroyed_agents.contains(&agent) {
                    continue;
                }
                let mut offer = offer_of_place(SlotName::of(agent), self.run.now);
                for reserved in offer.reserved.values_mut() {
                    reserved.pod = Some(SlotName::of(host.pod));
                }
                self.apply(Event::Offers(vec![offer]));
                continue;
            };
            let without_leader = LogPosition {
                term: 1,
                index: host.members as u64,
            };
            let report = RoomReport {
                format: FORMAT,
                pod: spec.pod,
                generation: spec.generation,
                volume_free_bytes: 1 << 40,
                snapshot_bytes: None,
                log_end: Some(
                    host.kept_data(agent)
                        .filter(|_| host.last_raft_index > 0)
                        .map_or(without_leader, |data| data.log_end),
                ),
                data_bytes: None,
                set_aside_bytes: None,
                is_paused: spec.paused,
                etcd: None,
            };
            self.apply(Event::RoomTold(report));
        }
    }

    fn run_planner(&mut self) {
        let decision = self.run.decide_without_absorbing();
        let (waiting, service_waiting) =
            (decision.waiting.clone(), decision.service_waiting.clone());
        let effects = self.run.model.absorb(decision, self.run.now);
        let model = &self.run.model;
        self.conditions = conditions_with(model, &waiting, service_waiting.as_ref());
        for (id, effect) in effects {
            if effect.awaits_result() {
                self.apply(Event::EffectDone {
                    id,
                    outcome: Outcome::Done,
                });
            }
            match effect {
                Effect::Accept {
                    agent_id,
                    operations,
                    ..
                } => {
                    for operation in operations {
                        if let OfferOperation::Launch(order) = operation {
                            self.launch(
                                agent_number(&agent_id),
                                order.task_id,
                                order.spec,
                            );
                        }
                    }
                }
                Effect::Kill {
                    task_id, agent_id, ..
                } if self.tasks.remove(&agent_number(&agent_id)).is_some() => {
                    self.send_status(task_id, TaskVerdict::Over(TaskEnd::Killed), None);
                }
                Effect::Release { placement, .. } => {
                    self.destroyed_agents
                        .insert(agent_number(&placement.agent_id));
                }
                Effect::AskVolume {
                    agent_id, request, ..
                } => self.answer_volume_request(agent_number(&agent_id), &request),
                _ => {}
            }
        }
    }

    fn launch(&mut self, agent: u16, task_id: TaskId, spec: LaunchSpec) {
        let host = self.hosts[&agent];
        self.second_slot_launches += usize::from(spec.pod.is_leaving());
        let phase = if !spec.paused {
            self.started_agents.insert(agent);
            Phase::EtcdStarted
        } else if host.cluster == 0 || !spec.generation.is_reader() {
            Phase::Paused
        } else {
            Phase::Holds {
                cluster_id: ClusterId(host.cluster),
                member_id: member_id(agent),
                started_ms: host.started_ms,
                members: Some(host.members),
                last_pod: Some(SlotName::of(host.last_pod).pod()),
            }
        };
        let report = Report::new(spec.pod, spec.generation, phase);
        self.tasks.insert(agent, (task_id.clone(), spec));
        self.send_status(
            task_id,
            TaskVerdict::Alive(TaskState::Running),
            Some(report),
        );
    }

    fn answer_volume_request(&mut self, agent: u16, request: &VolumeRequest) {
        let Some((_, spec)) = self.tasks.get(&agent) else {
            return;
        };
        let host = self.hosts[&agent];
        let set_aside = host
            .set_aside
            .and_then(|cluster| Host::new(host.pod, cluster, 1).kept_data(agent));
        // Only a reader task reports the data in the member's data directory. Other tasks report
        // only data that is set aside.
        let kept = host
            .kept_data(agent)
            .filter(|_| spec.generation.is_reader());
        self.apply(Event::VolumeTold(Box::new(VolumeReport {
            format: FORMAT,
            pod: spec.pod,
            generation: spec.generation,
            snapshot_key: String::new(),
            kept: Some(set_aside.into_iter().chain(kept).collect()),
            stage: None,
            export: None,
        })));
        if let Some(export) = &request.export {
            self.uploads.insert((agent, export.owner.cluster_id.0));
            let result = match self.store_error {
                Some(why) => Err(why.to_owned()),
                None => Ok(VolumeBackup {
                    id: format!("of-{agent}"),
                    is_database_only: false,
                }),
            };
            self.apply(Event::UploadEnded {
                secret: export.url.clone(),
                result,
            });
        }
    }

    fn send_status(
        &mut self,
        task_id: TaskId,
        verdict: TaskVerdict,
        report: Option<Report>,
    ) {
        let words = format!("{verdict:?}");
        self.apply(Event::TaskStatus(TaskStatus {
            task_id,
            agent_id: None,
            verdict,
            words,
            report,
        }));
    }
}

/// Returns the observation of a successful listing of the backup store, with the result `check` for
/// each backup on which the model relies.
#[expect(
    clippy::disallowed_methods,
    reason = "it stands in for the backup store"
)]
pub(super) fn listing(
    model: &Model,
    began_at: Timestamp,
    duration: Duration,
    check: &BackupCheck,
) -> Observation {
    let ids = model.state.backups_of_copies();
    let checks = ids.map(|id| (id.clone(), check.clone())).collect();
    Observation::BackupProof(BackupProof::new(began_at, duration, checks))
}

fn old_task_id(agent: u16) -> TaskId {
    TaskId(format!("old-task-{agent}"))
}

fn agent_number(agent: &AgentId) -> u16 {
    agent.0["agent-".len()..].parse().unwrap()
}
