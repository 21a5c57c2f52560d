//! The simulated world: stand-ins for Mesos, executors and etcd round the
//! real planner, with a clock that jumps and faults that a seed repeats.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use etcd_config::DeployStrategy;
use etcd_launch::{
    ClusterId, ClusterStart, ClusterToken, EtcdSigns, FORMAT, Identity, InitialMember,
    LaunchSpec, LogPosition, MemberId, Phase, Refusal, Report, RoomReport, SlotName,
    SupersededIdentity, TlsStage, TrialAnswer, TrialVerdict,
};
use etcd_planner::commands::plan_commands;
use etcd_planner::cycle::{self, CycleRuntime};
use etcd_planner::health::{member_status, quorum};
use etcd_planner::model::command::Command;
use etcd_planner::model::effect::{OfferOperation, Outcome};
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::observed::{
    CertificateSeen, CertificatesSeen, MemberAnswer, MemberSeen, TaskEnd, TaskState,
};
use etcd_planner::model::offer::{
    AgentFacts, AgentId, Bundle, Domain, FrameworkId, Hostname, Megabytes, MilliCpus,
    Offer, OfferId, PortRange, ReservationId, ReservedBundle, ReservedFor, ReservedPorts,
    TaskId, VolumeId,
};
use etcd_planner::model::plan_command::PlanCommand;
use etcd_planner::model::programs::EtcdVersion;
use etcd_planner::model::state::{
    PersistedState, Placement, Restore, RestoreSource, RestoreStage, SnapshotTaken,
    TargetId,
};
use etcd_planner::model::target::Needs;
use etcd_planner::status::SchedulerFacts;
use etcd_planner::{
    Decision, Effect, EffectId, Event, Model, Target, Timestamp, Turn, plan,
};

mod advice;
mod canaries;
mod checks;
mod deadlines;
mod delays;
mod desired_state;
mod disturbed_view;
pub(crate) mod earlier_release;
pub(crate) mod earlier_restores;
mod executors;
mod faults;
mod flapping;
mod hidden_faults;
mod host_away;
mod inbox;
mod injected;
mod interrupted_work;
mod last_copies;
mod lies;
mod lineage;
mod lost_state;
mod mesos;
mod new_images;
mod operations;
mod operator;
mod overlapping_changes;
mod overlapping_commands;
mod past;
mod permanent_faults;
mod planned_work;
mod power_cuts;
mod refusals;
mod refused_operations;
mod replacement_previews;
mod restores;
mod rollouts;
mod saves;
mod self_start;
mod shut_out;
mod shutdowns;
mod sound_members;
mod sources;
mod status;
mod store;
mod symptoms;
mod task_list;
pub(crate) mod update_previews;
mod update_table;
mod updates;
mod year;

pub(crate) use disturbed_view::ViewFault;
pub(crate) use hidden_faults::HiddenFault;
pub(crate) use host_away::HostAwayCase;
pub(crate) use lies::Lie;
pub(crate) use overlapping_changes::Change;
pub(crate) use overlapping_commands::OverlappedCommand as CommandKind;
pub(crate) use replacement_previews::ReplacementCase;

use self::inbox::{Inbox, Input};
use crate::chance::Chance;
use crate::digest::Digest;
use crate::etcd::{Disk, Etcd, Tls, Wal};

/// What members have at first.
const FIRST_ETCD: EtcdVersion = EtcdVersion::new(3, 5, 30);

/// One tick of the world.
const TICK: Duration = Duration::from_secs(1);

/// An agent that is down for longer is unreachable to the master.
const UNREACHABLE_AFTER_TICKS: u64 = 5;

pub(crate) struct Agent {
    pub(crate) id: AgentId,
    pub(crate) host: String,
    address: String,
    /// Down until this tick; the task goes on running.
    down_until: u64,
    gone: bool,
    /// Its host has died for good, and nobody has told Mesos.
    is_dead: bool,
    reserved: BTreeMap<ReservationId, Reserved>,
    refused_until: Timestamp,
    offered: Option<OfferId>,
    domain: Option<Domain>,
    /// Until this tick others hold what is free on it.
    poor_until: u64,
}

struct Reserved {
    pod: SlotName,
    /// As it was reserved.
    placement: Placement,
    /// Beside the volume.
    amounts: Bundle,
    volume_size: Megabytes,
    volumes: BTreeMap<VolumeId, Disk>,
    /// The last two copies of the volumes, the newer one first.
    copies: [BTreeMap<VolumeId, Disk>; 2],
}

struct Task {
    since: Timestamp,
    agent: usize,
    placement: Placement,
    spec: LaunchSpec,
    /// The cluster that its label names.
    label: Option<ClusterId>,
    /// Its etcd.
    version: EtcdVersion,
    phase: TaskPhase,
    crashes: u32,
    told_unreachable: bool,
    /// What its executor has seen of etcd's log: nothing before the first start.
    seen_log: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum TaskPhase {
    /// Fetching, until this tick.
    Preparing(u64),
    /// etcd runs.
    Up { told: Told },
    /// Runs without etcd.
    Paused,
    /// etcd crashed; the executor starts it again at this tick.
    Crashed(u64),
    /// Stopping, until this tick.
    Stopping(u64),
    /// The host is off until this tick. Then its agent says that the task is gone.
    HostOff(u64),
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Told {
    Started,
    Answering,
}

/// What may go wrong in one run.
pub(crate) struct Faults {
    /// Faults happen in the first so many ticks.
    pub(crate) until: u64,
    /// Scheduler crashes between any two effects, once in so many.
    pub(crate) crash: u64,
    /// One thing breaks in the world, once in so many ticks.
    pub(crate) breakage: u64,
    /// At most so many disks or agents are lost for good.
    pub(crate) losses: u64,
    /// At most so many hosts die for good. For each, another agent is added.
    pub(crate) deaths: u64,
    /// At most so many times one host or all lose their power.
    pub(crate) power_cuts: u64,
    /// At most so many times the state store is lost, whatever is under way.
    pub(crate) lost_states: u64,
    /// Whether the framework is torn down with it.
    pub(crate) teardowns: bool,
    /// Whether the operator begins anew with the newest data that is left.
    pub(crate) reseeds: bool,
    /// At most so many times the scheduler is shut out while clients are served. Meanwhile an
    /// operator does what the status says, or at once the worst.
    pub(crate) shut_outs: u64,
    /// At most so many volumes are emptied or go back in time, also below a running etcd.
    pub(crate) swaps: u64,
    /// One of these faults happens once in so many ticks; 0 for never. The operator then does only what
    /// `status` advises.
    pub(crate) hidden: u64,
    pub(crate) kinds: &'static [HiddenFault],
    /// TLS is switched on and off, and peer ports of the new scheme may accept nobody.
    pub(crate) blocked_schemes: bool,
    /// The scheduler stalls once in so many ticks; 0 for never.
    pub(crate) stalls: u64,
    /// An operator tells plans something, once in so many ticks; 0 for never.
    pub(crate) commands: u64,
    /// An operator wants a pod replaced, once in so many ticks; 0 for never.
    pub(crate) replacements: u64,
    /// An operator pauses a pod or changes the members by hand, once in so many
    /// ticks; 0 for never.
    pub(crate) hands: u64,
    /// An operator changes the target or starts a rolling restart, once in so many
    /// ticks; 0 for never.
    pub(crate) changes: u64,
    /// An operator stops or starts the cluster, once in so many ticks; 0 for never.
    pub(crate) shutdowns: u64,
    /// An operator restarts a pod, once in so many ticks; 0 for never.
    pub(crate) restarts: u64,
    /// An operator restores a backup, or stops a restore, once in so many ticks; 0 for never.
    pub(crate) restores: u64,
    /// An operator has a pod's retained volumes saved, once in so many ticks; 0 for never.
    pub(crate) saves: u64,
    /// Once in so many ticks, the backup store cannot be listed or loses its backups, a pin ends, or a volume runs short of
    /// space; 0 for never.
    pub(crate) store: u64,
    /// Whether the backup store is in the scheduler's sandbox.
    pub(crate) is_store_in_sandbox: bool,
    /// An operator wants databases defragmented, once in so many ticks; 0 for never.
    pub(crate) maintenance: u64,
    /// An operator changes the resources of members, once in so many ticks; 0 for never.
    pub(crate) resizes: u64,
    /// An operator wants another etcd, once in so many ticks; 0 for never.
    pub(crate) etcds: u64,
    /// An operator gives two commands at the same moment, once: which, by this number.
    pub(crate) pair: Option<u64>,
    /// A script replaces so many hosts, one after the other.
    pub(crate) old_hosts: usize,
    /// The last agent has no room for so many ticks.
    pub(crate) last_agent_is_full: u64,
    /// The operator uninstalls the service at this tick.
    pub(crate) uninstalled_at: Option<u64>,
    /// Until this tick, an operator does routine work and the scheduler crashes. Nothing else may happen.
    pub(crate) planned_until: u64,
    /// An effect is delayed once in so many; 0 for never.
    pub(crate) delays: u64,
}

impl Faults {
    pub(crate) fn follows_status(&self) -> bool {
        self.hidden > 0 || self.blocked_schemes
    }

    /// Nothing goes wrong.
    pub(crate) const NONE: Faults = Faults {
        until: 0,
        crash: 1,
        breakage: 1,
        losses: 0,
        deaths: 0,
        power_cuts: 0,
        lost_states: 0,
        teardowns: false,
        reseeds: false,
        shut_outs: 0,
        swaps: 0,
        hidden: 0,
        kinds: &[],
        blocked_schemes: false,
        stalls: 0,
        commands: 0,
        replacements: 0,
        hands: 0,
        changes: 0,
        restarts: 0,
        shutdowns: 0,
        restores: 0,
        saves: 0,
        store: 0,
        is_store_in_sandbox: false,
        maintenance: 0,
        resizes: 0,
        etcds: 0,
        pair: None,
        old_hosts: 0,
        last_agent_is_full: 0,
        uninstalled_at: None,
        planned_until: 0,
        delays: 0,
    };
}

/// The service that is to be deployed, and on how many agents.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Service {
    pub(crate) members: u16,
    pub(crate) agents: usize,
    pub(crate) strategy: DeployStrategy,
    pub(crate) replace_after_ms: Option<u64>,
    /// Agents are in as many zones as there are members, each of which may hold one.
    pub(crate) zoned: bool,
}

pub(crate) struct World {
    pub(crate) now: Timestamp,
    tick: u64,
    chance: Chance,
    faults: Faults,
    pub(crate) model: Model,
    pub(crate) stored: PersistedState,
    pub(crate) agents: Vec<Agent>,
    tasks: BTreeMap<TaskId, Task>,
    pub(crate) etcd: Etcd,
    connected: bool,
    /// Whether the scheduler has restarted, and not taken a turn yet.
    is_scheduler_new: bool,
    masters_off_until: u64,
    /// Mesos has removed the framework.
    torn_down: bool,
    /// How many frameworks the service had before.
    frameworks: u64,
    suppressed: bool,
    epoch: u64,
    next_offer: u64,
    inbox: Inbox,
    /// Statuses that agents repeat until the scheduler has acknowledged them.
    unacknowledged: Vec<TaskStatus>,
    /// Those that were taken in for the present turn, and the command.
    taken_statuses: Vec<TaskStatus>,
    taken_command: Option<PlanCommand>,
    /// Clusters that were ever recorded as formed.
    formed: BTreeSet<ClusterId>,
    /// Where a volume with a present member's data was given back: that must never
    /// happen.
    destroyed_data: Option<String>,
    /// A safety property that an effect has broken.
    broken: Option<String>,
    /// Results that come at their ticks.
    later: Vec<(u64, Event)>,
    delayed: delays::DelayedEffects,
    /// A cluster may form before such a kill arrives, which the planner could not know.
    killed_without_cluster: BTreeSet<TaskId>,
    operator: operator::Operator,
    shut_out: shut_out::SchedulerLockout,
    restores: restores::Restores,
    saves: saves::RetainedVolumeBackups,
    evidence: operations::OperationEvidence,
    store: store::Store,
    hidden: hidden_faults::HiddenFaults,
    reader: status::StatusReader,
    permanent: permanent_faults::PermanentFaults,
    refusing: Option<refused_operations::RefusingMaster>,
    standstill: deadlines::Standstill,
    sound: sound_members::HealthyMembers,
    sources: sources::Sources,
    symptoms: symptoms::Symptoms,
    liar: lies::Liar,
    view: disturbed_view::ViewDisturbances,
    updates: updates::Updates,
    lineage: lineage::Lineage,
    last_copies: last_copies::LastCopies,
    /// Whether tasks name their cluster in a label, as from 1.6.0 on.
    labels_tasks: bool,
    /// Those of the present pass, if each pass is checked.
    reasons: Option<SchedulerFacts>,
    /// The codes of all passes, if they are collected.
    pub(crate) codes: Option<BTreeSet<etcd_conditions::Code>>,
    /// The summary of all decisions, if one is wanted.
    pub(crate) digest: Option<Digest>,
    /// Whether the scheduler may be shut out, and an operator does what the status says.
    obeys: bool,
    /// Whether the operator does nothing else.
    only_obeys: bool,
    pub(crate) calls: u64,
    pub(crate) trace: Vec<String>,
    pub(crate) tracing: bool,
}

/// Why a turn of the scheduler ends early.
pub(crate) enum Stop {
    Crash,
    /// A property that does not hold.
    Broken(String),
}

impl From<String> for Stop {
    fn from(why: String) -> Self {
        Stop::Broken(why)
    }
}

/// A fast stand-in for the SHA-1 of the real ids.
pub(crate) fn identify(
    token: &ClusterToken,
    initial_members: &[InitialMember],
) -> Result<(ClusterId, Vec<MemberId>), String> {
    let hash = |text: &str| {
        text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        })
    };
    let ids = initial_members
        .iter()
        .map(|initial_member| {
            MemberId(hash(&format!("{}{token}", initial_member.peer_url)))
        })
        .collect();
    Ok((ClusterId(hash(&token.0)), ids))
}

pub(crate) fn target(service: Service) -> Target {
    Target {
        service: "etcd".into(),
        members: service.members,
        placement: if service.zoned {
            "@zone:UNIQUE".parse().unwrap()
        } else {
            etcd_config::PlacementConstraints::default()
        },
        region: None,
        disk: etcd_planner::model::target::DiskRequirement::Root,
        offer_collection_ms: 0,
        network: etcd_planner::model::target::Network::Host,
        user: "root".into(),
        needs: Needs {
            cpus: MilliCpus(1000),
            mem: Megabytes(1024),
            volume: Megabytes(5120),
            executor_cpus: MilliCpus(100),
            executor_mem: Megabytes(32),
            executor_disk: Megabytes(256),
            client_port: 2379,
            peer_port: 2380,
            metrics_port: None,
        },
        token_prefix: "dcos".into(),
        tuning: etcd_launch::Tuning::default(),
        program: etcd_planner::model::programs::Programs {
            directory: ".".into(),
            checksums: BTreeMap::new(),
            archive: None,
            executor: None,
            version: Some(FIRST_ETCD),
        },
        later_programs: Vec::new(),
        tls: etcd_launch::TlsStage::Off,
        stop_grace_ms: 30_000,
        deploy_strategy: service.strategy,
        replace_after_ms: service.replace_after_ms,
        reseed_after_ms: None,
        update_strategy: etcd_config::DeployStrategy::Serial,
        new_cluster: false,
        restore_from: service
            .agents
            .is_multiple_of(2)
            .then(|| "/backups/etcd.db".into()),
        allow_scale_in: false,
        update_timeout_ms: 600_000,
        update_rollback: true,
        move_on_resize: false,
        defragment: None,
        defragment_schedule: None,
        keeps_history: false,
        missing_protections: Vec::new(),
        authentication: false,
        root_password: None,
        members_sign: false,
    }
}

/// Whether two statuses are repetitions of one.
fn is_same(a: &TaskStatus, b: &TaskStatus) -> bool {
    a.task_id == b.task_id && a.verdict == b.verdict && a.report == b.report
}

/// Nothing in this world waits.
fn at_once<T>(work: impl Future<Output = T>) -> T {
    let mut context = Context::from_waker(Waker::noop());
    match pin!(work).poll(&mut context) {
        Poll::Ready(done) => done,
        Poll::Pending => unreachable!("a simulated store answers at once"),
    }
}

impl CycleRuntime for World {
    type Stop = Stop;

    fn model(&mut self) -> &mut Model {
        &mut self.model
    }

    async fn store(&mut self, decision: &Decision) -> Result<(), Stop> {
        self.check_decision(decision)?;
        if self.faults.planned_until > 0 || self.codes.is_some() || self.digest.is_some()
        {
            self.reasons = Some(SchedulerFacts::from_decision(decision));
        }
        desired_state::check_requests_preserved(&self.model, &decision.state)?;
        let command = self.taken_command.take();
        self.check_paused(&decision.state, command.as_ref())?;
        self.may_crash()?;
        let state = self.model.in_calendar_time(&decision.state);
        if self.stored != *state {
            self.check_learner_and_rollback_choices(&state)?;
            self.check_operation_results(&state)?;
            self.record_replaced_cluster(&state);
            self.stored = state.into_owned();
            self.check_state_serialization()?;
        }
        self.check_persisted_state()?;
        if let Some(command) = command {
            self.note_taken(&command);
        }
        Ok(())
    }

    fn acknowledge(&mut self) -> Result<(), Stop> {
        let statuses = std::mem::take(&mut self.taken_statuses);
        self.unacknowledged
            .retain(|waiting| !statuses.iter().any(|told| is_same(waiting, told)));
        self.may_crash()
    }

    fn issue(&mut self, id: EffectId, effect: Effect) -> Result<(), Stop> {
        self.calls += 1;
        self.note(|| format!("effect: {effect}"));
        if let Some(digest) = &mut self.digest {
            digest.add_effect(self.tick, &effect);
        }
        self.send_effect(id, effect)
    }
}

impl World {
    fn deliver(&mut self, id: EffectId, effect: Effect) -> Result<(), Stop> {
        let lost = self.faulty() && self.chance.once_in(60);
        let done = if lost {
            Err("lost on its way".into())
        } else {
            self.carry_out(&effect)
        };
        self.may_crash()?;
        // The answer may be lost although the effect was carried out.
        let unanswered = self.faulty() && self.chance.once_in(60);
        let outcome = match done {
            Ok(()) if !unanswered => Outcome::Done,
            Ok(()) => Outcome::Failed {
                why: "no answer".into(),
            },
            Err(why) => Outcome::Failed { why },
        };
        let result = Event::EffectDone { id, outcome };
        if let Some(until) = self.busy_until(&effect) {
            self.later.push((until, result));
        } else if effect.awaits_result() {
            self.inbox.push(result);
        }
        Ok(())
    }

    pub(crate) fn new(seed: u64, service: Service, faults: Faults) -> Self {
        let target_id = TargetId("t1".into());
        let stored = PersistedState::new(target_id.clone());
        let mut chance = Chance::new(seed);
        let only_obeys = faults.follows_status();
        let obeys = only_obeys || faults.shut_outs > 0 || faults.power_cuts > 0;
        let mut shut_out = shut_out::SchedulerLockout::default();
        shut_out.restores_hastily = faults.shut_outs > 0;
        let agents = (0..service.agents)
            .map(|number| Agent {
                id: AgentId(format!("agent-{number}")),
                host: format!("10.0.0.{number}"),
                address: format!("10.0.0.{number}"),
                // Some agents appear late.
                down_until: if chance.once_in(4) && faults.planned_until == 0 {
                    chance.below(30)
                } else {
                    0
                },
                gone: false,
                is_dead: false,
                reserved: BTreeMap::new(),
                refused_until: Timestamp(0),
                offered: None,
                domain: service.zoned.then(|| Domain {
                    region: "north".into(),
                    zone: format!("z{}", number % usize::from(service.members)),
                }),
                poor_until: if number + 1 == service.agents {
                    faults.last_agent_is_full
                } else {
                    0
                },
            })
            .collect();
        let mut target = target(service);
        if faults.kinds.contains(&HiddenFault::ExpiredCertificate) {
            target.tls = TlsStage::On;
            target.tuning.certificate = Some(["/etcd.crt".into(), "/etcd.key".into()]);
        }
        World {
            now: Timestamp(1_000_000),
            tick: 0,
            chance,
            faults,
            model: Model::new(target_id, target, stored.clone()),
            stored,
            agents,
            tasks: BTreeMap::new(),
            etcd: Etcd::default(),
            connected: false,
            is_scheduler_new: false,
            masters_off_until: 0,
            torn_down: false,
            frameworks: 0,
            suppressed: false,
            epoch: 0,
            next_offer: 0,
            inbox: Inbox::default(),
            unacknowledged: Vec::new(),
            taken_statuses: Vec::new(),
            taken_command: None,
            formed: BTreeSet::new(),
            destroyed_data: None,
            broken: None,
            later: Vec::new(),
            delayed: delays::DelayedEffects::new(),
            killed_without_cluster: BTreeSet::new(),
            operator: operator::Operator::default(),
            shut_out,
            restores: restores::Restores::default(),
            saves: saves::RetainedVolumeBackups::default(),
            evidence: operations::OperationEvidence::default(),
            store: store::Store::default(),
            hidden: hidden_faults::HiddenFaults::default(),
            reader: status::StatusReader::default(),
            permanent: permanent_faults::PermanentFaults::default(),
            refusing: None,
            standstill: deadlines::Standstill::default(),
            sound: sound_members::HealthyMembers::default(),
            sources: sources::Sources::default(),
            symptoms: symptoms::Symptoms::default(),
            liar: lies::Liar::default(),
            view: disturbed_view::ViewDisturbances::default(),
            updates: updates::Updates::default(),
            lineage: lineage::Lineage::default(),
            last_copies: last_copies::LastCopies::default(),
            labels_tasks: true,
            reasons: None,
            codes: None,
            digest: None,
            obeys,
            only_obeys,
            calls: 0,
            trace: Vec::new(),
            tracing: false,
        }
    }

    fn note(&mut self, line: impl FnOnce() -> String) {
        if self.tracing {
            let line = line();
            self.trace.push(format!("{:>5} {line}", self.tick));
        }
    }

    fn faulty(&self) -> bool {
        self.tick < self.faults.until
    }

    /// One second passes. `Err` is a broken property.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        self.tick += 1;
        self.now = self.now.plus(TICK);
        if self.obeys && self.model.state.restore().is_some() {
            // A cluster that begins anew with one member has one copy for a while.
            self.faults.losses = 0;
        }
        if self.faulty() && self.chance.once_in(self.faults.breakage) {
            self.break_something();
        }
        if self.faulty()
            && self.faults.deaths > 0
            && self.chance.once_in(faults::DIES_ONCE_IN)
        {
            self.lose_a_host();
        }
        if self.faulty()
            && self.faults.lost_states > 0
            && self.chance.once_in(lost_state::LOST_ONCE_IN)
        {
            self.lose_the_state();
        }
        if self.faulty()
            && self.faults.shut_outs > 0
            && self.chance.once_in(shut_out::SHUT_OUT_ONCE_IN)
        {
            self.shut_the_scheduler_out();
        }
        if self.faulty()
            && self.faults.power_cuts > 0
            && self.chance.once_in(power_cuts::POWER_CUT_ONCE_IN)
        {
            self.inject_power_cut();
        }
        self.inject_hidden_faults();
        self.deliver_delayed_effects()?;
        self.agents_step();
        self.executors_step()?;
        self.sustain_permanent_faults()?;
        self.etcd.step(self.tick)?;
        self.check_lineage()?;
        if let Some(digest) = &mut self.digest {
            let mut clusters = self.etcd.clusters.values();
            digest.add_second(clusters.any(|cluster| cluster.leader.is_some()));
        }
        self.save_logs();
        self.copy_volumes();
        self.sources_step();
        self.report_health();
        if self.is_stalled() {
            self.view.paused_since.get_or_insert(self.now.minus(TICK));
            self.symptoms = symptoms::Symptoms::default();
            self.tell_room();
            return Ok(());
        }
        self.report_pause();
        if self.masters_off_until <= self.tick {
            self.connect();
            if self.tick.is_multiple_of(10) {
                self.list_agents();
            }
            self.offer();
        }
        self.probe();
        self.tell_room();
        self.resend_volume_reports();
        self.see_certificates();
        self.inbox.push(Event::Tick);
        self.tell_results();
        self.take_scheduled_backups();
        self.list_backups();
        self.saves_step();
        self.store_step();
        if self.faulty()
            && self.faults.restores > 0
            && self.chance.once_in(self.faults.restores)
        {
            self.restore_a_backup();
        }
        if self.tick < self.faults.planned_until {
            self.do_planned_work();
        }
        self.operator_step();
        self.replace_hosts();

        self.scheduler_step()?;
        self.check_trials()?;
        self.check_saves()?;
        self.track_symptoms();
        self.check_healthy_members_not_blamed()?;
        self.check_faults()?;
        self.check_status()
    }

    /// What reaches the model beside the events.
    fn observe(&mut self, observation: Observation) {
        let now = MonotonicTime::new(self.now, Duration::ZERO);
        self.model
            .set_calendar(self.now, self.liar.wall_clock_time(self.now));
        self.model.observe(observation, now, now);
    }

    fn tell_results(&mut self) {
        let tick = self.tick;
        let (due, later) = self.later.drain(..).partition(|(at, _)| *at <= tick);
        self.later = later;
        let due: Vec<(u64, Event)> = due;
        self.inbox.extend(due.into_iter().map(|(_, event)| event));
    }

    // ---- the scheduler process -------------------------------------------

    fn scheduler_step(&mut self) -> Result<(), String> {
        // Bounded: every event is handled once, and effects only add events.
        for _ in 0..200 {
            if self.inbox.is_empty() {
                return Ok(());
            }
            (self.taken_statuses, self.taken_command) = self.take_in_events();
            self.list_tasks();
            let turn = self.next_turn();
            match at_once(cycle::run_cycle(self, &turn)) {
                Err(Stop::Broken(why)) => return Err(why),
                Err(Stop::Crash) => return Ok(()),
                Ok(()) => {}
            }
            if let Some(reasons) = self.reasons.take() {
                self.check_planner_pass(&reasons)?;
            }
        }
        Err("the scheduler is spinning: 200 events in one second".into())
    }

    /// As the event loop does: what has come by now, for one turn. Gives the statuses that
    /// can be acknowledged then, and the command that was taken.
    fn take_in_events(&mut self) -> (Vec<TaskStatus>, Option<PlanCommand>) {
        let at_most = if self.chance.once_in(4) { 1 } else { 50 };
        let mut statuses = Vec::new();
        for _ in 0..at_most {
            let event = match self.inbox.pop() {
                None => break,
                Some(Input::Event(event)) => event,
                Some(Input::Observation(observation)) => {
                    if let Some(observation) = self.transmit_observation(observation) {
                        self.observe(observation);
                    }
                    continue;
                }
            };
            let Some(event) = self.transmit_event(event) else {
                continue;
            };
            if self.wants_an_etcd_that_is_refused(&event) || self.is_refused_now(&event) {
                continue;
            }
            let command = match &event {
                Event::Command {
                    command: Command::TellPlan { verb, part },
                    by,
                } => Some(PlanCommand {
                    verb: *verb,
                    part: part.clone(),
                    by: by.clone(),
                }),
                Event::TaskStatus(status) => {
                    statuses.push(status.clone());
                    self.record_read_only_report(status);
                    None
                }
                _ => None,
            };
            if let Some(command) = &command
                && plan_commands::judge(&self.model, command).is_err()
            {
                continue;
            }
            if let Some(digest) = &mut self.digest {
                digest.add_event(&event);
            }
            self.apply_event(event);
            if command.is_some() {
                return (statuses, command);
            }
        }
        (statuses, None)
    }

    /// Until when an effect takes its time.
    fn busy_until(&self, effect: &Effect) -> Option<u64> {
        if matches!(effect, Effect::PrepareRestore { .. }) {
            return self.end_of_check();
        }
        let Effect::Defragment { member_id, .. } = effect else {
            return None;
        };
        let clusters = self.etcd.clusters.values();
        let mut members = clusters.filter_map(|cluster| cluster.members.get(member_id));
        let member = members.find(|member| member.is_busy(self.tick))?;
        Some(member.busy_until)
    }

    fn next_turn(&mut self) -> Turn {
        Turn {
            now: self.now,
            entropy: self.chance.entropy(),
            identify_initial_members: identify,
        }
    }

    pub(crate) fn decide(&mut self) -> Decision {
        let turn = self.next_turn();
        plan(&self.model, &turn)
    }

    fn may_crash(&mut self) -> Result<(), Stop> {
        if (self.faulty() || self.tick < self.faults.planned_until)
            && self.chance.once_in(self.faults.crash)
        {
            self.crash();
            return Err(Stop::Crash);
        }
        Ok(())
    }

    pub(crate) fn crash(&mut self) {
        self.note(|| "scheduler crashes".into());
        self.forget_unstored_reports();
        self.start_scheduler();
        self.delayed.clear();
        for agent in &mut self.agents {
            agent.offered = None;
        }
    }

    /// A new process takes the place of the scheduler.
    fn start_scheduler(&mut self) {
        self.model = Model::new(
            self.model.target_id.clone(),
            self.model.target.clone(),
            self.stored.clone(),
        );
        self.is_scheduler_new = true;
        self.drop_unverified_uploads();
        self.store.forget_listings();
        self.inbox.clear();
        self.later.clear();
        self.connected = false;
    }
}
