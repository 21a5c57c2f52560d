//! Whether a member serves clients, why, and since when it is known to be down. `health/finding.rs` has the rules.

use crate::model::member_status::Symptom;
use crate::model::time::Timestamp;

/// The conclusion about one member's health, combined from all sources of evidence (witnesses): the
/// scheduler's probe, the executor, the peers and Mesos.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) reason: Reason,
    pub(crate) liveness: Liveness,
    pub(crate) probe: ProbeResult,
    /// Whether the last read by the member's own executor has failed.
    pub(crate) has_executor_read_failed: bool,
    /// Since when the scheduler has not seen the member as a healthy voter.
    pub(crate) since: Timestamp,
}

/// The strongest direct evidence on whether a member serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    ServesScheduler,
    /// A quorum has confirmed the scheduler's read, and etcd's authentication has then rejected it.
    /// This still shows that the member serves.
    RejectsScheduler,
    ServesExecutor,
    /// The member's etcd does not run, according to Mesos or an operator.
    Stopped(StopReason),
    NotStarted,
    AnswersWithoutQuorum,
    /// Neither the scheduler nor the executor gets an answer from the member, and its WAL does not
    /// grow.
    Unresponsive,
    AgentUnreachable,
    /// The member does not answer the scheduler, and nothing else is known. It may still serve,
    /// since a firewall, a certificate or a password may lock out only the scheduler.
    Silent,
}

/// Why a member's etcd is known not to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopReason {
    NoSlot,
    DataLost,
    HostGone,
    NotRunning,
    VolumeBeingRead,
    Paused,
}

/// Whether a member is confirmed to be up, confirmed to be down, or neither. Without an operator's
/// request, the scheduler treats a member as down only if that is confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// This witness has current proof that the member serves clients, or is the leader of members
    /// that do.
    Up(WitnessKind),
    /// This witness reports the member as down, and no witness sees it serve.
    Down(WitnessKind),
    /// The scheduler does not see the member serve, but no other witness confirms that it is down.
    Unconfirmed(HealthUncertainty),
}

/// A source of evidence on a member's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WitnessKind {
    Probe,
    Executor,
    Peers,
    Mesos,
}

/// Why a member is confirmed neither as up nor as down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HealthUncertainty {
    /// The scheduler has just started or resumed, and has not probed the member yet.
    NotProbedYet,
    /// The member's agent has only just become reachable again.
    AgentReturned,
    /// A newly elected Mesos master is still waiting for the member's agent to register, so the
    /// host may only be late.
    AgentUnregistered,
    /// The member's peers have working connections to it, which does not prove that it serves.
    PeersConnected,
    NoWitness,
}

/// The outcome of the scheduler's own probe of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// The member is a voter that takes part in Raft.
    Healthy,
    Faulty(Symptom),
    /// The probe has failed, or its answer has expired.
    NoAnswer,
    /// No probe has ended since the member's launch, or since the scheduler started or resumed.
    NotProbed,
}

impl Finding {
    pub(crate) const ABSENT: Finding = Finding {
        reason: Reason::Stopped(StopReason::NoSlot),
        liveness: Liveness::Down(WitnessKind::Mesos),
        probe: ProbeResult::NotProbed,
        has_executor_read_failed: false,
        since: Timestamp(0),
    };

    /// Whether the member was seen to serve a read, by the scheduler or by its executor. Counting
    /// for the quorum takes more: a healthy probe.
    pub(crate) fn serves(self) -> bool {
        matches!(
            self.reason,
            Reason::ServesScheduler | Reason::RejectsScheduler | Reason::ServesExecutor
        )
    }

    /// Whether direct evidence shows that the member does not serve. A report that its peers cannot
    /// reach it is not enough.
    pub(crate) fn is_known_not_serving(self) -> bool {
        self.is_inactive() || self.reason == Reason::AnswersWithoutQuorum
    }

    /// Whether there is no direct evidence either that the member serves or that it does not.
    pub(crate) fn is_unknown(self) -> bool {
        !self.serves() && !self.is_known_not_serving()
    }

    /// Whether the member is known to be stopped, not started or unresponsive. A member that
    /// answers without quorum is not inactive.
    pub(crate) fn is_inactive(self) -> bool {
        matches!(
            self.reason,
            Reason::Stopped(_) | Reason::NotStarted | Reason::Unresponsive
        )
    }

    pub(crate) fn is_up(self) -> bool {
        matches!(self.liveness, Liveness::Up(_))
    }

    /// Whether the only known problem is that the scheduler or Mesos cannot reach the member, while
    /// others can. Restarting or replacing the member would not help in that case.
    pub(crate) fn is_only_cut_off(self) -> bool {
        let has_own_fault = matches!(self.probe, ProbeResult::Faulty(symptom) if symptom != Symptom::WrongIdentity);
        let is_reached_by_others = matches!(
            self.liveness,
            Liveness::Up(_) | Liveness::Unconfirmed(HealthUncertainty::PeersConnected)
        );
        is_reached_by_others
            && !has_own_fault
            && !self.has_executor_read_failed
            && !self.is_known_not_serving()
    }

    /// Returns since when the member has been down, or `None` unless a witness confirms that it is
    /// down.
    pub(crate) fn down_since(self) -> Option<Timestamp> {
        matches!(self.liveness, Liveness::Down(_)).then_some(self.since)
    }
}

impl StopReason {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::NoSlot => "not there",
            Self::DataLost => "data lost",
            Self::HostGone => "host gone",
            Self::NotRunning => "not running",
            Self::VolumeBeingRead => "volume being read",
            Self::Paused => "paused",
        }
    }
}
