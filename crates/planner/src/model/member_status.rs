//! The one status of a member, on which the quorum guard, the procedures and the conditions agree.

use std::fmt;
use std::time::Duration;

use crate::model::time::Timestamp;

/// Whether a member takes part in Raft, and if not, whether that is planned, observed or unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberStatus {
    /// A voter that has just served a linearizable read.
    Serving,
    /// Planned work has taken it out, or has not brought it in yet.
    OutOfService {
        /// That work.
        operation: Operation,
    },
    /// It was seen not to serve.
    Failing {
        /// What was seen.
        symptom: Symptom,
        /// When it last served, as far as that is known.
        since: Timestamp,
    },
    /// Nothing current is known. It may serve clients.
    Unobserved {
        /// What is missing.
        gap: Gap,
        /// When it was last seen to serve, as far as that is known.
        since: Timestamp,
    },
}

/// Planned work on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// The cluster has not formed yet.
    Bootstrap,
    /// It is placed, added and promoted.
    Join,
    /// It starts, and has not served since its launch.
    Start,
    /// It was told to stop.
    Stop,
    /// It leaves the cluster.
    Removal,
    /// An operator has paused it.
    Pause,
    /// An operator has stopped the whole cluster.
    Shutdown,
    /// Its database is defragmented.
    Defragmentation,
}

/// How a member fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// Its data is gone.
    DataLost,
    /// Its task does not run, or its volume is unusable.
    NotRunning,
    /// etcd has exited, and its executor starts it again.
    Crashed,
    /// Its start makes no progress.
    DoesNotStart,
    /// Its stop has outlasted the grace period.
    DoesNotStop,
    /// A learner that receives nothing from the leader.
    ReceivesNoData,
    /// Its executor gets no answer either.
    NoAnswer,
    /// It knows no leader.
    NoLeader,
    /// It is behind, and applies entries.
    CatchingUp,
    /// It is behind, and applies nothing.
    AppliesNothing,
    /// It has a leader, but serves no linearizable read.
    NoReads,
    /// etcd reports its data as corrupt.
    Corrupt,
    /// Another member answers at its address.
    WrongIdentity,
    /// It has failed, and this work on it has not brought it back yet.
    Recovering(Operation),
}

/// Why it is not known whether a member serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// The scheduler has just started, or was paused.
    NotProbedYet,
    /// It has been silent for a moment. A busy disk is enough for that.
    MissedProbe,
    /// It has had no quorum for no longer than an election takes.
    Election,
    /// The scheduler gets no answer.
    NoAnswer,
    /// Mesos does not reach its agent either.
    AgentUnreachable,
}

impl Gap {
    /// Whether a healthy member has such gaps too.
    #[must_use]
    pub fn is_transient(self) -> bool {
        matches!(self, Gap::NotProbedYet | Gap::MissedProbe | Gap::Election)
    }
}

impl MemberStatus {
    /// That of a pod without a member slot.
    pub(crate) const ABSENT: MemberStatus = MemberStatus::OutOfService {
        operation: Operation::Join,
    };

    /// Whether it counts for the quorum.
    #[must_use]
    pub fn is_serving(self) -> bool {
        self == MemberStatus::Serving
    }

    /// Since when it has not been seen to serve, unless that is planned or transient.
    #[must_use]
    pub fn fault_since(self) -> Option<Timestamp> {
        match self {
            MemberStatus::Failing { since, .. } => Some(since),
            MemberStatus::Unobserved { gap, since } => {
                (!gap.is_transient()).then_some(since)
            }
            MemberStatus::Serving | MemberStatus::OutOfService { .. } => None,
        }
    }

    /// Whether it has a fault, with or without a name.
    #[must_use]
    pub fn is_fault(self) -> bool {
        self.fault_since().is_some()
    }

    pub(crate) fn symptom(self) -> Option<Symptom> {
        match self {
            MemberStatus::Failing { symptom, .. } => Some(symptom),
            _ => None,
        }
    }

    pub(crate) fn gap(self) -> Option<Gap> {
        match self {
            MemberStatus::Unobserved { gap, .. } => Some(gap),
            _ => None,
        }
    }

    /// Whether it has had a fault for at least this long.
    pub(crate) fn has_failed_for(self, duration: Duration, now: Timestamp) -> bool {
        self.fault_since()
            .is_some_and(|since| now.since(since) >= duration)
    }
}

/// A predicate, whose subject is the member.
impl fmt::Display for MemberStatus {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            MemberStatus::Serving => "serves",
            MemberStatus::OutOfService { operation } => return operation.fmt(formatter),
            MemberStatus::Failing { symptom, .. } => return symptom.fmt(formatter),
            MemberStatus::Unobserved { gap, .. } => match gap {
                Gap::NotProbedYet => "has not been checked yet",
                Gap::MissedProbe => "has missed a health check",
                Gap::Election => "has no quorum at the moment",
                Gap::NoAnswer | Gap::AgentUnreachable => "does not answer",
            },
        };
        formatter.write_str(text)
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Operation::Bootstrap | Operation::Join => "is no voter yet",
            Operation::Start => "does not serve yet",
            Operation::Stop => "is stopping",
            Operation::Removal => "is leaving the cluster",
            Operation::Pause => "is paused",
            Operation::Shutdown => "is stopped",
            Operation::Defragmentation => "is being defragmented",
        })
    }
}

impl fmt::Display for Symptom {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Symptom::DataLost => "has lost its data",
            Symptom::NotRunning => "does not run",
            Symptom::Crashed => "has crashed",
            Symptom::DoesNotStart => "does not finish its start",
            Symptom::DoesNotStop => "has not stopped within its grace period",
            Symptom::ReceivesNoData => "receives no data from the leader",
            Symptom::NoAnswer => "does not answer",
            Symptom::NoLeader => "has no leader",
            Symptom::CatchingUp => "is catching up with the leader",
            Symptom::AppliesNothing => "is behind, and applies no entries",
            Symptom::NoReads => "does not confirm reads",
            Symptom::Corrupt => "has corrupt data",
            Symptom::WrongIdentity => "answers with the IDs of another member",
            Symptom::Recovering(Operation::Join) => "is joining after a failure",
            Symptom::Recovering(operation) => {
                return write!(formatter, "has failed, and {operation}");
            }
        })
    }
}
