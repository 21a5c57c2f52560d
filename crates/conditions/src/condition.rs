//! A condition, which is one statement about the service's state, and the overall verdict that
//! follows from all conditions.

use std::fmt;

use etcd_launch::{PodIndex, SlotName};
use schemars::JsonSchema;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Candidate, Category, Code, Pod, Remedy, accepted_remedies, explanation};

/// How much a condition matters.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ConditionSeverity")]
pub enum Severity {
    /// Expected, as during planned work.
    Info,
    /// Something does not work, or a failure would do more harm than necessary.
    Warning,
    /// Clients are affected, data can be lost or exposed, or an outage is a matter of time.
    // Unknown severities from a later release are also deserialized as `Serious`.
    #[serde(other)]
    Serious,
}

impl Severity {
    /// Returns the severity's name in JSON and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Serious => "serious",
        }
    }
}

/// The overall state of the service, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Clients can write, and every member works.
    Healthy,
    /// A member is out of service for planned work.
    Changing,
    /// The members work, but an operator is needed.
    Attention,
    /// A member does not work, or would not survive a restart.
    Degraded,
    /// Clients cannot write.
    Down,
}

/// An unknown verdict from a later release is deserialized as `Degraded`, which makes `health` fail
/// but does not claim an outage.
impl<'de> Deserialize<'de> for Verdict {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match String::deserialize(deserializer)?.as_str() {
            "healthy" => Verdict::Healthy,
            "changing" => Verdict::Changing,
            "attention" => Verdict::Attention,
            "down" => Verdict::Down,
            _ => Verdict::Degraded,
        })
    }
}

impl Verdict {
    /// Returns the worst impact among the conditions. A condition that needs an operator counts as
    /// at least `Attention`.
    #[must_use]
    pub fn from_conditions(conditions: &[Condition]) -> Verdict {
        let impact = |condition: &Condition| {
            if condition.needs_operator() {
                condition.impact.max(Verdict::Attention)
            } else {
                condition.impact
            }
        };
        conditions
            .iter()
            .map(impact)
            .max()
            .unwrap_or(Verdict::Healthy)
    }
}

/// What a condition is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The whole service.
    Service,
    /// A pod.
    Pod(Pod),
    /// A member without a pod, by its ID.
    Member(String),
    /// A plan.
    Plan(String),
}

/// An unknown subject from a later release is deserialized as `Subject::Service`.
impl<'de> Deserialize<'de> for Subject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum Wire {
            Pod(Pod),
            Member(String),
            Plan(String),
            #[serde(untagged)]
            Other(IgnoredAny),
        }
        Ok(match Wire::deserialize(deserializer)? {
            Wire::Pod(pod) => Subject::Pod(pod),
            Wire::Member(id) => Subject::Member(id),
            Wire::Plan(plan) => Subject::Plan(plan),
            Wire::Other(_) => Subject::Service,
        })
    }
}

impl From<PodIndex> for Subject {
    fn from(pod: PodIndex) -> Self {
        pod.slot().into()
    }
}

impl From<SlotName> for Subject {
    fn from(pod: SlotName) -> Self {
        Subject::Pod(Pod(pod))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Service => formatter.write_str("service"),
            Subject::Pod(pod) => pod.fmt(formatter),
            Subject::Member(id) => write!(formatter, "member {id}"),
            Subject::Plan(plan) => write!(formatter, "plan {plan}"),
        }
    }
}

/// A statement about the current state of the service, with its cause and remedies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Condition {
    /// A stable code, such as `no_quorum`.
    pub code: Code,
    /// What the condition is about.
    pub subject: Subject,
    /// How much the condition matters.
    pub severity: Severity,
    /// The best verdict that the service can have while the condition holds.
    pub impact: Verdict,
    /// A human-readable description of what has happened.
    pub cause: String,
    /// The individual facts, if `cause` summarizes several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
    /// What to do, in order.
    pub remedies: Vec<Remedy>,
    /// For an outage of the cluster, the copies of its data that are left, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<Candidate>,
}

impl Condition {
    /// Creates a condition with the severity and impact that are declared for `code`. The severity
    /// is `Warning` if the code declares none.
    pub fn new(
        code: Code,
        subject: impl Into<Subject>,
        cause: impl Into<String>,
    ) -> Self {
        let declaration = code.declaration();
        Condition {
            code,
            subject: subject.into(),
            severity: declaration.severity.unwrap_or(Severity::Warning),
            impact: declaration.impact,
            cause: cause.into(),
            details: Vec::new(),
            remedies: Vec::new(),
            candidates: Vec::new(),
        }
    }

    /// Creates a condition whose subject is the whole service.
    pub fn of_service(code: Code, cause: impl Into<String>) -> Self {
        Condition::new(code, Subject::Service, cause)
    }

    /// Appends remedies.
    #[must_use]
    pub fn with_remedies(mut self, remedies: impl IntoIterator<Item = Remedy>) -> Self {
        self.remedies.extend(remedies);
        self
    }

    /// Sets the severity, unless the condition's code declares a fixed one.
    #[must_use]
    pub fn with_severity(mut self, severity: Severity) -> Self {
        self.severity = self.code.declaration().severity.unwrap_or(severity);
        self
    }

    /// Returns the pod that the condition is about, or `None` if its subject is not a pod.
    #[must_use]
    pub fn pod(&self) -> Option<SlotName> {
        match self.subject {
            Subject::Pod(pod) => Some(pod.0),
            _ => None,
        }
    }

    /// Whether the condition describes current work or health, as opposed to a warning or a
    /// configuration risk.
    #[must_use]
    pub fn is_work_or_health(&self) -> bool {
        matches!(
            self.code.category(),
            Category::Waiting(_) | Category::Health
        )
    }

    /// Whether the condition means that something is currently not working.
    #[must_use]
    pub fn is_fault(&self) -> bool {
        self.is_work_or_health() && self.severity > Severity::Info
    }

    /// Whether the condition is about current work or health and has remedies, even if the
    /// scheduler would refuse them at present.
    #[must_use]
    pub fn needs_operator(&self) -> bool {
        self.is_work_or_health() && !self.remedies.is_empty()
    }

    /// Whether the condition is about current work or health and an operator can apply its first
    /// remedy at once, so that `status` can show it as the next step.
    #[must_use]
    pub fn has_next_step(&self) -> bool {
        self.is_work_or_health() && !accepted_remedies(&self.remedies).is_empty()
    }

    /// Whether the `health` command fails while this condition holds.
    #[must_use]
    pub fn fails_health_check(&self) -> bool {
        !matches!(self.impact, Verdict::Healthy | Verdict::Attention)
    }

    /// Returns the cause as a standalone sentence, prefixed with the subject where that is needed.
    #[must_use]
    pub fn statement(&self) -> String {
        match &self.subject {
            _ if !self.is_work_or_health() || self.names_its_subject() => {
                self.cause.clone()
            }
            Subject::Pod(pod) => format!("Pod {pod}: {}", self.cause),
            _ => capitalized(self.labelled_cause()),
        }
    }

    /// Returns the cause prefixed with its subject, as in "etcd-0: ...". There is no prefix if the
    /// subject is the whole service, or the cause already names it.
    #[must_use]
    pub fn labelled_cause(&self) -> String {
        match &self.subject {
            _ if self.names_its_subject() => self.cause.clone(),
            Subject::Service => self.cause.clone(),
            subject => format!("{subject}: {}", self.cause),
        }
    }

    fn names_its_subject(&self) -> bool {
        Code::HEALTH_CHECK_FAULTS.contains(&self.code) || self.code == Code::SlowDisk
    }
}

/// Writes the cause, followed by the advice from the remedies.
impl fmt::Display for Condition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&explanation(&self.cause, &self.remedies))
    }
}

/// Capitalizes the first letter of `text`, unless it starts with "etcd", as pod names do.
#[must_use]
pub fn capitalized(mut text: String) -> String {
    if !text.starts_with("etcd")
        && let Some(first) = text.get_mut(..1)
    {
        first.make_ascii_uppercase();
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Action;

    #[test]
    fn unknown_values_are_read_cautiously() {
        for subject in [json!("later"), json!({"zone": {"name": "a"}})] {
            let condition: Condition = serde_json::from_value(json!({
                "code": "no_quorum", "subject": subject, "severity": "later", "impact": "later",
                "cause": "new", "remedies": [{"text": "Act", "actions": [
                    {"kind": "show", "report": "later"},
                    {"kind": "plan", "command": "later", "plan": "update"},
                ]}],
            }))
            .unwrap();
            assert_eq!(condition.subject, Subject::Service);
            assert_eq!(condition.severity, Severity::Serious);
            assert_eq!(condition.impact, Verdict::Degraded);
            for action in &condition.remedies[0].actions {
                assert_eq!(action.command_line("dcos-etcd"), None);
            }
            // The condition must serialize again, because `health --json` prints it.
            assert!(serde_json::to_string(&condition).is_ok());
        }
    }

    #[test]
    fn a_condition_of_a_later_release_still_counts() {
        let condition: Condition = serde_json::from_value(json!({
            "code": "later", "subject": {"pod": "etcd-1-leaving"}, "severity": "serious",
            "impact": "down", "cause": "new",
            "remedies": [{"text": "Wait", "actions": [{"kind": "later", "x": 1}], "only_if": {"kind": "later"}}],
        }))
        .unwrap();
        assert_eq!(condition.pod(), Some(SlotName::of(1).leaving()));
        assert_eq!(condition.remedies[0].actions, [Action::Unknown]);
        assert!(condition.is_fault());
        assert_eq!(Verdict::from_conditions(&[condition]), Verdict::Down);
    }

    #[test]
    fn a_next_step_rules_out_healthy_and_a_risk_does_not() {
        let with_remedy = |code| {
            [Condition::of_service(code, "").with_remedies([Remedy::manual("Act")])]
        };
        assert_eq!(
            Verdict::from_conditions(&with_remedy(Code::NoSuitableOffer)),
            Verdict::Attention
        );
        assert_eq!(
            Verdict::from_conditions(&with_remedy(Code::NoTls)),
            Verdict::Healthy
        );
    }

    #[test]
    fn no_fault_is_healthy() {
        for code in Code::ALL.iter().filter(|code| code.is_fault()) {
            assert!(code.declaration().impact > Verdict::Changing, "{code}");
        }
    }
}
