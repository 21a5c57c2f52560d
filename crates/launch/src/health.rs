//! The executor's report of what a probe of the client port cannot show: the member's links to its
//! peers, and whether its files still exist.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{MemberId, PodGeneration, SlotName};

/// How often an executor sends its health report. A change of a peer link is reported immediately.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The report that an executor sends to the scheduler every [`REPORT_INTERVAL`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// The message format version. See [`crate::FORMAT`].
    pub format: u32,
    pub pod: SlotName,
    pub generation: PodGeneration,
    /// The peer links of the current etcd process.
    pub links: PeerLinks,
    /// Whether etcd runs on a database or WAL that is no longer on the volume.
    pub is_data_deleted: bool,
    pub diagnostics: Diagnostics,
}

/// Details that may explain a member's failure. None of them proves that the member has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Diagnostics {
    /// The host's clock, in milliseconds since 1970.
    pub clock_ms: Option<u64>,
    /// The fatal message of the last etcd process that has exited.
    pub exit_reason: Option<String>,
    /// An error that the running etcd keeps logging.
    pub repeated_error: Option<String>,
    /// Set if the etcd process is blocked or suspended in the kernel.
    pub process: Option<ProcessState>,
    /// Set if the operator's pre-issued certificate files are invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_error: Option<CertificateError>,
    /// For how many milliseconds the member has served each of its executor's reads without delay.
    /// `None` if the last read failed or is late.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serving_for_ms: Option<u64>,
    /// The peers that do not answer etcd's heartbeats, whatever the state of their links. Only the
    /// leader sends heartbeats.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub silent_peers: BTreeSet<MemberId>,
    /// Whether the running etcd waits for the lock of its database file.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_database_lock: bool,
}

/// A problem with the files of `etcd.tls_certificate` and `etcd.tls_key`, which etcd reads at each
/// handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateError {
    /// The paths of the certificate and the key.
    pub files: [String; 2],
    /// A description of the problem, for operators.
    pub cause: String,
    /// Whether the problem would make etcd exit at startup.
    pub prevents_start: bool,
}

/// Why a process exists but makes no progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProcessState {
    /// A thread is in uninterruptible sleep.
    BlockedOnIo,
    /// A signal or a debugger has stopped the process.
    Suspended,
    /// A state that an executor of another release sent, and that this release does not know.
    #[serde(other)]
    Unknown,
}

/// What an etcd process has logged about its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerLinks {
    /// The state of this member's connection to each other member's peer port. The state of a
    /// member that is not listed is unknown.
    pub outgoing: BTreeMap<MemberId, LinkState>,
    /// The source address of the last connection that this member's peer port rejected, and the
    /// reason.
    pub rejected: Option<String>,
}

/// The state of the connection from one member to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    /// The Raft stream is established.
    Up,
    /// The connection is down, with the error that etcd logged.
    Down(String),
}
