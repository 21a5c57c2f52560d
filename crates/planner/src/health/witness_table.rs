//! Collects the latest evidence on one member's health, with its age, from four sources called
//! witnesses: the scheduler's probe, the member's executor, its peers, and Mesos. Weighing the
//! witnesses against each other is left to `finding.rs`.

use std::time::Duration;

use etcd_launch::health::ProcessState;
use etcd_launch::{Phase, SlotName};

use super::expiry::ObservationKind;
use super::finding::AGENT_RETURN_GRACE;
use super::member_status::{self, FIRST_PROBE_TIMEOUT};
use super::{answers, certificates, links, quorum};
use crate::model::Model;
use crate::model::finding::StopReason;
use crate::model::member_status::Symptom;
use crate::model::time::Timestamp;

/// What one witness has reported about the member, and how long ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WitnessReport<T> {
    pub(super) answer: T,
    pub(super) age: Duration,
}

/// The latest report of each witness about one member.
#[derive(Clone, Copy, Debug)]
pub(super) struct WitnessTable {
    pub(super) probe: Option<WitnessReport<ProbeAnswer>>,
    /// The result of the executor's last read from its member.
    pub(super) executor: Option<WitnessReport<ExecutorAnswer>>,
    /// The age of the executor's health report, if that report shows that all of the executor's
    /// recent reads have succeeded.
    pub(super) uninterrupted_report_age: Option<Duration>,
    pub(super) peers: Option<WitnessReport<PeersAnswer>>,
    pub(super) mesos: Option<WitnessReport<MesosAnswer>>,
    /// How long ago the member's agent was last unreachable. `None` if it never was, or still is.
    pub(super) agent_returned_ago: Option<Duration>,
    /// The age of the master's agent list, if that list shows that the member's agent has not
    /// registered since the master's election.
    pub(super) unregistered_list_age: Option<Duration>,
    /// Since when this scheduler has not seen the member as a healthy voter.
    pub(super) unavailable_since: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeAnswer {
    Response {
        has_quorum: bool,
        /// `None` if the response is that of a healthy voter.
        symptom: Option<Symptom>,
    },
    /// A different member of the same cluster has answered, which proves nothing about the probed
    /// member.
    OtherMember,
    /// etcd has rejected the scheduler's credentials.
    Rejected,
    Failed,
    /// The scheduler has just started or resumed, and its first probe of the member has not ended
    /// yet.
    Due,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExecutorAnswer {
    Served,
    /// The executor's read has failed, but the member may only be slow.
    Failed,
    /// The executor's read has failed, and the member's WAL does not grow. A member without quorum
    /// writes nothing, whereas a member that is only slow keeps writing.
    FailedAndIdle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeersAnswer {
    /// The member is the leader of a serving follower. This proves that it works, because a
    /// follower serves a linearizable read only after its leader has confirmed the read.
    FollowAsLeader,
    Connected,
    /// The peers' links to the member are open, but the member could still be frozen: the leader's
    /// executor may be too old to report that.
    LinksOpen,
    CannotReachMember,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MesosAnswer {
    Stopped(StopReason),
    Unreachable {
        /// Whether the master's report that the agent is unreachable can be trusted when no peer
        /// reports on the member.
        is_credible: bool,
    },
    /// The task runs but etcd does not: the executor is still preparing the start, or etcd has
    /// crashed.
    WithoutEtcd,
    /// etcd runs, and has not answered its executor yet.
    EtcdStarted,
    Running,
}

impl WitnessTable {
    pub(super) fn of(model: &Model, pod: SlotName) -> Self {
        let (history, since) = (model.history(pod), unavailable_since(model, pod));
        let returned_at = match history.unreachable_at {
            Some(at) if !model.is_unreachable(pod) => Some(at),
            _ => None,
        };
        let mut table = WitnessTable {
            probe: probe(model, pod),
            executor: executor(model, pod),
            uninterrupted_report_age: served_without_gap(model, pod, since),
            peers: None,
            mesos: mesos(model, pod),
            agent_returned_ago: returned_at.map(|at| model.clock.since(at)),
            unregistered_list_age: agent_unregistered(model, pod),
            unavailable_since: since,
        };
        // Ignore the executor's successful reads if it reports that its etcd process is suspended.
        // Its connection may have been routed to another member, whereas the process state is
        // certain.
        if links::health_report(model, pod).is_some_and(|(_, report)| {
            report.diagnostics.process == Some(ProcessState::Suspended)
        }) {
            table
                .executor
                .take_if(|statement| statement.answer == ExecutorAnswer::Served);
            table.uninterrupted_report_age = None;
        }
        // Skip the peers after a successful probe. Their evidence requires a scan of all members,
        // and could add nothing.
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
        unexpired(self.probe?, ObservationKind::Probe)
    }

    pub(super) fn executor(&self) -> Option<ExecutorAnswer> {
        let statement = self.executor?;
        let source = match statement.answer {
            ExecutorAnswer::Served => ObservationKind::ExecutorRead,
            ExecutorAnswer::Failed | ExecutorAnswer::FailedAndIdle => {
                ObservationKind::ExecutorFailure
            }
        };
        unexpired(statement, source)
    }

    pub(super) fn has_served_without_gap(&self) -> bool {
        self.uninterrupted_report_age
            .is_some_and(|age| !ObservationKind::ExecutorHeartbeat.has_expired(age))
    }

    pub(super) fn peers(&self) -> Option<PeersAnswer> {
        let statement = self.peers?;
        let source = match statement.answer {
            PeersAnswer::FollowAsLeader => ObservationKind::Probe,
            PeersAnswer::Connected
            | PeersAnswer::LinksOpen
            | PeersAnswer::CannotReachMember => ObservationKind::HealthReport,
        };
        unexpired(statement, source)
    }

    pub(super) fn is_agent_unregistered(&self) -> bool {
        self.unregistered_list_age
            .is_some_and(|age| !ObservationKind::AgentList.has_expired(age))
    }

    pub(super) fn mesos(&self) -> Option<MesosAnswer> {
        Some(self.mesos?.answer)
    }
}

/// Returns the time since which this scheduler has not seen the member as a healthy voter, or the
/// current time if no outage is recorded.
pub(super) fn unavailable_since(model: &Model, pod: SlotName) -> Timestamp {
    let outage_starts = [
        model.history(pod).unavailable_since(),
        model.seen(pod).silent_since(),
    ];
    outage_starts
        .into_iter()
        .flatten()
        .min()
        .unwrap_or(model.clock)
}

fn unexpired<T>(statement: WitnessReport<T>, source: ObservationKind) -> Option<T> {
    (!source.has_expired(statement.age)).then_some(statement.answer)
}

fn witness_report_at<T>(model: &Model, at: Timestamp, answer: T) -> WitnessReport<T> {
    let age = model.clock.since(at);
    WitnessReport { answer, age }
}

fn probe(model: &Model, pod: SlotName) -> Option<WitnessReport<ProbeAnswer>> {
    let Some(probe) = model.seen(pod).last_probe() else {
        return is_first_probe_due(model, pod)
            .then(|| witness_report_at(model, model.clock, ProbeAnswer::Due));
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
    Some(witness_report_at(model, probe.at, answer))
}

fn is_first_probe_due(model: &Model, pod: SlotName) -> bool {
    let Some(launch) = model.running(pod) else {
        return false;
    };
    let Some(started) = model.started else {
        return true;
    };
    let observing_since = started.max(model.observed.host.resumed_at());
    launch.issued <= observing_since
        && model.clock.since(observing_since) < FIRST_PROBE_TIMEOUT
}

fn executor(model: &Model, pod: SlotName) -> Option<WitnessReport<ExecutorAnswer>> {
    let seen = model.seen(pod);
    let report = seen.disk_space_report?;
    if report.etcd?.serves {
        // Ignore a report from before the probes began to fail, since it may be the last one from a
        // host that has died.
        let is_since_silence = seen.silent_since() <= Some(report.at);
        return is_since_silence
            .then(|| witness_report_at(model, report.at, ExecutorAnswer::Served));
    }
    if model.running(pod).is_some_and(|launch| launch.paused) {
        return None;
    }
    // A report counts as idle only if no task status is newer, since the member may be answering
    // again after that status.
    let is_idle = report.log_end.is_some()
        && model.task(pod).is_none_or(|task| task.at <= report.at)
        // Unusable certificate files lock out the executor too, but not the clients that are
        // already connected.
        && certificates::file_error(model, pod).is_none();
    let answer = if is_idle {
        ExecutorAnswer::FailedAndIdle
    } else {
        ExecutorAnswer::Failed
    };
    Some(witness_report_at(model, report.at, answer))
}

fn served_without_gap(
    model: &Model,
    pod: SlotName,
    since: Timestamp,
) -> Option<Duration> {
    let (at, report) = model.seen(pod).health_report.as_ref()?;
    report.diagnostics.serving_for_ms?;
    // Ignore a report from before the outage began, since it may be the last one from a host that
    // has died.
    (*at > since).then(|| model.clock.since(*at))
}

/// Returns what the serving peers report about the member, or `None` if none of them has a current
/// report. The age is that of the oldest report used.
fn peers(model: &Model, pod: SlotName) -> Option<WitnessReport<PeersAnswer>> {
    let Some(member_id) = model.state.slots().get(pod)?.membership().member_id() else {
        return Some(witness_report_at(
            model,
            model.clock,
            PeersAnswer::CannotReachMember,
        ));
    };
    let serving = || answers::all(model).filter(|(_, answer)| answer.linearizable);
    if quorum::leader(model) == Some(member_id)
        && let Some((follower, _)) =
            serving().find(|(_, answer)| answer.leader == Some(member_id))
    {
        return Some(witness_report_at(
            model,
            model.readings(follower)?.at,
            PeersAnswer::FollowAsLeader,
        ));
    }
    let (mut oldest, mut is_connected, mut is_frozen) = (None, false, false);
    for (peer, _) in serving() {
        let Some((at, _)) = links::health_report(model, peer) else {
            continue;
        };
        oldest = Some(oldest.map_or(at, |oldest| at.min(oldest)));
        if links::is_up(model, peer, member_id) {
            is_connected = true;
            // An open link is not enough, since the kernel of a frozen host keeps its connections
            // open.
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
        PeersAnswer::CannotReachMember
    } else if serving().any(|(peer, _)| {
        quorum::leads(model, &model.state, peer) && has_current_executor(peer)
    }) {
        PeersAnswer::Connected
    } else {
        PeersAnswer::LinksOpen
    };
    Some(witness_report_at(model, oldest?, answer))
}

fn mesos(model: &Model, pod: SlotName) -> Option<WitnessReport<MesosAnswer>> {
    if let Some(why) = stop_reason(model, pod) {
        return Some(witness_report_at(
            model,
            model.clock,
            MesosAnswer::Stopped(why),
        ));
    }
    let task = model.task(pod)?;
    let answer = match model.phase(pod) {
        _ if model.is_unreachable(pod) => MesosAnswer::Unreachable {
            // An agent that repeatedly becomes unreachable and returns has a connection problem,
            // and its host is probably still up.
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
    Some(witness_report_at(model, task.at, answer))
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
        (Some(slot), _) if slot.reservation_flags().host_gone => {
            Some(StopReason::HostGone)
        }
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
    // Executors need some time to report to a scheduler that has just subscribed or resumed.
    let listening_since = session.since.max(model.observed.host.resumed_at());
    // If the master cannot reach the agent of a member that answers the scheduler, the master
    // itself is cut off.
    let is_cut_off = model
        .pods()
        .any(|peer| model.responds(peer) && model.is_unreachable(peer));
    model.clock.since(listening_since) >= AGENT_RETURN_GRACE && !is_cut_off
}
