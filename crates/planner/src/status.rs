//! Computes the status of the service that operators see.
//!
//! [`status`] is pure. The API, the web UI, the metrics, the events and the simulation all show its result, so the
//! simulation tests the advice that operators get. No planner decision reads that result.
//!
//! | file | job |
//! |---|---|
//! | `facts.rs` | the typed facts that the scheduler adds to the model |
//! | `checks.rs` | the list of all checks, each of which finds conditions |
//! | `explanations.rs` | the table of which condition explains which |
//! | `advice.rs` | validates the remedies, and makes sure that faults have one that can be followed |
//! | `health.rs` | the members' health, without probe responses that have expired |

mod advice;
mod candidates;
mod checks;
mod explanations;
pub mod facts;
pub mod health;
mod input;
mod remedies;
pub mod volumes;

use std::collections::BTreeMap;

pub use checks::backups::STORE_NOT_IN_FILE_ADVICE;
pub use checks::role::quota_shortage;
use etcd_conditions::{Code, Condition, Verdict};
use etcd_launch::SlotName;
pub use facts::SchedulerFacts;
pub use remedies::command_for;

use self::health::Health;
use self::input::Input;
use crate::commands::operations::blocking;
use crate::commands::validation::refused_pod_commands;
use crate::health::assess;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::plans::{self, PlanView};
use crate::waiting::WaitingReason;

/// The status of the service, as the API, the CLI and the web UI show it.
#[derive(Clone, Debug)]
pub struct StatusReport {
    /// The worst impact of all conditions.
    pub verdict: Verdict,
    /// Every condition that holds, the most urgent first.
    pub conditions: Vec<Condition>,
    /// Why the service as a whole is waiting, if it is.
    pub service_wait: Option<ServiceWait>,
    /// Why each pod is waiting, including the operation that blocks it, if any.
    pub waiting: BTreeMap<SlotName, WaitingReason>,
    /// The plans, `deploy` first.
    pub plans: Vec<PlanView>,
    pub health: Health,
    /// For each waiting pod, the commands that would be refused now, mapped to the reason for the
    /// refusal.
    pub refused_commands: BTreeMap<SlotName, BTreeMap<String, String>>,
}

/// Why the service as a whole is waiting. If a check describes the same fault, the text is that
/// condition's cause and advice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceWait {
    pub code: Code,
    /// The explanation for operators.
    pub text: String,
}

/// Computes the status that operators see, from the model after a planner pass and the facts that
/// only the scheduler knows.
#[must_use]
pub fn status(model: &Model, facts: &SchedulerFacts) -> StatusReport {
    let model = &assess(model);
    let waiting = with_blocking_operations(model, &facts.waiting);
    let plans = plans::plans(model, &waiting);
    let input = Input::new(model, facts, &waiting, &plans);
    let raw_conditions = checks::run(&input);
    let conditions =
        advice::with_final_remedies(&input, explanations::apply(&input, &raw_conditions));
    let waiting_pods = facts.waiting.keys();
    StatusReport {
        verdict: Verdict::from_conditions(&conditions),
        service_wait: facts
            .service_waiting
            .as_ref()
            .map(|reason| ServiceWait::from_reason(reason, &conditions)),
        health: Health::compute(model, facts.assessment_age),
        refused_commands: waiting_pods
            .map(|pod| (*pod, refused_pod_commands(model, *pod)))
            .collect(),
        conditions,
        waiting,
        plans,
    }
}

fn with_blocking_operations(
    model: &Assessment<'_>,
    waiting: &BTreeMap<SlotName, WaitingReason>,
) -> BTreeMap<SlotName, WaitingReason> {
    let mut reasons = waiting.clone();
    for (pod, reason) in &mut reasons {
        if let Some(operation) = blocking::awaited_operation(model, *pod, reason) {
            *reason = WaitingReason::BehindOperation {
                reason: Box::new(reason.clone()),
                operation: operation.to_string(),
            };
        }
    }
    reasons
}

impl StatusReport {
    pub fn faults_of(&self, pod: SlotName) -> impl Iterator<Item = &Condition> {
        let conditions = self.conditions.iter();
        conditions
            .filter(move |condition| condition.is_fault() && condition.pod() == Some(pod))
    }
}

impl ServiceWait {
    fn from_reason(reason: &WaitingReason, conditions: &[Condition]) -> Self {
        let described = match reason {
            WaitingReason::Fault(fault) => conditions
                .iter()
                .find(|condition| fault.is_described_by(condition.code)),
            _ => None,
        };
        ServiceWait {
            code: reason.condition_code(),
            text: described.map_or_else(|| reason.to_string(), ToString::to_string),
        }
    }
}
