//! Short answers: a command was taken, or a request was refused.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The SDK's answer to a plan command that was taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Message {
    /// For example `Received cmd: continue`.
    pub message: String,
}

/// The result of a dry run: the fields of the real command's result, and `"dry_run": true`.
#[derive(Debug, Serialize)]
pub struct DryRun<'a, T> {
    dry_run: bool,
    #[serde(flatten)]
    result: &'a T,
}

impl<'a, T> DryRun<'a, T> {
    /// Marks a result, which has to serialize as an object.
    #[must_use]
    pub fn new(result: &'a T) -> Self {
        DryRun {
            dry_run: true,
            result,
        }
    }
}

/// Why a request was refused, on paths where the SDK does not demand plain
/// text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// A stable code, for scripts: `unauthorized`, `forbidden`, `not_found`, ...
    pub code: String,
    /// For people: what is wrong, and what to do about it.
    pub message: String,
}
