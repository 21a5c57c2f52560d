//! Operations: the changes that the scheduler has accepted, and their results.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::configurations::OptionChange;

/// The response header with the ID of the operation that a request has started.
pub const OPERATION_ID: &str = "operation-id";

/// One accepted change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Operation {
    /// The response to its request has this in the header `Operation-Id`.
    pub id: String,
    /// What was asked for, for example `replace etcd-2`.
    pub request: String,
    /// Who has asked for it.
    pub author: String,
    /// When it was accepted, in milliseconds since 1970.
    pub started_at_ms: u64,
    /// Whether it still runs, or how it has ended. A result never changes.
    pub state: OperationState,
    /// How far it is, while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<OperationProgress>,
    /// When it has ended, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at_ms: Option<u64>,
    /// Why it has not succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Whether the cause is the errors of a plan.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plan_has_errors: bool,
    /// Who has cancelled it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled_by: Option<String>,
    /// The ID of the operation that has taken its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub superseded_by: Option<String>,
}

/// Whether an operation still runs, or how it has ended.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum OperationState {
    /// It has no result yet.
    #[default]
    Running,
    /// What was asked for is so.
    Succeeded,
    /// The scheduler has given up.
    Failed,
    /// An operator has taken it back.
    Cancelled,
    /// A later operation has taken its place.
    Superseded,
}

impl OperationState {
    /// Returns the state as it is spelled in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            OperationState::Running => "running",
            OperationState::Succeeded => "succeeded",
            OperationState::Failed => "failed",
            OperationState::Cancelled => "cancelled",
            OperationState::Superseded => "superseded",
        }
    }
}

/// How far an operation is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationProgress {
    /// What kind of wait it is in.
    pub stage: OperationStage,
    /// The plan that shows its steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// What it waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
}

/// The kinds of wait.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum OperationStage {
    /// The scheduler is at work, or waits as the plan says.
    #[default]
    Working,
    /// A restore has stopped no member yet.
    Preparing,
    /// A switch of TLS or a rotation of the CA has paused until an operator says that the clients are ready.
    AwaitingClients,
    /// The options are accepted, and the cluster has not formed yet.
    Deploying,
    /// The options are rolled out, and no member serves.
    AwaitingQuorum,
}

/// One change of options.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OptionsUpdate {
    /// Its time, author and result.
    pub operation: Operation,
    /// The target before it.
    pub previous_id: String,
    /// The target after it.
    pub target_id: String,
    /// What differs. Values that lead to a secret are hidden.
    pub changes: Vec<OptionChange>,
}
