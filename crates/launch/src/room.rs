//! Reports of what only an executor sees: the disk under its member, and its etcd without a login.
//!
//! A defragmentation writes a second database file beside the first. After a loss of the quorum, or if
//! etcd refuses the scheduler, the log and the process of etcd still tell how the member is. So the
//! executor reports regularly, in a Mesos MESSAGE. If a report is lost, the next one follows.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::certificates::CertificateRequest;
use crate::ids::{PodGeneration, SlotName};
use crate::spec::LogPosition;

/// How often an executor reports. A message is cheap, and no interval is short enough for
/// a disk that fills up within seconds.
pub const TOLD_EVERY: Duration = Duration::from_secs(30);

/// The same while etcd has no quorum. Operators then want to know whose data is the newest.
pub const TOLD_WITHOUT_QUORUM_EVERY: Duration = Duration::from_secs(10);

/// Messages that executors send without a request. Answers to [`crate::TrialRequest`] are
/// older and have no `kind` ([`crate::TrialAnswer`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ExecutorMessage {
    /// The free disk space.
    Room(RoomReport),
    /// A member needs certificates.
    Certificate(CertificateRequest),
    /// The jobs on the volume, and the data that it keeps.
    Volume(crate::volume_jobs::VolumeReport),
    /// The member's peer links and files.
    Health(crate::health::HealthReport),
}

/// The free disk space under a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoomReport {
    /// See [`crate::FORMAT`].
    pub format: u32,
    /// The pod of the executor.
    pub pod: SlotName,
    /// The generation of the launch.
    pub generation: PodGeneration,
    /// How many bytes can still be written to the volume's file system.
    pub volume_free_bytes: u64,
    /// How large a snapshot can be that is downloaded into the sandbox and copied to the volume.
    /// Often both are on one disk.
    #[serde(default)]
    pub snapshot_bytes: Option<u64>,
    /// The end of etcd's log, if nothing is written to it. After a loss of the quorum it tells whose
    /// data is the newest. Term and index are 0 if there is no log.
    #[serde(default)]
    pub log_end: Option<LogPosition>,
    /// How large etcd's files are. They grow while a new member receives the database. `None` from
    /// executors of older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_bytes: Option<u64>,
    /// How large the data is that was set aside on the volume, in bytes. `None` from executors before 2.1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set_aside_bytes: Option<u64>,
    /// Whether it only holds the volume of a paused pod, and runs no etcd.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// What its etcd does. `None` from executors of older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd: Option<EtcdSigns>,
}

/// What an executor sees of its etcd, also if nobody can log in there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdSigns {
    /// Whether a quorum has just confirmed a read of this member. Then it serves clients.
    pub serves: bool,
    /// What etcd has open, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_files: Option<OpenFiles>,
}

/// Files and connections of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenFiles {
    /// How many are open.
    pub used: u64,
    /// How many may be open.
    pub limit: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later schedulers must be able to read messages of this release.
    #[test]
    fn as_it_travels() {
        let message = ExecutorMessage::Room(RoomReport {
            format: crate::FORMAT,
            pod: SlotName::of(2),
            generation: PodGeneration(3),
            volume_free_bytes: 1 << 40,
            snapshot_bytes: Some(9),
            log_end: Some(LogPosition { term: 2, index: 8 }),
            data_bytes: Some(5),
            set_aside_bytes: None,
            is_paused: true,
            etcd: Some(EtcdSigns {
                serves: true,
                open_files: Some(OpenFiles { used: 9, limit: 99 }),
            }),
        });
        let old = r#"{"kind":"room","format":1,"pod":2,"generation":3,"volume_free_bytes":1099511627776,"snapshot_bytes":9,"log_end":{"term":2,"index":8}"#;
        let signs = r#","data_bytes":5,"is_paused":true,"etcd":{"serves":true,"open_files":{"used":9,"limit":99}}}"#;
        let text = format!("{old}{signs}");
        assert_eq!(serde_json::to_string(&message).unwrap(), text);
        let read: ExecutorMessage = serde_json::from_str(&text).unwrap();
        assert_eq!(read, message);
        let read: ExecutorMessage = serde_json::from_str(&format!("{old}}}")).unwrap();
        assert!(matches!(read, ExecutorMessage::Room(it) if it.etcd.is_none()));
    }
}
