//! What a member's client port does not show: its links to its peers, and whether its files still exist.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{MemberId, PodGeneration, SlotName};

/// How often an executor repeats its report. It reports a change of a link at once.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// What an executor repeats every [`REPORT_INTERVAL`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// See [`crate::FORMAT`].
    pub format: u32,
    /// The pod of the executor.
    pub pod: SlotName,
    /// The generation of the launch.
    pub generation: PodGeneration,
    /// The links of the current etcd process.
    pub links: PeerLinks,
    /// Whether etcd runs on a database or WAL that is no longer on the volume.
    pub is_data_deleted: bool,
    /// What may explain a failure.
    pub diagnostics: Diagnostics,
}

/// What may explain a failure of the member. None of it proves one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Diagnostics {
    /// The host's clock, in milliseconds since 1970.
    pub clock_ms: Option<u64>,
    /// The fatal message of the last etcd process that has exited.
    pub exit_reason: Option<String>,
    /// An error that the running etcd keeps logging.
    pub repeated_error: Option<String>,
    /// Set if the kernel keeps etcd from running.
    pub process: Option<ProcessState>,
    /// Set if the pre-issued certificate files are wrong.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_error: Option<CertificateError>,
    /// For how many milliseconds the member has served each of its executor's reads without delay. Unset if the last read
    /// has failed or is late.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serving_for_ms: Option<u64>,
    /// The peers that do not answer etcd's heartbeats, whatever the state of their links. Only the leader sends
    /// those.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub silent_peers: BTreeSet<MemberId>,
    /// Whether the running etcd waits for the lock of its database file.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_database_lock: bool,
}

/// A mistake in the files of `etcd.tls_certificate` and `etcd.tls_key`, which etcd reads at each handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateError {
    /// The paths of the certificate and the key.
    pub files: [String; 2],
    /// The mistake, for operators.
    pub cause: String,
    /// Whether etcd would exit at its start.
    pub prevents_start: bool,
}

/// Why a process does not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProcessState {
    /// A thread is in uninterruptible sleep.
    BlockedOnIo,
    /// A signal or a debugger has stopped it.
    Suspended,
    /// A state of another release.
    #[serde(other)]
    Unknown,
}

/// What an etcd process has logged about its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerLinks {
    /// The connections that it opens to the peer ports of the others. An absent one is unknown.
    pub outgoing: BTreeMap<MemberId, LinkState>,
    /// The source address of the last connection that its own peer port rejected, and the reason.
    pub rejected: Option<String>,
}

/// One direction between two members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    /// The Raft stream is established.
    Up,
    /// etcd's error.
    Down(String),
}
