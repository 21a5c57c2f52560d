//! Operations: the changes that the scheduler has accepted, and their results.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::configurations::OptionChange;

/// The response header with the ID of the operation that a request has started.
pub const OPERATION_ID_HEADER: &str = "operation-id";

/// A change that the scheduler has accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Operation {
    /// The operation's ID, as returned in the response header `Operation-Id`.
    pub id: String,
    /// What was asked for, for example `replace etcd-2`.
    pub request: String,
    /// Who requested the operation.
    pub author: String,
    /// When the operation was accepted, in milliseconds since 1970.
    pub started_at_ms: u64,
    /// Whether the operation still runs, or how it ended. A result never changes.
    pub state: OperationState,
    /// The operation's progress, while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<OperationProgress>,
    /// When the operation ended, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at_ms: Option<u64>,
    /// Why the operation did not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Whether the operation did not succeed because a plan has errors.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plan_has_errors: bool,
    /// Who cancelled the operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled_by: Option<String>,
    /// The ID of the later operation that has replaced this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub superseded_by: Option<String>,
}

/// Whether an operation still runs, or how it has ended.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum OperationState {
    /// The operation has no result yet.
    #[default]
    Running,
    /// The requested change is complete.
    Succeeded,
    /// The scheduler has given up.
    Failed,
    /// An operator has cancelled the operation.
    Cancelled,
    /// A later operation has replaced this one.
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

/// The progress of a running operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationProgress {
    /// The stage that the operation is in.
    pub stage: OperationStage,
    /// The plan that shows the operation's steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// What the operation waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
}

/// The stages of a running operation.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum OperationStage {
    /// The scheduler is working, or waits for a reason that the plan shows.
    #[default]
    Working,
    /// A restore is being prepared, and no member has been stopped yet.
    Preparing,
    /// A TLS switch or a CA rotation is paused until an operator confirms that the clients are
    /// ready.
    AwaitingClients,
    /// The options are accepted, and the cluster has not formed yet.
    Deploying,
    /// The options are rolled out, and no member serves.
    AwaitingQuorum,
}

/// One change of options.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OptionsUpdate {
    /// The time, author and result of the change.
    pub operation: Operation,
    /// The ID of the target configuration before the change.
    pub previous_id: String,
    /// The ID of the target configuration after the change.
    pub target_id: String,
    /// The options that differ. Values that give access to a secret are hidden.
    pub changes: Vec<OptionChange>,
}
