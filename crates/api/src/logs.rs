//! The response of `GET /v1/pod/{pod}/logs`: the log output of a pod's etcd.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A part of a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Log {
    /// The pod.
    pub pod: String,
    /// The agent that has the log.
    pub host: String,
    /// The lines, oldest first. Tokens and the keys of clients are left out.
    pub lines: Vec<String>,
    /// The position of the next lines. Pass it as `?after=` to continue, even after a restart of
    /// the pod.
    pub next: String,
    /// Whether more lines are already available.
    pub more: bool,
    /// Whether the pod was launched again, so that another log follows.
    pub restarted: bool,
}
