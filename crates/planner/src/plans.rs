//! Plans as operators see them: plan, phases and steps, each with a status.
//!
//! Plans are only a view, and decisions do not depend on them. A step shows how far the
//! model is from the step's goal. Operators' commands to plans are part of the model (see
//! [`crate::model::overrides`]).

use std::collections::BTreeMap;

use etcd_conditions::Code;
pub use etcd_config::DeployStrategy as Strategy;
use etcd_launch::SlotName;

use crate::changes::progress::{self, needs_recovery};
use crate::changes::{self, undone_steps};
use crate::health::assess;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::waiting::WaitingReason;

mod maintenance;
mod one_by_one;
mod uninstalling;

/// A plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanView {
    /// The name, for example `deploy` or `recovery`.
    pub name: &'static str,
    /// The order of the phases.
    pub strategy: Strategy,
    /// The status, computed from the phases.
    pub status: Status,
    /// Why the plan waits for an operator.
    pub waiting: Option<WaitingReason>,
    /// The phases, in order.
    pub phases: Vec<PhaseView>,
    /// The errors of the plan, for example refused changes of options.
    pub errors: Vec<String>,
    /// What counts as complete although it was not done, a sentence each.
    pub left_undone: Vec<String>,
}

impl PlanView {
    /// The status for operators: a plan that has ended with an error has nothing left to do, but is not complete.
    #[must_use]
    pub fn outcome(&self) -> Status {
        if self.status == Status::Complete && !self.errors.is_empty() {
            Status::Error
        } else {
            self.status
        }
    }

    /// Whether there is something to do. A plan that no operator has started is not
    /// active, whatever its status.
    pub fn is_active(&self) -> bool {
        let is_idle = matches!(self.waiting, Some(WaitingReason::NotStarted { .. }));
        self.status != Status::Complete && !is_idle
    }

    /// Why the plan and its phases wait.
    pub(crate) fn waiting_reasons(&self) -> impl Iterator<Item = &WaitingReason> {
        let of_phases = self.phases.iter().flat_map(|phase| &phase.waiting);
        self.waiting.iter().chain(of_phases)
    }
}

/// A phase of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PhaseView {
    /// `agents`, or the name of a pod.
    pub name: String,
    /// The order of the steps.
    pub strategy: Strategy,
    /// The status, computed from the steps.
    pub status: Status,
    /// Why the phase waits for an operator.
    pub waiting: Option<WaitingReason>,
    /// The steps, in order.
    pub steps: Vec<StepView>,
}

/// A step of a phase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepView {
    /// The pod that the step is about.
    pub pod: SlotName,
    /// The name, for example `etcd-0:[node]`.
    pub name: String,
    /// The status.
    pub status: Status,
    /// Why the step is not complete.
    pub waiting: Option<WaitingReason>,
}

impl StepView {
    fn new(pod: SlotName, status: Status, waiting: Option<WaitingReason>) -> Self {
        StepView {
            pod,
            name: step_name(pod),
            status,
            waiting,
        }
    }
}

/// The statuses of the SDK.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// Cannot continue without an operator.
    Error,
    /// Waits for an operator.
    Waiting,
    /// Nothing is done yet.
    Pending,
    /// Waits for a suitable offer.
    Prepared,
    /// The task is launched.
    Starting,
    /// The task runs, and the member is not ready yet.
    Started,
    /// Done.
    Complete,
    /// Partly done.
    InProgress,
    /// Failed, and will be tried again.
    Delayed,
}

impl Status {
    /// The status, as the API and the CLI write it.
    pub fn as_str(self) -> &'static str {
        match self {
            Status::Error => "ERROR",
            Status::Waiting => "WAITING",
            Status::Pending => "PENDING",
            Status::Prepared => "PREPARED",
            Status::Starting => "STARTING",
            Status::Started => "STARTED",
            Status::Complete => "COMPLETE",
            Status::InProgress => "IN_PROGRESS",
            Status::Delayed => "DELAYED",
        }
    }

    /// The status of a plan or phase, computed from its parts by the SDK's rules.
    ///
    /// `in_order` means that only the first incomplete part can continue. `interrupted`
    /// means that an operator has to act first.
    pub fn of_parts(parts: &[Status], in_order: bool, interrupted: bool) -> Status {
        let all = |status| parts.iter().all(|part| *part == status);
        let any = |status| parts.contains(&status);
        // The parts that can continue.
        let next: Vec<Status> = parts
            .iter()
            .copied()
            .filter(|part| *part != Status::Complete)
            .take(if in_order { 1 } else { usize::MAX })
            .collect();
        let next_is = |statuses: &[Status]| {
            next.iter().any(|candidate| statuses.contains(candidate))
        };
        let under_way = [Status::Pending, Status::Starting, Status::Started];
        if any(Status::Error) {
            Status::Error
        } else if all(Status::Complete) {
            Status::Complete
        } else if interrupted {
            Status::Waiting
        } else if all(Status::Delayed) {
            Status::Delayed
        } else if any(Status::Prepared) {
            Status::InProgress
        } else if next_is(&[Status::Waiting]) {
            Status::Waiting
        } else if next_is(&[Status::InProgress])
            || any(Status::Complete) && next_is(&under_way)
        {
            Status::InProgress
        } else {
            // The SDK has no rule for a mixture with DELAYED, and reports an error.
            [Status::Pending, Status::Starting, Status::Started]
                .into_iter()
                .find(|status| next_is(&[*status]))
                .unwrap_or(Status::Delayed)
        }
    }
}

/// The plans of the service, `deploy` first.
pub fn plans(
    model: &Model,
    waiting: &BTreeMap<SlotName, WaitingReason>,
) -> Vec<PlanView> {
    let model = &assess(model);
    if let Some(uninstall) = model.state.uninstall() {
        return vec![uninstalling::plan(model, uninstall, waiting)];
    }
    PlanName::ALL
        .into_iter()
        .map(|name| plan(model, waiting, name))
        .collect()
}

/// One plan of the service.
pub(crate) fn plan(
    model: &Assessment<'_>,
    waiting: &BTreeMap<SlotName, WaitingReason>,
    name: PlanName,
) -> PlanView {
    let (strategy, phases) = match name {
        PlanName::Recovery => (Strategy::Parallel, recovering(model, waiting)),
        PlanName::Deploy => {
            let pods = (0..model.target.members).map(SlotName::of);
            let steps = pods.map(|pod| deploy_step(model, waiting, pod)).collect();
            (Strategy::Serial, vec![agents(model, name, steps)])
        }
        PlanName::Decommission => (
            Strategy::Serial,
            one_by_one::decommissioning(model, waiting),
        ),
        PlanName::Maintenance => (Strategy::Serial, maintenance::phases(model, waiting)),
        // No member was touched, and the plan's errors say why.
        PlanName::Restore if has_failed_restore(model) => (Strategy::Serial, Vec::new()),
        _ => {
            let phase = one_by_one::restarting(model, waiting, name);
            (Strategy::Serial, vec![phase])
        }
    };
    let procedure = changes::of(name);
    let statuses: Vec<Status> = phases.iter().map(|phase| phase.status).collect();
    let interrupted =
        interruption(model, &PlanPart::plan(name)).or_else(|| not_started(model, name));
    let status = Status::of_parts(&statuses, strategy.is_serial(), interrupted.is_some());
    let preparing = procedure.activity_outside_steps(model);
    let status = match interrupted {
        Some(_) if name == PlanName::Recovery => Status::Waiting,
        None if name == PlanName::Update
            && status == Status::Complete
            && preparing.is_some() =>
        {
            Status::InProgress
        }
        _ => status,
    };
    PlanView {
        name: name.as_str(),
        strategy,
        status,
        waiting: interrupted
            .filter(|_| status == Status::Waiting)
            .or(preparing),
        phases,
        errors: procedure.errors(model),
        left_undone: undone_steps::undone_step_messages(model, name),
    }
}

fn has_failed_restore(model: &Model) -> bool {
    let restore = model.state.restore();
    restore.is_some_and(|restore| restore.has_failed())
}

/// Why this part waits for an operator. Wider or narrower parts do not count.
fn interruption(model: &Model, part: &PlanPart) -> Option<WaitingReason> {
    let found = model.state.overrides().interruption(part)?;
    Some(found.into())
}

/// Whether the plan needs an operator to start it, and none has.
fn not_started(model: &Model, plan: PlanName) -> Option<WaitingReason> {
    let is_idle = changes::of(plan).is_idle(&model.state);
    is_idle.then_some(WaitingReason::NotStarted { plan })
}

/// The phase of a plan that goes through all members.
fn agents(model: &Assessment<'_>, plan: PlanName, steps: Vec<StepView>) -> PhaseView {
    let name = PhaseName::agents();
    let procedure = changes::of(plan);
    let held = interruption(model, &PlanPart::phase(plan, name.clone()))
        .or_else(|| not_started(model, plan))
        .or_else(|| procedure.awaited_approval(model, &model.state));
    phase(name, procedure.strategy(&model.target), steps, held)
}

/// One phase for each pod that was deployed and is not healthy now. Without such pods the
/// plan is complete.
fn recovering(
    model: &Assessment<'_>,
    waiting: &BTreeMap<SlotName, WaitingReason>,
) -> Vec<PhaseView> {
    // A leaving member belongs to the step of its successor.
    let slots = model.state.slots().names();
    slots
        .filter(|index| !index.is_leaving() && needs_recovery(model, *index))
        .map(|index| {
            let mut step = step(model, waiting, PlanName::Recovery, index);
            if model.state.overrides().is_forced(PlanName::Recovery, index) {
                step.status = Status::Complete;
            }
            let name = PhaseName::of(PlanName::Recovery, index);
            let part = PlanPart::phase(PlanName::Recovery, name.clone());
            let held = interruption(model, &part);
            phase(name, Strategy::Serial, vec![step], held)
        })
        .collect()
}

/// A complete deployment stays complete, as in the SDK. Later failures are part of the
/// recovery plan.
fn deploy_step(
    model: &Assessment<'_>,
    waiting: &BTreeMap<SlotName, WaitingReason>,
    index: SlotName,
) -> StepView {
    if progress::has_been_deployed(model, index) {
        StepView::new(index, Status::Complete, None)
    } else {
        step(model, waiting, PlanName::Deploy, index)
    }
}

fn phase(
    name: PhaseName,
    strategy: Strategy,
    steps: Vec<StepView>,
    held: Option<WaitingReason>,
) -> PhaseView {
    let statuses: Vec<Status> = steps.iter().map(|step| step.status).collect();
    let status = Status::of_parts(&statuses, strategy.is_serial(), held.is_some());
    PhaseView {
        name: name.0,
        strategy,
        status,
        waiting: held.filter(|_| status == Status::Waiting),
        steps,
    }
}

/// The name of a pod's step. It is the same in every plan.
pub fn step_name(pod: SlotName) -> String {
    format!("{pod}:[node]")
}

fn step(
    model: &Assessment<'_>,
    waiting: &BTreeMap<SlotName, WaitingReason>,
    plan: PlanName,
    index: SlotName,
) -> StepView {
    let interrupted = interruption(model, &PlanPart::step(plan, index)).is_some();
    let status = match (step_status(model, index), waiting.get(&index)) {
        (Status::Pending, _) if interrupted => Status::Waiting,
        (_, Some(reason)) if reason.condition_code() == Code::Paused => Status::Waiting,
        (Status::Pending, Some(WaitingReason::BackOff { .. })) => Status::Delayed,
        (Status::Pending, Some(WaitingReason::OffersRefused(_))) => Status::Prepared,
        (status, _) => status,
    };
    let reason = waiting.get(&index).filter(|_| status != Status::Complete);
    StepView::new(index, status, reason.cloned())
}

/// How close a pod is to a healthy voter.
fn step_status(model: &Assessment<'_>, index: SlotName) -> Status {
    let Some(slot) = model.state.slots().get(index) else {
        return Status::Pending;
    };
    if progress::needs_launch(slot) {
        return Status::Pending;
    }
    if model.status(index).is_serving() {
        // A replacement is complete once the old member has left.
        return match model.state.slots().has(index.leaving()) {
            true => Status::Started,
            false => Status::Complete,
        };
    }
    let answers = model.seen(index).answering_since().is_some();
    if answers {
        Status::Started
    } else {
        Status::Starting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parts as letters, with the result for a serial and for a parallel plan.
    #[test]
    fn status_of_parts() {
        use Status::*;
        #[track_caller]
        fn check(parts: &[Status], serial: Status, parallel: Status) {
            assert_eq!(Status::of_parts(parts, true, false), serial, "{parts:?}");
            assert_eq!(Status::of_parts(parts, false, false), parallel, "{parts:?}");
        }
        check(&[], Complete, Complete);
        check(&[Complete, Complete], Complete, Complete);
        check(&[Complete, Pending], InProgress, InProgress);
        check(&[Complete, Started], InProgress, InProgress);
        check(&[Complete, Delayed], Delayed, Delayed);
        check(&[Complete, Waiting], Waiting, Waiting);
        check(&[Starting, Pending], Starting, Pending);
        check(&[Started, Started], Started, Started);
        check(&[Pending, Waiting], Pending, Waiting);
        check(&[Prepared, Pending], InProgress, InProgress);
        check(&[Delayed, Delayed], Delayed, Delayed);
        check(&[Delayed, Pending], Delayed, Pending);
        check(&[Pending, Pending], Pending, Pending);
        check(&[Complete, Error], Error, Error);
    }

    #[test]
    fn status_of_interrupted_parts() {
        use Status::*;
        #[track_caller]
        fn check(parts: &[Status], expected: Status) {
            for in_order in [true, false] {
                let found = Status::of_parts(parts, in_order, true);
                assert_eq!(found, expected, "{parts:?}");
            }
        }
        check(&[], Complete);
        check(&[Complete], Complete);
        check(&[Error, Pending], Error);
        check(&[Complete, Pending], Waiting);
        check(&[Started, Prepared], Waiting);
    }
}
