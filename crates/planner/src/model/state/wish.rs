//! What the next launch of a slot is made of.

use serde::{Deserialize, Serialize};

use crate::model::target::LaunchConfig;
use crate::model::time::Timestamp;

/// Restarts, updates, TLS and pauses write this. Each slot has its own: an old member keeps its
/// launch configuration while its successor tries a new one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wish {
    /// The launch configuration for launches. `None` in records of older releases.
    pub launch_config: Option<LaunchConfig>,
    /// An operator asked for a restart, which is not done yet.
    pub restart_asked: bool,
    /// That restart may rely on what executors say of the quorum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart_forced: bool,
    /// Set while etcd must not run.
    pub paused: Option<Paused>,
}

/// An operator's pause of a pod: its container and volume stay, and etcd does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paused {
    /// The operator.
    pub by: String,
    /// Since when.
    pub since: Timestamp,
}
