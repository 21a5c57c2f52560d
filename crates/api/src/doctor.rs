//! Types of `/v1/doctor`, which reports the problems that make the service unfit for production.

use etcd_conditions::{Action, Code, Condition, Remedy, Report, explanation};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /v1/doctor`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DoctorReport {
    /// The findings, serious ones first. Their commands can be run in this order.
    pub findings: Vec<Finding>,
    /// The findings as structured conditions.
    pub conditions: Vec<Condition>,
}

impl DoctorReport {
    /// Builds the report from the service's conditions. `cli` is the name by which the suggested
    /// commands invoke the CLI.
    #[must_use]
    pub fn from_conditions(mut conditions: Vec<Condition>, cli: &str) -> Self {
        conditions.retain(|condition| Severity::of(condition.severity).is_some());
        conditions.sort_by_key(|condition| std::cmp::Reverse(condition.severity));
        DoctorReport {
            findings: conditions
                .iter()
                .filter_map(|condition| Finding::of(condition, cli))
                .collect(),
            conditions,
        }
    }

    /// Returns the findings in display order: current faults first, then risks.
    #[must_use]
    pub fn faults_first(&self) -> Vec<&Finding> {
        let mut findings: Vec<&Finding> = self.findings.iter().collect();
        findings.sort_by_key(|finding| !Code::named(&finding.code).is_fault());
        findings
    }

    /// Returns how many findings are serious.
    #[must_use]
    pub fn serious_count(&self) -> usize {
        self.findings
            .iter()
            .filter(|it| it.severity == Severity::Serious)
            .count()
    }
}

/// One risk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// A stable code for scripts, such as `no_tls`.
    pub code: String,
    /// How serious the finding is.
    pub severity: Severity,
    /// The risk, and what to do before running `command`.
    pub text: String,
    /// The command that fixes the finding. Words in capitals are placeholders.
    pub command: String,
}

impl Finding {
    fn of(condition: &Condition, cli: &str) -> Option<Self> {
        // A current fault gets no fix command, because it changes quickly. Its finding points to
        // `status`, which shows whether the remedies still apply.
        let is_fix = |remedy: &Remedy| {
            !condition.is_work_or_health()
                && remedy.only_if.is_none()
                && remedy.refused.is_none()
        };
        let mut advice = condition.remedies.clone();
        let fix = advice.iter().position(|remedy| {
            is_fix(remedy) && command_line(&remedy.actions, cli).is_some()
        });
        let actions = fix.map_or(
            vec![Action::Show {
                report: Report::Status,
            }],
            |index| advice.remove(index).actions,
        );
        let text = explanation(&condition.statement(), &advice);
        Some(Finding {
            code: condition.code.finding_name().to_owned(),
            severity: Severity::of(condition.severity)?,
            text: format!("{}.", text.trim_end_matches('.')),
            command: command_line(&actions, cli)?,
        })
    }
}

/// Joins the actions into one shell command line. Returns `None` if there are no actions, or if any
/// of them is not a command.
fn command_line(actions: &[Action], cli: &str) -> Option<String> {
    let lines: Vec<String> = actions
        .iter()
        .map(|action| action.command_line(cli))
        .collect::<Option<_>>()?;
    (!lines.is_empty()).then(|| lines.join(" && "))
}

impl Severity {
    /// Converts a condition's severity. Returns `None` for `Info`, which `doctor` does not report.
    pub(crate) const fn of(severity: etcd_conditions::Severity) -> Option<Self> {
        match severity {
            etcd_conditions::Severity::Info => None,
            etcd_conditions::Severity::Warning => Some(Severity::Warning),
            etcd_conditions::Severity::Serious => Some(Severity::Serious),
        }
    }
}

/// How much a finding matters.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Data can be lost or exposed, or an outage is only a matter of time.
    Serious,
    /// A failure would do more damage than necessary.
    Warning,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_come_before_risks() {
        let conditions = [
            Code::NoQuorum,
            Code::NoStore,
            Code::AgentUnreachable,
            Code::NoTls,
        ]
        .map(|code| Condition::of_service(code, ""));
        let report = DoctorReport::from_conditions(conditions.to_vec(), "dcos-etcd");
        let codes: Vec<_> = report
            .faults_first()
            .into_iter()
            .map(|finding| &finding.code)
            .collect();
        assert_eq!(
            codes,
            ["no_quorum", "no_state_store", "agent_unreachable", "no_tls"]
        );
    }
}
