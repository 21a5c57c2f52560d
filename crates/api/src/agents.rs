//! Types of `/v1/agents`: the pods, volumes and reservations that the service has on each Mesos
//! agent.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The error code of a temporary refusal. The scheduler is working on its cause, so the client
/// should retry.
pub const MAY_PASS: &str = "not_yet";

/// An agent with pods, volumes or reservations of the service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Agent {
    /// Its host name.
    pub host: String,
    /// Its id in Mesos.
    pub agent_id: String,
    /// Whether Mesos reaches it.
    pub state: AgentState,
    /// The pods there.
    pub pods: Vec<String>,
    /// The volumes there, each with a reservation.
    pub volumes: Vec<AgentVolume>,
    /// When its planned maintenance begins, if Mesos has some in its schedule.
    pub maintenance_from_ms: Option<u64>,
    /// Whether an operator drains it in Mesos.
    #[serde(default)]
    pub is_drained: bool,
}

/// Whether Mesos reaches an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AgentState {
    /// It does.
    Reached,
    /// It does not.
    Unreachable,
    /// An operator has said that the host never comes back.
    Gone,
    /// The master does not list its agents, or this one has not registered since the master's election.
    Unknown,
}

/// A volume on an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AgentVolume {
    /// The pod that it belongs to, or did.
    pub pod: String,
    /// Its id.
    pub volume_id: String,
    /// The id of the reservation that it is part of.
    pub reservation_id: String,
    /// Its size in MB (2^20 bytes).
    pub size_mb: u64,
    /// Why the pod has left it. Null as long as the pod uses it.
    pub kept_because: Option<String>,
}

/// The answer to a command for an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AgentCommandResult {
    /// The agent, as it was named.
    pub host: String,
    /// What happens to the pods there.
    pub message: String,
}
