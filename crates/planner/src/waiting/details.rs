//! Types that waiting reasons embed to give details, such as the progress of a launch or a restore,
//! with their messages.

use std::fmt;
use std::time::Duration;

use etcd_launch::volume_jobs::JobState;
use etcd_launch::{Phase, SlotName};
use thiserror::Error;

use super::listed;
use crate::model::offer::Megabytes;

/// The step that a member's launch has reached.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum LaunchStep {
    #[error("the offer is being accepted")]
    Accepting,
    #[error("the agent prepares the container")]
    PreparingContainer,
    #[error("the agent prepares etcd")]
    PreparingEtcd,
    #[error("{0}")]
    Executor(Phase),
    #[error("etcd waits for {}, since a new cluster needs a majority", listed(.failing))]
    AwaitingMajority { failing: Vec<SlotName> },
    #[error("waiting for etcd to serve")]
    AwaitingService,
}

/// The preparation that a restore is doing while the members still serve.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RestoreStep {
    #[error("checking backup {backup}")]
    CheckingBackup { backup: String },
    #[error("checking backup {backup}, and {staging}")]
    CheckingAndStaging {
        backup: String,
        staging: StagingProgress,
    },
    #[error("{0}")]
    Staging(StagingProgress),
    #[error("checking {source_name}")]
    CheckingSource { source_name: String },
    #[error("checking the members and their free disk space")]
    CheckingMembers,
}

/// The progress of each executor in preparing the data for a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagingProgress {
    /// The size of the backup that is being restored.
    pub megabytes: u64,
    /// The state of each pod's staging job. `None` until the pod's executor has reported a state.
    pub jobs: Vec<(SlotName, Option<JobState>)>,
}

impl fmt::Display for StagingProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |(pod, job): &(SlotName, Option<JobState>)| match job {
            None => format!("{pod} starting"),
            Some(JobState::Transferring { percent }) => format!("{pod} {percent}%"),
            Some(JobState::Processing) => format!("{pod} restoring"),
            Some(JobState::Done) => format!("{pod} ready"),
            Some(JobState::NoCapacity(why) | JobState::Failed(why)) => {
                format!("{pod} not staged ({why})")
            }
        };
        let jobs: Vec<String> = self.jobs.iter().map(describe).collect();
        write!(
            f,
            "staging {} MB while members serve: {}",
            self.megabytes,
            jobs.join(", ")
        )
    }
}

/// The progress of a restore's safety backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SaveProgress {
    #[error("it is kept on the volumes until the members have reported it")]
    AwaitingReports,
    #[error("{pod} applies the WAL")]
    ApplyingWal { pod: SlotName },
    #[error("{pod} has sent {percent}%")]
    Sending { pod: SlotName, percent: u8 },
    #[error("storing and verifying the backup")]
    Storing,
}

/// The offset of the scheduler's clock from the clock of a member's host. It is displayed like "70
/// days ahead of".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockSkew {
    pub difference: Duration,
    /// Whether the scheduler's clock shows the later time.
    pub is_ahead: bool,
}

impl ClockSkew {
    /// Whether two skews are equal after rounding to the precision with which they are displayed.
    pub(crate) fn is_equal_when_rounded(self, other: ClockSkew) -> bool {
        self.is_ahead == other.is_ahead && self.rounded() == other.rounded()
    }

    fn rounded(self) -> (u64, &'static str) {
        let minutes = (self.difference.as_secs() + 30) / 60;
        match minutes / 60 {
            0..2 => (minutes, "min"),
            hours @ 2..48 => (hours, "h"),
            hours => (hours / 24, "days"),
        }
    }
}

impl fmt::Display for ClockSkew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (amount, unit) = self.rounded();
        let direction = if self.is_ahead { "ahead of" } else { "behind" };
        write!(f, "{amount} {unit} {direction}")
    }
}

/// A connection between two members that fails, although etcd runs at both ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkFailure {
    /// The member that connects.
    pub from: SlotName,
    /// The member that is not reached.
    pub to: SlotName,
    /// The peer URL of the member that is not reached.
    pub peer_url: String,
    /// The error that the connecting etcd logs.
    pub error: String,
    /// The last connection that the destination's etcd has rejected, according to its log.
    pub last_rejected_connection: Option<String>,
}

impl fmt::Display for LinkFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LinkFailure {
            from,
            to,
            peer_url,
            error,
            last_rejected_connection: rejected,
        } = self;
        write!(f, "{from} cannot connect to {to} at {peer_url} ({error})")?;
        match rejected {
            Some(rejected) => write!(f, ", and {to} last rejected {rejected}"),
            None => Ok(()),
        }
    }
}

/// A launch that has ended for lack of memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShortage {
    /// The memory that the replay of the WAL needs, if the executor has computed it.
    pub needed: Option<Megabytes>,
    /// The memory limit of the container.
    pub limit: Megabytes,
    /// A value for `node.mem` with which the next launch should succeed.
    pub suggested_mem: Megabytes,
}
