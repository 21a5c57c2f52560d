//! What each witness has last said about one member, and how long ago: the scheduler's probe, the member's executor,
//! its peers, and Mesos. Nothing here weighs one answer against another.

use std::time::Duration;

use etcd_launch::health::ProcessState;
use etcd_launch::{Phase, SlotName};

use super::expiry::Source;
use super::finding::RETURN_GRACE;
use super::member_status::{self, FIRST_PROBE};
use super::{answers, certificates, links, quorum};
use crate::model::Model;
use crate::model::finding::StopReason;
use crate::model::member_status::Symptom;
use crate::model::time::Timestamp;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Statement<T> {
    pub(super) answer: T,
    pub(super) age: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct WitnessTable {
    pub(super) probe: Option<Statement<ProbeAnswer>>,
    /// The executor's last read.
    pub(super) executor: Option<Statement<ExecutorAnswer>>,
    /// The age of the executor's health report, if that says that all its recent reads have succeeded.
    pub(super) served_without_gap: Option<Duration>,
    pub(super) peers: Option<Statement<PeersAnswer>>,
    pub(super) mesos: Option<Statement<MesosAnswer>>,
    /// How long ago Mesos has last missed an agent that it reaches now.
    pub(super) agent_returned_ago: Option<Duration>,
    /// The age of the master's list, if by that the agent has not registered since the master's election.
    pub(super) agent_unregistered: Option<Duration>,
    /// Since when this scheduler has not seen the member as a healthy voter.
    pub(super) since: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeAnswer {
    Response {
        has_quorum: bool,
        /// `None` for a healthy voter.
        symptom: Option<Symptom>,
    },
    /// Another member of the cluster has answered, which says nothing about this one.
    OtherMember,
    /// etcd asks for a user that the scheduler is not.
    Rejected,
    Failed,
    /// The scheduler has just started or resumed, and its first probe has not ended.
    Due,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExecutorAnswer {
    Served,
    /// The member may only be slow.
    Failed,
    /// The WAL does not grow either. A member without a quorum writes nothing, and a slow one does.
    FailedAndIdle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeersAnswer {
    /// A follower serves a linearizable read only after its leader has confirmed it.
    FollowIt,
    Connected,
    /// Their links are open, but the leader's executor may be too old to report a peer that is frozen.
    LinksOpen,
    MissIt,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MesosAnswer {
    Stopped(StopReason),
    Unreachable {
        /// Whether the master's word may stand in for that of the peers.
        is_credible: bool,
    },
    /// The executor prepares etcd, or etcd has crashed.
    WithoutEtcd,
    /// etcd runs, and has not answered its executor yet.
    EtcdStarted,
    Running,
}

impl WitnessTable {
    pub(super) fn of(model: &Model, pod: SlotName) -> Self {
        let (history, since) = (model.history(pod), unavailable_since(model, pod));
        let returned_at = history
            .unreachable_at
            .filter(|_| !model.is_unreachable(pod));
        let mut table = WitnessTable {
            probe: probe(model, pod),
            executor: executor(model, pod),
            served_without_gap: served_without_gap(model, pod, since),
            peers: None,
            mesos: mesos(model, pod),
            agent_returned_ago: returned_at.map(|at| model.clock.since(at)),
            agent_unregistered: agent_unregistered(model, pod),
            since,
        };
        // The executor's connection may be led to another member, but it knows its own process.
        if links::report(model, pod).is_some_and(|(_, report)| {
            report.diagnostics.process == Some(ProcessState::Suspended)
        }) {
            table
                .executor
                .take_if(|said| said.answer == ExecutorAnswer::Served);
            table.served_without_gap = None;
        }
        // Asking the peers costs a look at every member, and cannot add to a probe that has succeeded.
        if !matches!(
            table.probe(),
            Some(ProbeAnswer::Response {
                has_quorum: true,
                ..
            })
        ) {
            table.peers = peers(model, pod);
        }
        table
    }

    pub(super) fn probe(&self) -> Option<ProbeAnswer> {
        current(self.probe?, Source::Probe)
    }

    pub(super) fn executor(&self) -> Option<ExecutorAnswer> {
        let statement = self.executor?;
        let source = match statement.answer {
            ExecutorAnswer::Served => Source::ExecutorRead,
            ExecutorAnswer::Failed | ExecutorAnswer::FailedAndIdle => {
                Source::ExecutorFailure
            }
        };
        current(statement, source)
    }

    pub(super) fn has_served_without_gap(&self) -> bool {
        self.served_without_gap
            .is_some_and(|age| !Source::ExecutorHeartbeat.has_expired(age))
    }

    pub(super) fn peers(&self) -> Option<PeersAnswer> {
        let statement = self.peers?;
        let source = match statement.answer {
            PeersAnswer::FollowIt => Source::Probe,
            PeersAnswer::Connected | PeersAnswer::LinksOpen | PeersAnswer::MissIt => {
                Source::HealthReport
            }
        };
        current(statement, source)
    }

    pub(super) fn is_agent_unregistered(&self) -> bool {
        self.agent_unregistered
            .is_some_and(|age| !Source::AgentList.has_expired(age))
    }

    pub(super) fn mesos(&self) -> Option<MesosAnswer> {
        Some(self.mesos?.answer)
    }
}

/// Since when this scheduler has not seen the member as a healthy voter.
pub(super) fn unavailable_since(model: &Model, pod: SlotName) -> Timestamp {
    let known = [
        model.history(pod).unavailable_since(),
        model.seen(pod).silent_since(),
    ];
    known.into_iter().flatten().min().unwrap_or(model.clock)
}

fn current<T>(statement: Statement<T>, source: Source) -> Option<T> {
    (!source.has_expired(statement.age)).then_some(statement.answer)
}

fn said_at<T>(model: &Model, at: Timestamp, answer: T) -> Statement<T> {
    let age = model.clock.since(at);
    Statement { answer, age }
}

fn probe(model: &Model, pod: SlotName) -> Option<Statement<ProbeAnswer>> {
    let Some(probe) = model.seen(pod).last_probe() else {
        return is_first_probe_due(model, pod)
            .then(|| said_at(model, model.clock, ProbeAnswer::Due));
    };
    let ids = model.state.ids_of(pod);
    let answer = match &probe.answer {
        Ok(answer)
            if ids.is_some_and(|ids| {
                ids.cluster_id == answer.cluster_id && ids.member_id != answer.member_id
            }) =>
        {
            ProbeAnswer::OtherMember
        }
        Ok(answer) => ProbeAnswer::Response {
            has_quorum: answer.linearizable && answer.leader.is_some(),
            symptom: member_status::symptom_of_answer(model, pod, answer),
        },
        Err(error) if error.wants_user => ProbeAnswer::Rejected,
        Err(_) => ProbeAnswer::Failed,
    };
    Some(said_at(model, probe.at, answer))
}

fn is_first_probe_due(model: &Model, pod: SlotName) -> bool {
    let Some(launch) = model.running(pod) else {
        return false;
    };
    let Some(started) = model.started else {
        return true;
    };
    let observing_since = started.max(model.observed.host.resumed_at());
    launch.issued <= observing_since && model.clock.since(observing_since) < FIRST_PROBE
}

fn executor(model: &Model, pod: SlotName) -> Option<Statement<ExecutorAnswer>> {
    let seen = model.seen(pod);
    let report = seen.disk_room?;
    if report.etcd?.serves {
        // A report from before the silence may be the last one of a host that has died.
        let is_since_silence = seen.silent_since() <= Some(report.at);
        return is_since_silence
            .then(|| said_at(model, report.at, ExecutorAnswer::Served));
    }
    if model.running(pod).is_some_and(|launch| launch.paused) {
        return None;
    }
    // After a later task status, the member may answer again.
    let is_idle = report.log_end.is_some()
        && model.task(pod).is_none_or(|task| task.at <= report.at)
        // Such files exclude the executor too, but no client that is connected.
        && certificates::file_error(model, pod).is_none();
    let answer = if is_idle {
        ExecutorAnswer::FailedAndIdle
    } else {
        ExecutorAnswer::Failed
    };
    Some(said_at(model, report.at, answer))
}

fn served_without_gap(
    model: &Model,
    pod: SlotName,
    since: Timestamp,
) -> Option<Duration> {
    let (at, report) = model.seen(pod).health.as_ref()?;
    report.diagnostics.serving_for_ms?;
    // A report from before the silence may be the last one of a host that has died.
    (*at > since).then(|| model.clock.since(*at))
}

/// Only peers that serve are asked. The age is that of the oldest report that the answer rests on.
fn peers(model: &Model, pod: SlotName) -> Option<Statement<PeersAnswer>> {
    let Some(member_id) = model.state.slots().get(pod)?.membership().member_id() else {
        return Some(said_at(model, model.clock, PeersAnswer::MissIt));
    };
    let serving = || answers::all(model).filter(|(_, answer)| answer.linearizable);
    if quorum::leader(model) == Some(member_id)
        && let Some((follower, _)) =
            serving().find(|(_, answer)| answer.leader == Some(member_id))
    {
        return Some(said_at(
            model,
            model.readings(follower)?.at,
            PeersAnswer::FollowIt,
        ));
    }
    let (mut oldest, mut is_connected, mut is_frozen) = (None, false, false);
    for (peer, _) in serving() {
        let Some((at, _)) = links::report(model, peer) else {
            continue;
        };
        oldest = Some(oldest.map_or(at, |oldest| at.min(oldest)));
        if links::is_up(model, peer, member_id) {
            is_connected = true;
            // The kernel of a frozen host keeps its connections open.
            is_frozen |= links::is_silent(model, peer, member_id);
        }
    }
    let has_current_executor = |peer: SlotName| {
        let launch_config = model.state.slots()[peer].last_launch_config();
        launch_config.is_some_and(|launch_config| {
            launch_config.program.executor == model.target.program.executor
        })
    };
    let answer = if !is_connected || is_frozen {
        PeersAnswer::MissIt
    } else if serving().any(|(peer, _)| {
        quorum::leads(model, &model.state, peer) && has_current_executor(peer)
    }) {
        PeersAnswer::Connected
    } else {
        PeersAnswer::LinksOpen
    };
    Some(said_at(model, oldest?, answer))
}

fn mesos(model: &Model, pod: SlotName) -> Option<Statement<MesosAnswer>> {
    if let Some(why) = stop_reason(model, pod) {
        return Some(said_at(model, model.clock, MesosAnswer::Stopped(why)));
    }
    let task = model.task(pod)?;
    let answer = match model.phase(pod) {
        _ if model.is_unreachable(pod) => MesosAnswer::Unreachable {
            // An agent that is lost again and again has only lost its connection each time.
            is_credible: is_master_credible(model)
                && model
                    .history(pod)
                    .agent_losses
                    .recurring_agent_losses(model.clock)
                    .is_none(),
        },
        None | Some(Phase::Answering { .. }) => MesosAnswer::Running,
        Some(Phase::EtcdStarted) => MesosAnswer::EtcdStarted,
        Some(_) => MesosAnswer::WithoutEtcd,
    };
    Some(said_at(model, task.at, answer))
}

fn agent_unregistered(model: &Model, pod: SlotName) -> Option<Duration> {
    let (at, agents) = model.observed.recovered_agents.as_ref()?;
    agents
        .contains(&model.placement(pod)?.agent_id)
        .then(|| model.clock.since(*at))
}

fn stop_reason(model: &Model, pod: SlotName) -> Option<StopReason> {
    match (model.state.slots().get(pod), model.running(pod)) {
        (None, _) => Some(StopReason::NoSlot),
        (Some(slot), _) if slot.membership().is_lost() => Some(StopReason::DataLost),
        (Some(slot), _) if slot.notes().host_gone => Some(StopReason::HostGone),
        (Some(slot), None)
            if slot.is_being_compared()
                && slot.volume().is_some_and(|volume| {
                    model.inventory.has_reader_task(volume.id())
                }) =>
        {
            Some(StopReason::VolumeBeingRead)
        }
        (_, None) => Some(StopReason::NotRunning),
        (_, Some(launch)) => launch.paused.then_some(StopReason::Paused),
    }
}

fn is_master_credible(model: &Model) -> bool {
    let Some(session) = model.session() else {
        return false;
    };
    // Executors need a moment to report to a scheduler that has just subscribed or resumed.
    let listening_since = session.since.max(model.observed.host.resumed_at());
    // A master that misses a member which responds is itself cut off.
    let is_cut_off = model
        .pods()
        .any(|peer| model.responds(peer) && model.is_unreachable(peer));
    model.clock.since(listening_since) >= RETURN_GRACE && !is_cut_off
}
