//! The plan that defragments databases.

use std::collections::BTreeMap;

use etcd_launch::SlotName;

use super::one_by_one::out_of_order;
use super::{PhaseView, Status, StepView, Strategy, agents, interruption};
use crate::changes::undone_steps;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::overrides::{PlanName, PlanPart};
use crate::model::state::{Round, Stage, Step};
use crate::waiting::WaitingReason;

const PLAN: PlanName = PlanName::Maintenance;

/// The phase before the members' phase, if space is freed: compacts old revisions.
const COMPACT: &str = "compact";

/// The phase after the members' phase: clears the alarm.
const DISARM: &str = "disarm";

pub(super) fn phases(
    model: &Assessment<'_>,
    waiting: &BTreeMap<SlotName, WaitingReason>,
) -> Vec<PhaseView> {
    let Some(round) = &model.state.maintenance().round else {
        let pods = (0..model.target.members).map(SlotName::of);
        let idle = pods
            .map(|pod| StepView::new(pod, Status::Pending, None))
            .collect();
        return vec![agents(model, PLAN, idle)];
    };
    let steps = round.steps.iter();
    let steps: Vec<StepView> = steps
        .map(|(index, step)| step_view(model, waiting, round, *index, step))
        .collect();
    let agents = out_of_order(agents(model, PLAN, steps));
    let Some(space) = &round.space else {
        return vec![agents];
    };
    let compact = match (&space.compacted, &space.failures.last) {
        (Some(_), _) => without_steps(COMPACT, Status::Complete),
        (None, Some(_)) if round.end.is_some() => without_steps(COMPACT, Status::Error),
        (None, Some(_)) => without_steps(COMPACT, Status::Delayed),
        (None, None) => without_steps(COMPACT, Status::Pending),
    };
    let end = round.end.as_ref();
    let disarm = match end.map(|end| end.why.is_some()) {
        Some(true) if agents.status == Status::Complete => Status::Error,
        Some(false) => Status::Complete,
        Some(true) | None => Status::Pending,
    };
    vec![compact, agents, without_steps(DISARM, disarm)]
}

fn without_steps(name: &str, status: Status) -> PhaseView {
    PhaseView {
        name: name.to_owned(),
        strategy: Strategy::Serial,
        status,
        waiting: None,
        steps: Vec::new(),
    }
}

fn step_view(
    model: &Model,
    waiting: &BTreeMap<SlotName, WaitingReason>,
    round: &Round,
    index: SlotName,
    step: &Step,
) -> StepView {
    let has_failed = step.failures.in_a_row > 0;
    let interrupted = interruption(model, &PlanPart::step(PLAN, index)).is_some();
    let status = match step.stage {
        Stage::Done { .. } => Status::Complete,
        Stage::Begun { .. } => Status::Starting,
        Stage::Pending if undone_steps::is_skipped(&model.state, round, index, step) => {
            Status::Complete
        }
        Stage::Pending if has_failed && round.end.is_some() => Status::Error,
        Stage::Pending if has_failed => Status::Delayed,
        Stage::Pending if interrupted => Status::Waiting,
        Stage::Pending => Status::Pending,
    };
    let is_open = round.end.is_none() && status != Status::Complete;
    let said = waiting.get(&index).filter(|_| is_open).cloned();
    StepView::new(index, status, said)
}
