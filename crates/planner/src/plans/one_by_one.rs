//! The plans that go through members one by one: they are restarted, or leave the service.

use std::collections::BTreeMap;

use etcd_launch::SlotName;

use super::{
    PhaseView, Status, StepView, Strategy, agents, interruption, not_started, phase,
};
use crate::changes::update::rolling;
use crate::changes::volumes::retained;
use crate::changes::{self, decommission, progress};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::state::Slot;
use crate::waiting::WaitingReason;

/// The phase of a plan that restarts one member after the other.
pub(super) fn restarting(
    model: &Assessment<'_>,
    waiting: &BTreeMap<SlotName, WaitingReason>,
    plan: PlanName,
) -> PhaseView {
    let pods = (0..model.target.members).map(SlotName::of);
    let steps = pods.map(|pod| rolling_step(model, waiting, plan, pod));
    out_of_order(agents(model, plan, steps.collect()))
}

/// These phases go from member to member, but not in the order of numbers. If any step is
/// under way, the phase is in progress.
pub(super) fn out_of_order(mut phase: PhaseView) -> PhaseView {
    let is_open = matches!(phase.status, Status::Pending | Status::Starting);
    if is_open
        && phase
            .steps
            .iter()
            .any(|step| step.status == Status::Starting)
    {
        phase.status = Status::InProgress;
    }
    phase
}

fn rolling_step(
    model: &Assessment<'_>,
    waiting: &BTreeMap<SlotName, WaitingReason>,
    plan: PlanName,
    index: SlotName,
) -> StepView {
    let state = &model.state;
    let slot = state.slots().get(index);
    let failure =
        progress::update_failure(model, index).filter(|_| plan == PlanName::Update);
    let interrupted = interruption(model, &PlanPart::step(plan, index)).is_some();
    let is_due = progress::awaits_stop(model, plan, index);
    let idle = not_started(model, plan).is_some();
    let (status, said) = if let Some(kept) = failure {
        let reason = WaitingReason::UpdateFailed {
            why: kept.why.clone(),
            is_rolled_back: kept.is_rolled_back(),
        };
        (Status::Error, Some(reason))
    } else if idle {
        (Status::Pending, None)
    } else if progress::awaits_member(model, plan, index) {
        (Status::Pending, waiting.get(&index).cloned())
    } else if progress::awaits_return(model, plan, index) {
        (Status::Starting, waiting.get(&index).cloned())
    } else if changes::is_done(model, state, plan, index) {
        (Status::Complete, None)
    } else if is_due && interrupted {
        (Status::Waiting, waiting.get(&index).cloned())
    } else if is_due || !slot.is_some_and(|slot| is_under_way(model, index, slot)) {
        (Status::Pending, waiting.get(&index).cloned())
    } else {
        (Status::Starting, waiting.get(&index).cloned())
    };
    StepView::new(index, status, said)
}

/// Whether a pod is being restarted. Some plans restart a pod several times.
fn is_under_way(model: &Assessment<'_>, index: SlotName, slot: &Slot) -> bool {
    slot.update_attempt().is_some()
        || rolling::is_stopping(slot)
        || !model.status(index).is_serving()
}

/// One phase for each member that leaves, and for each volume that is still kept.
pub(super) fn decommissioning(
    model: &Model,
    waiting: &BTreeMap<SlotName, WaitingReason>,
) -> Vec<PhaseView> {
    let plan = PlanName::Decommission;
    let state = &model.state;
    let leaving = decommission::surplus(state, &model.target);
    let is_told = |pod| {
        let slot = state.slots().get(pod);
        slot.is_none_or(|slot| !slot.runs() || slot.is_stop_requested())
    };
    let leaving = leaving.into_iter().map(|pod| {
        let status = if is_told(pod) {
            Status::InProgress
        } else {
            Status::Pending
        };
        (pod, status, waiting.get(&pod).cloned())
    });
    let kept = retained::awaiting_operator(model).map(|volume| {
        let pod = volume.pod;
        (
            pod,
            Status::Waiting,
            Some(WaitingReason::RetainedVolume(Box::new(volume))),
        )
    });
    leaving
        .chain(kept)
        .map(|(pod, status, waiting)| {
            let needs_operator = waiting
                .clone()
                .filter(|reason| reason.condition_code().is_fault());
            let needs_operator = needs_operator.filter(|_| status == Status::Waiting);
            let step = StepView::new(pod, status, waiting);
            let name = PhaseName::of(plan, pod);
            let held = interruption(model, &PlanPart::phase(plan, name.clone()));
            phase(name, Strategy::Serial, vec![step], held.or(needs_operator))
        })
        .collect()
}
