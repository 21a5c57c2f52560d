//! `/v1/doctor`: what makes the service unfit for production.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /v1/doctor`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DoctorReport {
    /// Serious ones first. Their commands work in this order.
    pub findings: Vec<Finding>,
}

impl DoctorReport {
    /// The number of serious findings.
    #[must_use]
    pub fn serious(&self) -> usize {
        self.findings
            .iter()
            .filter(|it| it.severity == Severity::Serious)
            .count()
    }
}

/// One risk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// A stable code for scripts, such as `no_compaction`.
    pub code: String,
    /// How much it matters.
    pub severity: Severity,
    /// The risk, and what to do before the command.
    pub text: String,
    /// The command that fixes it. Words in capitals are placeholders.
    pub command: String,
}

/// How much a finding matters.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Data can be lost or exposed, or an outage is only a matter of time.
    Serious,
    /// A failure would cost more than it has to.
    Warning,
}
