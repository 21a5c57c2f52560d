//! What a member's client port does not show: its links to its peers, and whether its files still exist.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{MemberId, PodGeneration, PodIndex};

/// How often an executor repeats its report. It reports a change of a link at once.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Executors before 1.2.0 send none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// See [`crate::FORMAT`].
    pub format: u32,
    /// The pod of the executor.
    pub pod: PodIndex,
    /// The generation of the launch.
    pub generation: PodGeneration,
    /// The links of the current etcd process.
    pub links: PeerLinks,
    /// Whether etcd runs on a database or WAL that is no longer on the volume.
    pub is_data_deleted: bool,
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
