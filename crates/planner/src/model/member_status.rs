//! The status of a member. The quorum guard, the procedures and the conditions all use this one
//! definition.

use std::fmt;
use std::time::Duration;

use crate::model::time::Timestamp;

/// Whether a member takes part in Raft, and if not, whether that is planned, observed or unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberStatus {
    /// A voter that has just served a linearizable read.
    Serving,
    /// The member does not serve because of planned work, which has stopped it or has not started
    /// it yet.
    OutOfService { operation: PlannedWork },
    /// The member was observed not to serve.
    Failing {
        symptom: Symptom,
        /// When the member last served, as far as the scheduler knows.
        since: Timestamp,
    },
    /// The scheduler has no current information about the member, which may well be serving
    /// clients.
    Unobserved {
        /// Why there is no current information.
        gap: ObservationGap,
        /// When the member was last seen to serve, as far as the scheduler knows.
        since: Timestamp,
    },
}

/// The planned work that keeps a member out of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlannedWork {
    /// The cluster has not formed yet.
    Bootstrap,
    /// The member is being placed on an agent, added as a learner, or promoted.
    Join,
    /// The member is starting, and has not served since its launch.
    Start,
    /// The scheduler is stopping the member.
    Stop,
    /// The member is being removed from the cluster.
    Removal,
    /// An operator has paused the pod.
    Pause,
    /// An operator has stopped the whole cluster.
    Shutdown,
    /// The member's database is being defragmented.
    Defragmentation,
}

/// The way in which a member is observed to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    DataLost,
    /// The member's task is not running, or its volume is unusable.
    NotRunning,
    /// etcd has exited, and its executor will start it again.
    Crashed,
    /// The member is starting, but makes no progress.
    DoesNotStart,
    /// The member's task is still running after the grace period of its stop.
    DoesNotStop,
    /// The member is a learner that receives nothing from the leader.
    ReceivesNoData,
    /// Neither the scheduler nor the member's executor gets an answer from etcd.
    NoAnswer,
    NoLeader,
    /// The member is behind the others, but is applying Raft entries.
    CatchingUp,
    /// The member is behind the others, and applies no Raft entries.
    AppliesNothing,
    /// The member has a leader, but does not serve linearizable reads.
    NoReads,
    /// etcd reports the member's data as corrupt.
    Corrupt,
    /// A different member answers at this member's address.
    WrongIdentity,
    /// The member has failed, and this planned work has not brought it back yet.
    Recovering(PlannedWork),
}

/// Why it is not known whether a member serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObservationGap {
    /// The scheduler has just started or resumed, and has not probed the member yet.
    NotProbedYet,
    /// The member has not answered for a few seconds, which a busy disk is enough to cause.
    MissedProbe,
    /// The member has no quorum, but not for longer than an election takes.
    Election,
    /// The scheduler gets no answer from the member.
    NoAnswer,
    /// The scheduler gets no answer from the member, and Mesos cannot reach its agent.
    AgentUnreachable,
}

impl ObservationGap {
    /// Whether this gap in observation also occurs with healthy members, and so is not a fault.
    #[must_use]
    pub fn is_transient(self) -> bool {
        matches!(
            self,
            ObservationGap::NotProbedYet
                | ObservationGap::MissedProbe
                | ObservationGap::Election
        )
    }
}

impl MemberStatus {
    /// The status of a pod that has no member slot.
    pub(crate) const ABSENT: MemberStatus = MemberStatus::OutOfService {
        operation: PlannedWork::Join,
    };

    /// Whether the member is a healthy voter, and so counts for the quorum.
    #[must_use]
    pub fn is_serving(self) -> bool {
        self == MemberStatus::Serving
    }

    /// Returns since when the member has not been seen to serve, or `None` if it serves or its
    /// outage is planned or transient.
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

    /// Whether the member is failing, or has been unobserved for more than a transient gap.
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

    pub(crate) fn gap(self) -> Option<ObservationGap> {
        match self {
            MemberStatus::Unobserved { gap, .. } => Some(gap),
            _ => None,
        }
    }

    /// Whether the member has had a fault for at least `duration`.
    pub(crate) fn has_failed_for(self, duration: Duration, now: Timestamp) -> bool {
        self.fault_since()
            .is_some_and(|since| now.since(since) >= duration)
    }
}

/// Formats the status as a phrase that follows the member's name, as in "etcd-1 does not answer".
impl fmt::Display for MemberStatus {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            MemberStatus::Serving => "serves",
            MemberStatus::OutOfService { operation } => return operation.fmt(formatter),
            MemberStatus::Failing { symptom, .. } => return symptom.fmt(formatter),
            MemberStatus::Unobserved { gap, .. } => match gap {
                ObservationGap::NotProbedYet => "has not been checked yet",
                ObservationGap::MissedProbe => "has missed a health check",
                ObservationGap::Election => "has no quorum at the moment",
                ObservationGap::NoAnswer | ObservationGap::AgentUnreachable => {
                    "does not answer"
                }
            },
        };
        formatter.write_str(text)
    }
}

impl fmt::Display for PlannedWork {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            PlannedWork::Bootstrap | PlannedWork::Join => "is no voter yet",
            PlannedWork::Start => "does not serve yet",
            PlannedWork::Stop => "is stopping",
            PlannedWork::Removal => "is leaving the cluster",
            PlannedWork::Pause => "is paused",
            PlannedWork::Shutdown => "is stopped",
            PlannedWork::Defragmentation => "is being defragmented",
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
            Symptom::Recovering(PlannedWork::Join) => "is joining after a failure",
            Symptom::Recovering(operation) => {
                return write!(formatter, "has failed, and {operation}");
            }
        })
    }
}
