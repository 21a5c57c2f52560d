//! Whether a member serves clients, why, and since when it is known to be down. `health/finding.rs` has the rules.

use crate::model::member_status::Symptom;
use crate::model::time::Timestamp;

/// What the witnesses of one member establish together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) reason: Reason,
    pub(crate) standing: Standing,
    pub(crate) probe: ProbeResult,
    /// Whether its own executor's last read has failed.
    pub(crate) fails_executor: bool,
    /// Since when the scheduler has not seen it as a healthy voter.
    pub(crate) since: Timestamp,
}

/// The strongest direct evidence on the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    ServesScheduler,
    /// A quorum has confirmed the read, and then authentication has rejected it.
    RejectsScheduler,
    ServesExecutor,
    /// By what Mesos or an operator has said.
    Stopped(StopReason),
    NotStarted,
    AnswersWithoutQuorum,
    /// Its executor gets no answer either, and its WAL does not grow.
    Unresponsive,
    AgentUnreachable,
    /// A firewall, a certificate or a password may exclude the scheduler alone.
    Silent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopReason {
    NoSlot,
    DataLost,
    HostGone,
    NotRunning,
    VolumeBeingRead,
    Paused,
}

/// Whether the member may be treated as down without an operator's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// This witness has current proof that it serves clients, or leads members that do.
    Up(Witness),
    /// This witness misses it, and none sees it serve.
    Down(Witness),
    /// The scheduler does not see it serve, but no other witness confirms that it is down.
    Unconfirmed(Doubt),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Witness {
    Probe,
    Executor,
    Peers,
    Mesos,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// The scheduler has just started, or was paused.
    NotProbedYet,
    /// Mesos has just reached its agent again.
    AgentReturned,
    /// A new master still waits for its agent, so the host may only be late.
    AgentUnregistered,
    /// Its peers have working connections to it. That does not prove that it serves.
    PeersConnected,
    NoWitness,
}

/// What the scheduler's own probe has come to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// It is a voter that takes part in Raft.
    Healthy,
    Faulty(Symptom),
    /// The probe has failed, or its answer has expired.
    NoAnswer,
    /// No probe has ended since its launch, or since the scheduler's start or pause.
    NotProbed,
}

impl Finding {
    pub(crate) const ABSENT: Finding = Finding {
        reason: Reason::Stopped(StopReason::NoSlot),
        standing: Standing::Down(Witness::Mesos),
        probe: ProbeResult::NotProbed,
        fails_executor: false,
        since: Timestamp(0),
    };

    /// Whether it was seen to serve a read. Only a healthy probe makes it count for the quorum.
    pub(crate) fn serves(self) -> bool {
        matches!(
            self.reason,
            Reason::ServesScheduler | Reason::RejectsScheduler | Reason::ServesExecutor
        )
    }

    /// Whether something was seen that rules out that it serves. That its peers miss it does not.
    pub(crate) fn is_ruled_out(self) -> bool {
        self.is_inactive() || self.reason == Reason::AnswersWithoutQuorum
    }

    /// Neither seen to serve, nor ruled out.
    pub(crate) fn is_unknown(self) -> bool {
        !self.serves() && !self.is_ruled_out()
    }

    /// Seen not to serve, and without an answer.
    pub(crate) fn is_inactive(self) -> bool {
        matches!(
            self.reason,
            Reason::Stopped(_) | Reason::NotStarted | Reason::Unresponsive
        )
    }

    pub(crate) fn is_up(self) -> bool {
        matches!(self.standing, Standing::Up(_))
    }

    /// Whether the only known fault is that the scheduler or Mesos does not get through to it. A restart or a new member
    /// would not help then.
    pub(crate) fn is_only_cut_off(self) -> bool {
        let has_own_fault = matches!(self.probe, ProbeResult::Faulty(symptom) if symptom != Symptom::WrongIdentity);
        let is_reached_by_others = matches!(
            self.standing,
            Standing::Up(_) | Standing::Unconfirmed(Doubt::PeersConnected)
        );
        is_reached_by_others
            && !has_own_fault
            && !self.fails_executor
            && !self.is_ruled_out()
    }

    /// `None` unless a witness confirms that it is down.
    pub(crate) fn down_since(self) -> Option<Timestamp> {
        matches!(self.standing, Standing::Down(_)).then_some(self.since)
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
