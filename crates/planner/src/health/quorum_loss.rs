//! Whether the cluster has lost its quorum, or whether the scheduler cannot tell.
//!
//! The scheduler keeps the remaining members running. As soon as enough others are back,
//! etcd continues by itself.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::health::{answers, certificates, links, member_status, quorum, serving};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::finding::{Finding, HealthUncertainty, Liveness, ProbeResult, Reason};
use crate::model::member_status::{ObservationGap, Symptom};
use crate::model::offer::AgentId;
use crate::model::state::{PersistedState, Slot, VolumeFault};
use crate::model::time::Timestamp;
use crate::waiting::{ServiceFault, WaitingReason};

/// Members with the largest databases start and elect a leader within this time.
const DEADLOCKED_AFTER: Duration = Duration::from_secs(300);

/// Operators are told of a volume that offers have lacked for this long.
const VOLUME_IS_MISSED_AFTER: Duration = Duration::from_secs(30);

/// Why the scheduler sees no member serve.
pub(crate) enum Outage {
    /// No member has data left, so no host has to be brought back.
    AllDataLost,
    /// No running voter has a certificate with which clients can connect. This is the first of them.
    CertificatesRejected(SlotName),
    /// The members serve clients, but etcd's authentication rejects the scheduler.
    AuthenticationRejects,
    /// The members may serve, but give the scheduler no answer.
    ShutOut {
        /// Whether an executor sees its member serve.
        is_served: bool,
        /// The voters that do not answer, each with the error of its probe.
        silent: Vec<(SlotName, String)>,
    },
    /// Enough members run, but their hosts have other addresses than their peers know.
    HostsMoved,
    /// Enough members have their data, but a connection between them fails.
    PeerLinkDown,
    /// Enough voters answer, but have had no leader for longer than an election takes.
    NoLeader {
        answering: usize,
        /// The first voter that has a symptom.
        pod: SlotName,
        symptom: Symptom,
    },
    /// Too few voters are up, or those that are up never elect a leader.
    TooFewVoters {
        up: usize,
        /// The other voters, each with what is known of it.
        down: Vec<(SlotName, String)>,
    },
}

impl Outage {
    /// Whether the members are known to have no quorum. Otherwise they may serve, unseen by the scheduler.
    pub(crate) fn lacks_quorum(&self) -> bool {
        !matches!(
            self,
            Outage::ShutOut { .. }
                | Outage::CertificatesRejected(_)
                | Outage::AuthenticationRejects
        )
    }

    pub(crate) fn into_reason(self) -> WaitingReason {
        let fault = match self {
            Outage::ShutOut { is_served, silent } => {
                return WaitingReason::ShutOut { is_served, silent };
            }
            Outage::CertificatesRejected(_) => ServiceFault::CertificatesRejected,
            Outage::AuthenticationRejects => ServiceFault::AuthenticationRejects,
            Outage::AllDataLost
            | Outage::HostsMoved
            | Outage::PeerLinkDown
            | Outage::NoLeader { .. }
            | Outage::TooFewVoters { .. } => ServiceFault::NoQuorum,
        };
        WaitingReason::Fault(fault)
    }
}

/// Why a formed cluster serves nobody, unless its members only start or restart as planned.
pub(crate) fn unplanned_outage(model: &Assessment<'_>) -> Option<Outage> {
    if has_lost_all_data(&model.state) {
        return Some(Outage::AllDataLost);
    }
    let outage = outage(model)?;
    let is_planned = |(pod, slot): (SlotName, &Slot)| {
        slot.paused().is_none() && !model.status(pod).is_fault()
    };
    let mut voters = model
        .state
        .slots()
        .iter()
        .filter(|(_, slot)| slot.membership().has_vote());
    let has_cause = matches!(
        outage,
        Outage::CertificatesRejected(_) | Outage::AuthenticationRejects
    ) || is_deadlocked(model)
        || model.state.unmanaged_voters().next().is_some()
        || model.state.slots().values().any(Slot::has_moved)
        || links::failed_links(model).next().is_some();
    (has_cause || !voters.all(is_planned)).then_some(outage)
}

fn has_lost_all_data(state: &PersistedState) -> bool {
    let has_lost_one = state
        .slots()
        .values()
        .any(|slot| slot.membership().is_lost());
    let has_voter = state.slots().values().any(Slot::votes);
    has_lost_one && !has_voter && !state.is_restoring() && state.cluster().is_formed()
}

/// Why the service cannot continue, if too few voters are left or the scheduler is shut out. Only
/// members that are known to be down count as such, since a scheduler that has just started knows
/// nothing about any member.
pub(crate) fn outage(model: &Assessment<'_>) -> Option<Outage> {
    let state = &model.state;
    let has = |reason| move |pod| model.finding(pod).reason == reason;
    if !state.cluster().is_formed()
        || state.slots().names().any(has(Reason::ServesScheduler))
    {
        return None;
    }
    if let Some(pod) = certificates::first_voter_if_all_unusable(model) {
        return Some(Outage::CertificatesRejected(pod));
    }
    let voters = quorum::voters(state);
    let (mut down, mut left, mut silent) = (Vec::new(), Vec::new(), Vec::new());
    for pod in voters.iter().copied() {
        let (status, why) = (
            model.status(pod),
            serving::describe(model, pod, model.finding(pod)),
        );
        match model.finding(pod).reason {
            _ if let Some(fault) = volume_fault(model, pod) => {
                down.push((pod, fault.as_str().to_owned()))
            }
            Reason::RejectsScheduler => {
                return Some(Outage::AuthenticationRejects);
            }
            Reason::AnswersWithoutQuorum => left.push(pod),
            Reason::Stopped(_) | Reason::AgentUnreachable => down.push((pod, why)),
            Reason::Silent if is_unregistered_and_silent(model.finding(pod)) => {
                down.push((pod, why))
            }
            // The advice must not vanish at each attempt.
            Reason::Silent
                if status
                    .symptom()
                    .is_some_and(|symptom| symptom != Symptom::WrongIdentity)
                    || model.is_retrying_launch(pod) =>
            {
                down.push((pod, "starts again after a failure".to_owned()))
            }
            _ if status.gap().is_some_and(ObservationGap::is_transient) => left.push(pod),
            Reason::NotStarted | Reason::Unresponsive => down.push((pod, why)),
            _ if status.is_fault() => silent.push((pod, why)),
            _ => left.push(pod),
        }
    }
    let needed = quorum::majority(quorum::voter_count(state));
    let is_served = voters.iter().copied().any(has(Reason::ServesExecutor));
    if is_served || left.len() < needed && left.len() + silent.len() >= needed {
        // Without a silent member, the scheduler has only not asked yet.
        return (!silent.is_empty()).then_some(Outage::ShutOut { is_served, silent });
    }
    if do_not_meet(model, &voters) {
        return Some(Outage::HostsMoved);
    }
    if voters_with_data(state).len() >= needed
        && links::failed_links(model).next().is_some()
    {
        return Some(Outage::PeerLinkDown);
    }
    if left.len() >= needed && !is_deadlocked(model) {
        return without_leader(model, &left, needed);
    }
    down.extend(silent);
    Some(Outage::TooFewVoters {
        up: left.len(),
        down,
    })
}

/// Enough voters answer. It is an outage once they have had no quorum for longer than an election takes.
fn without_leader(
    model: &Assessment<'_>,
    answering: &[SlotName],
    needed: usize,
) -> Option<Outage> {
    let failing: Vec<(SlotName, Symptom)> = answering
        .iter()
        .filter_map(|pod| Some((*pod, model.status(*pod).symptom()?)))
        .collect();
    let (pod, symptom) = *failing.first()?;
    let answering = answering.len();
    (answering - failing.len() < needed).then_some(Outage::NoLeader {
        answering,
        pod,
        symptom,
    })
}

/// The voters whose data is not known to be gone or unusable.
pub(crate) fn voters_with_data(state: &PersistedState) -> Vec<SlotName> {
    let mut voters = quorum::voters(state);
    voters.retain(|pod| state.may_have_data(*pod));
    voters
}

fn is_unregistered_and_silent(finding: Finding) -> bool {
    finding.liveness == Liveness::Unconfirmed(HealthUncertainty::AgentUnregistered)
        && finding.probe == ProbeResult::NoAnswer
}

/// The fault of a pod's volume, for operators. The state has a missing volume only later, since the member may then be given up.
pub(crate) fn volume_fault(model: &Model, pod: SlotName) -> Option<VolumeFault> {
    let slot = model.state.slots().get(pod)?;
    let is_missed = !slot.runs()
        && slot.votes()
        && is_not_offered(model, pod, VOLUME_IS_MISSED_AFTER);
    model
        .state
        .volume_fault(pod)
        .or(is_missed.then_some(VolumeFault::Missing))
}

/// Whether the offers of a pod's agent have lacked its volume for so long.
pub(crate) fn is_not_offered(model: &Model, pod: SlotName, duration: Duration) -> bool {
    let reservation = model.state.reservation_of(pod);
    let offered = reservation.and_then(|id| model.observed.volumes_seen.get(id));
    offered.is_some_and(|volume| {
        !volume.present && volume.newest.since(volume.since) >= duration
    })
}

pub(crate) fn runs_within_reach(model: &Assessment<'_>, pod: SlotName) -> bool {
    !model.is_unreachable(pod) && model.runs(pod)
}

/// Whether enough members run for a quorum, and do not find each other.
fn do_not_meet(model: &Assessment<'_>, voters: &[SlotName]) -> bool {
    let runs = |voter: &&SlotName| {
        model.task(**voter).is_some() && runs_within_reach(model, **voter)
    };
    let running: Vec<&SlotName> = voters.iter().filter(runs).collect();
    if let ([only], [_]) = (voters, running.as_slice()) {
        // Its learner may have become a voter unseen.
        let mut slots = model.state.slots().values();
        return model.state.slots()[*only].has_moved()
            && slots.any(|slot| slot.membership().is_learner() && slot.has_moved())
            && model
                .status(*only)
                .has_failed_for(member_status::DOWN_TIMEOUT, model.clock)
            && answers::current(model, *only).is_none();
    }
    running.len() >= quorum::majority(voters.len())
        && are_scattered(&model.state, &running)
}

/// Whether the master has listed its agents, and this one is not among them.
pub(crate) fn is_agent_lost(model: &Model, agent_id: &AgentId) -> bool {
    let agents = model.observed.agents.as_ref();
    agents.is_some_and(|agents| !agents.contains_key(agent_id))
}

/// Whether Mesos does not reach the pod's task, or does not list its agent.
pub(crate) fn is_host_away(model: &Model, pod: SlotName) -> bool {
    let placement = model.placement(pod);
    placement.is_some_and(|placement| is_agent_lost(model, &placement.agent_id))
        || model.is_unreachable(pod)
}

/// Whether all voters with data run and reach each other, and still elect no leader. Then etcd has other
/// voters than the scheduler knows: the last change of the members came just before the quorum was lost.
pub(crate) fn is_deadlocked(model: &Assessment<'_>) -> bool {
    let is_long_ago = |since: Timestamp| model.clock.since(since) >= DEADLOCKED_AFTER;
    let cluster = model.state.cluster().incarnation();
    let since = model.observed.without_quorum_since;
    let Some(since) = since.filter(|since| {
        is_long_ago(*since) && cluster.is_none_or(|cluster| is_long_ago(cluster.since))
    }) else {
        return false;
    };
    let takes_part = |pod: SlotName| {
        let is_reachable = model.task(pod).is_some() && !model.is_unreachable(pod);
        // A member that has come back needs time. Restarts that an operator tries must not put off the advice.
        let launch = model.running(pod).filter(|launch| {
            !launch.paused && (launch.follows_stop || is_long_ago(launch.issued))
        });
        // One that has been silent since before may hang.
        is_reachable
            && launch.is_some_and(|launch| {
                launch.issued > since || answers::current(model, pod).is_some()
            })
    };
    voters_with_data(&model.state).into_iter().all(takes_part)
        && links::failed_links(model).next().is_none()
        && quorum::possible_quorum(model, &[]).is_empty()
}

/// Whether so many of these voters have moved that they may elect no leader. Two members talk only if one
/// of them is where it was, and those may have the oldest logs.
pub(crate) fn are_scattered(state: &PersistedState, running: &[&SlotName]) -> bool {
    let found = running
        .iter()
        .filter(|it| !state.slots()[***it].has_moved());
    found.count() + 1 < quorum::majority(quorum::voters(state).len())
}
