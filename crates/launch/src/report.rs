//! What an executor reports about its member.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::fault::Fault;
use crate::ids::{ClusterId, MemberId, PodGeneration, PodIndex, Sha256, SlotName};
use crate::reuse::ReusableBinaries;
use crate::spec::LogPosition;

/// The progress of a launch. It is JSON in `TaskStatus.data`, so Mesos stores it and
/// repeats it until the scheduler has acknowledged it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// See [`crate::FORMAT`].
    pub format: u32,
    /// The pod of the launch spec.
    pub pod: SlotName,
    /// The generation of the launch spec.
    pub generation: PodGeneration,
    /// The phase of the launch.
    pub phase: Phase,
    /// Whose fault a refusal is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<Fault>,
    /// After a requested stop, and from a member whose data is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binaries: Option<ReusableBinaries>,
}

impl Report {
    /// A report without a fault or binaries.
    #[must_use]
    pub fn new(pod: SlotName, generation: PodGeneration, phase: Phase) -> Self {
        Report {
            format: crate::FORMAT,
            pod,
            generation,
            phase,
            fault: None,
            binaries: None,
        }
    }
}

/// The phases of a launch, in their normal order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Checking the program and the data directory. Mesos state STARTING.
    Preparing,
    /// Downloading a backup and restoring it, or restoring the data of a former member. It can take
    /// minutes. Mesos state STARTING.
    Restoring,
    /// The guard file is on disk and etcd is starting. It does not answer yet. From now
    /// on an empty volume means a lost member. So on a new volume the executor waits
    /// until the agent has acknowledged this status, and then starts etcd. Mesos state
    /// STARTING.
    EtcdStarted,
    /// etcd answers on its client port, with the expected ids. It may have no quorum yet.
    /// Mesos state RUNNING.
    Answering {
        /// The cluster id that etcd reports.
        cluster_id: ClusterId,
        /// The member id that etcd reports.
        member_id: MemberId,
        /// The version, for example `3.5.30`.
        version: String,
    },
    /// etcd crashed, and the executor restarts it in place. Mesos state RUNNING, since
    /// the container still runs and holds its resources.
    Crashed {
        /// How it ended, for example `killed by signal 9`.
        exit: String,
        /// The last lines of etcd's log, oldest first.
        last_log_lines: Vec<String>,
        /// The number of crashes in a row, without a minute of service between them.
        crashes: u32,
        /// The delay until the next start, in milliseconds from the report.
        restart_in_ms: u64,
    },
    /// The executor refuses to start etcd, and the launch has ended. Mesos state FAILED.
    Refused(Refusal),
    /// The pod is paused: etcd does not run, and the container stays. Mesos state
    /// RUNNING.
    Paused,
    /// The same if the scheduler does not know to which cluster the volume belongs.
    Holds {
        /// The cluster of the data.
        cluster_id: ClusterId,
        /// The member of the data.
        member_id: MemberId,
        /// When etcd was last started with it, by the clock of the host.
        started_ms: u64,
        /// How many members the cluster had then, if that is known.
        members: Option<usize>,
        /// The highest pod among the members that the database lists, if it can be read. Unlike `members`, it shows a
        /// scale-in since the last start.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        last_pod: Option<PodIndex>,
    },
    /// A stop was requested, and etcd got SIGTERM. Mesos state KILLING.
    Stopping,
    /// etcd has ended after the request. Mesos state KILLED.
    Stopped {
        /// How it ended.
        exit: String,
    },
}

/// Why an executor does not start etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The member's data is not on the volume. With an empty volume etcd would forget
    /// writes that it confirmed. So the data has to return, or the member is replaced.
    #[error("the member's data is missing on its volume ({what})")]
    DataMissing {
        /// What is missing.
        what: String,
    },
    /// The volume has an older copy of the member's data. With it, the member would
    /// forget writes that it confirmed, and etcd may not notice.
    #[error(
        "the data is older than what this member had: its WAL ends at {ends_at}, the \
         member had reached {reached}"
    )]
    DataBehind {
        /// Where the log on the volume ends.
        ends_at: LogPosition,
        /// The last known position of the member.
        reached: LogPosition,
    },
    /// etcd cannot use the data on the volume.
    #[error("the data is damaged: {what}")]
    DataDamaged {
        /// etcd's message, or the executor's if it found the damage first.
        what: String,
    },
    /// The volume has data of another member.
    #[error("the volume holds other data: {found}")]
    ForeignData {
        /// The owner of the data, as far as it is known.
        found: String,
    },
    /// A program is missing.
    #[error("{path} is missing")]
    ProgramMissing {
        /// Its path in the sandbox.
        path: String,
    },
    /// A program exists but cannot be executed.
    #[error("{path} cannot be executed: {why}")]
    ProgramNotExecutable {
        /// Its path in the sandbox.
        path: String,
        /// The error message of the system.
        why: String,
    },
    /// A program has the wrong checksum.
    #[error("{path} has SHA-256 {found}, expected {expected}")]
    WrongChecksum {
        /// Its path in the sandbox.
        path: String,
        /// The checksum in the launch spec.
        expected: Sha256,
        /// The checksum of the file.
        found: Sha256,
    },
    /// This version of etcd does not support an option.
    #[error("{option} is not supported: {why}")]
    NotSupported {
        /// The option, as operators know it.
        option: String,
        /// The reason.
        why: String,
    },
    /// Another process uses one of the pod's ports.
    #[error("{address} is in use by another process")]
    PortTaken {
        /// Address and port.
        address: String,
    },
    /// The pod's address cannot be used on this host.
    #[error("cannot listen at {address} on this host: {why}")]
    AddressUnusable {
        /// Address and port.
        address: String,
        /// The error message of the system.
        why: String,
    },
    /// The launch spec cannot be read.
    #[error("the launch spec cannot be read: {why}")]
    SpecUnreadable {
        /// The reason.
        why: String,
    },
    /// The new cluster's data cannot be restored from the snapshot.
    #[error("cannot restore the data: {why}")]
    NotRestored {
        /// What `etcdutl` or the system said.
        why: String,
    },
    /// etcd would be killed while it reads its log.
    #[error("etcd needs {needed_mb} MB of memory to replay its WAL")]
    TooLittleMemory {
        /// What is enough, in MB.
        needed_mb: u64,
    },
    /// The volume cannot be read or written.
    #[error("the volume cannot be used: {why}")]
    VolumeUnusable {
        /// The error message of the system.
        why: String,
        /// The system's error number, if it has given one. Executors before 2.1.0 send none, so the scheduler decides
        /// by [`Report::fault`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        errno: Option<i32>,
    },
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Phase::Preparing => f.write_str("preparing"),
            Phase::Restoring => f.write_str("restoring the data"),
            Phase::EtcdStarted => f.write_str("etcd started, does not answer yet"),
            Phase::Answering { version, .. } => write!(f, "etcd {version} answers"),
            Phase::Crashed {
                exit,
                crashes,
                restart_in_ms,
                ..
            } => write!(
                f,
                "etcd ended ({exit}), crash {crashes} in a row, starts again in {:.1} s",
                std::time::Duration::from_millis(*restart_in_ms).as_secs_f64()
            ),
            Phase::Refused(refusal) => write!(f, "not started: {refusal}"),
            Phase::Paused => f.write_str("paused"),
            Phase::Holds {
                cluster_id,
                member_id,
                ..
            } => write!(
                f,
                "paused, with the data of member {member_id} of cluster {cluster_id}"
            ),
            Phase::Stopping => f.write_str("stopping"),
            Phase::Stopped { exit } => write!(f, "stopped ({exit})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip() {
        for phase in [
            Phase::Preparing,
            Phase::Answering {
                cluster_id: ClusterId(1),
                member_id: MemberId(2),
                version: "3.5.30".into(),
            },
            Phase::Refused(Refusal::PortTaken {
                address: "127.0.0.2:2379".into(),
            }),
            Phase::Refused(Refusal::DataBehind {
                ends_at: LogPosition { term: 2, index: 84 },
                reached: LogPosition {
                    term: 0,
                    index: 107,
                },
            }),
        ] {
            let report = Report::new(SlotName::of(0), PodGeneration(1), phase);
            let json = serde_json::to_string(&report).unwrap();
            assert_eq!(serde_json::from_str::<Report>(&json).unwrap(), report);
        }
    }
}
