//! Types of `/v1/agents`: the pods, volumes and reservations that the service has on each Mesos
//! agent.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The error code of a temporary refusal. The scheduler is working on its cause, so the client
/// should retry.
pub const RETRYABLE_REFUSAL_CODE: &str = "not_yet";

/// An agent with pods, volumes or reservations of the service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Agent {
    /// The agent's host name.
    pub host: String,
    /// The agent's ID in Mesos.
    pub agent_id: String,
    /// Whether the Mesos master can reach the agent.
    pub state: AgentState,
    /// The pods on the agent.
    pub pods: Vec<String>,
    /// The service's volumes on the agent, each with a reservation.
    pub volumes: Vec<AgentVolume>,
    /// When the agent's maintenance begins, if any is scheduled in Mesos.
    pub maintenance_from_ms: Option<u64>,
    /// Whether an operator is draining the agent in Mesos.
    #[serde(default)]
    pub is_drained: bool,
}

/// Whether the Mesos master can reach an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AgentState {
    /// The master can reach the agent.
    Reached,
    /// The master cannot reach the agent.
    Unreachable,
    /// An operator has marked the host as permanently gone.
    Gone,
    /// The master does not list its agents, or this one has not registered since the master's election.
    Unknown,
}

/// A volume on an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AgentVolume {
    /// The pod that uses the volume, or used it.
    pub pod: String,
    /// The volume's ID.
    pub volume_id: String,
    /// The ID of the volume's reservation.
    pub reservation_id: String,
    /// The volume's size in MB (2^20 bytes).
    pub size_mb: u64,
    /// Why the pod no longer uses the volume. Null while the pod uses it.
    pub kept_because: Option<String>,
}

/// The answer to a command for an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AgentCommandResult {
    /// The agent, as the request named it.
    pub host: String,
    /// What happens to the pods on the agent.
    pub message: String,
}
