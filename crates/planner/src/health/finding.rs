//! Decides whether a member serves, and whether it counts as up or down. The only input is the
//! member's [`WitnessTable`], which has the observations of four witnesses: the scheduler's probe,
//! the member's executor, its peers, and Mesos.
//!
//! A probe fails in the same way whether the member is dead or the scheduler is cut off from it.
//! Mesos is hardly more reliable, since its master often shares the scheduler's network. So a failed
//! probe proves nothing, and the scheduler takes no automatic action against a silent member until
//! its executor or its peers cannot reach it either.
//!
//! Expired observations are dropped first. In each table, the first row that applies decides. The
//! first table determines whether the member serves, and the second whether it is up or down.
//!
//! | Witness | Answer | Reason | Serves |
//! |---|---|---|---|
//! | Mesos | The task has ended or is paused, or an operator has given it up | `Stopped` | no |
//! | Probe | A read that a quorum has confirmed | `ServesScheduler` | yes |
//! | Probe | Any other response of this member | `AnswersWithoutQuorum` | no |
//! | Probe | Authentication rejects the read | `RejectsScheduler` | yes |
//! | Mesos | The agent is unreachable | `AgentUnreachable` | unknown |
//! | Mesos | etcd has not been started, or has crashed | `NotStarted` | no |
//! | Executor | Its read has succeeded since the probes began to fail | `ServesExecutor` | yes |
//! | Executor | Its read fails, and the WAL does not grow | `Unresponsive` | no |
//! | Mesos | etcd has been started, and has never answered | `NotStarted` | no |
//! | | | `Silent` | unknown |
//!
//! | Witness | Answer | Standing |
//! |---|---|---|
//! | Probe, executor | The member serves, according to the first table | `Up` |
//! | Mesos | Its task has ended, and a new master still waits for its agent | `Unconfirmed` |
//! | Mesos | The member is stopped | `Down` |
//! | Peers | They serve, and the member is their leader | `Up` |
//! | Executor | The member has served without interruption | `Up` |
//! | Mesos | A new master still waits for its agent, or the agent has returned within the last 10 s | `Unconfirmed` |
//! | Probe | The first probe is still pending | `Unconfirmed` |
//! | any | The member does not serve, according to the first table | `Down` |
//! | Executor | Its read fails | `Down` |
//! | Peers | No peer has a link to the member, or a peer gets no responses from it | `Down` |
//! | Peers | They are connected to the member | `Unconfirmed` |
//! | Mesos | The agent is unreachable and not flapping, and the master itself is not cut off | `Down` |
//! | | | `Unconfirmed` |

use std::time::Duration;

use super::witness_table::{
    ExecutorAnswer, MesosAnswer, PeersAnswer, ProbeAnswer, WitnessTable,
};
use crate::model::finding::{
    Finding, HealthUncertainty, Liveness, ProbeResult, Reason, StopReason, WitnessKind,
};
use crate::model::member_status::Symptom;

/// How long a member has to respond after its agent becomes reachable again, before it can count as
/// down.
pub(super) const AGENT_RETURN_GRACE: Duration = Duration::from_secs(10);

/// Applies the two decision tables of the module documentation to one member's witnesses.
pub(super) fn derive(table: &WitnessTable) -> Finding {
    let mut finding = Finding {
        reason: reason(table),
        liveness: Liveness::Unconfirmed(HealthUncertainty::NoWitness),
        probe: probe_result(table),
        has_executor_read_failed: table
            .executor()
            .is_some_and(|answer| answer != ExecutorAnswer::Served),
        since: table.unavailable_since,
    };
    finding.liveness = standing(table, finding);
    finding
}

/// Whether the member's health is still unknown because its first probe is pending. Any decision
/// that depends on its health has to wait.
pub(super) fn awaits_first_probe(table: &WitnessTable, finding: Finding) -> bool {
    table.probe() == Some(ProbeAnswer::Due) && !finding.is_known_not_serving()
}

fn probe_result(table: &WitnessTable) -> ProbeResult {
    match table.probe() {
        Some(ProbeAnswer::Response { symptom, .. }) => {
            symptom.map_or(ProbeResult::Healthy, ProbeResult::Faulty)
        }
        Some(ProbeAnswer::OtherMember) => ProbeResult::Faulty(Symptom::WrongIdentity),
        Some(ProbeAnswer::Due) => ProbeResult::NotProbed,
        None if table.probe.is_none() => ProbeResult::NotProbed,
        Some(ProbeAnswer::Rejected | ProbeAnswer::Failed) | None => ProbeResult::NoAnswer,
    }
}

fn reason(table: &WitnessTable) -> Reason {
    use {ExecutorAnswer as Executor, MesosAnswer as Mesos, ProbeAnswer as Probe};

    match (table.mesos(), table.probe(), table.executor()) {
        (Some(Mesos::Stopped(why)), _, _) => Reason::Stopped(why),
        (
            _,
            Some(Probe::Response {
                has_quorum: true, ..
            }),
            _,
        ) => Reason::ServesScheduler,
        (_, Some(Probe::Response { .. }), _) => Reason::AnswersWithoutQuorum,
        (_, Some(Probe::Rejected), _) => Reason::RejectsScheduler,
        (Some(Mesos::Unreachable { .. }), _, _) => Reason::AgentUnreachable,
        (Some(Mesos::WithoutEtcd), _, _) => Reason::NotStarted,
        (_, _, Some(Executor::Served)) => Reason::ServesExecutor,
        (_, _, Some(Executor::FailedAndIdle)) => Reason::Unresponsive,
        (Some(Mesos::EtcdStarted), _, _) => Reason::NotStarted,
        (Some(Mesos::Running) | None, _, Some(Executor::Failed) | None) => Reason::Silent,
    }
}

fn standing(table: &WitnessTable, finding: Finding) -> Liveness {
    let ruled_out_by = match finding.reason {
        Reason::ServesScheduler | Reason::RejectsScheduler => {
            return Liveness::Up(WitnessKind::Probe);
        }
        Reason::ServesExecutor => return Liveness::Up(WitnessKind::Executor),
        Reason::Stopped(StopReason::NotRunning) if table.is_agent_unregistered() => {
            return Liveness::Unconfirmed(HealthUncertainty::AgentUnregistered);
        }
        Reason::Stopped(_) => return Liveness::Down(WitnessKind::Mesos),
        Reason::AnswersWithoutQuorum => Some(WitnessKind::Probe),
        Reason::Unresponsive => Some(WitnessKind::Executor),
        Reason::NotStarted => Some(WitnessKind::Mesos),
        Reason::AgentUnreachable | Reason::Silent => None,
    };
    if table.peers() == Some(PeersAnswer::FollowAsLeader) {
        return Liveness::Up(WitnessKind::Peers);
    }
    if table.has_served_without_gap() {
        return Liveness::Up(WitnessKind::Executor);
    }
    if table.is_agent_unregistered() {
        return Liveness::Unconfirmed(HealthUncertainty::AgentUnregistered);
    }
    if table
        .agent_returned_ago
        .is_some_and(|age| age < AGENT_RETURN_GRACE)
    {
        return Liveness::Unconfirmed(HealthUncertainty::AgentReturned);
    }
    if awaits_first_probe(table, finding) {
        return Liveness::Unconfirmed(HealthUncertainty::NotProbedYet);
    }
    if let Some(witness) = ruled_out_by {
        return Liveness::Down(witness);
    }
    match (table.executor(), table.peers(), table.mesos()) {
        (Some(ExecutorAnswer::Failed | ExecutorAnswer::FailedAndIdle), _, _) => {
            Liveness::Down(WitnessKind::Executor)
        }
        (_, Some(PeersAnswer::CannotReachMember), _) => {
            Liveness::Down(WitnessKind::Peers)
        }
        (_, Some(PeersAnswer::Connected), _) => {
            Liveness::Unconfirmed(HealthUncertainty::PeersConnected)
        }
        (_, Some(PeersAnswer::LinksOpen), _) => {
            Liveness::Unconfirmed(HealthUncertainty::NoWitness)
        }
        (_, _, Some(MesosAnswer::Unreachable { is_credible: true })) => {
            Liveness::Down(WitnessKind::Mesos)
        }
        _ => Liveness::Unconfirmed(HealthUncertainty::NoWitness),
    }
}

#[cfg(test)]
mod tests;
