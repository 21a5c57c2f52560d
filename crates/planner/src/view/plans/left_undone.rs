//! What a plan counts as complete although it was not done: an operator forced the step, or the
//! scheduler gave up.

use etcd_conditions::{Action, Code, Condition, PlanCommand, Remedy};
use std::collections::BTreeSet;

use etcd_launch::PodIndex;

use super::needs_recovery;
use crate::model::assessment::Assessment;
use crate::model::overrides::PlanName;

/// A sentence for each pod.
pub(super) fn by(model: &Assessment<'_>, plan: PlanName) -> Vec<String> {
    conditions(model, plan)
        .iter()
        .map(ToString::to_string)
        .collect()
}

pub(crate) fn conditions(model: &Assessment<'_>, plan: PlanName) -> Vec<Condition> {
    let wanted = (0..model.target.members).map(PodIndex);
    let known = model.record.seats.names();
    let pods: BTreeSet<PodIndex> = wanted.chain(known).collect();
    let undone = pods.into_iter().filter_map(|pod| of_pod(model, plan, pod));
    undone.collect()
}

fn of_pod(model: &Assessment<'_>, plan: PlanName, index: PodIndex) -> Option<Condition> {
    let record = &model.record;
    let seat = record.seats.get(index);
    let not_replaced = seat.and_then(|seat| seat.duty.given_up());
    if let (PlanName::Recovery, Some(why)) = (plan, not_replaced) {
        return Some(Condition::new(
            Code::NotReplaced,
            index,
            format!("{index} was not replaced: {why}"),
        ));
    }
    if !record.overrides.is_forced(plan, index) {
        return None;
    }
    let is_undone = match plan {
        PlanName::Deploy => !seat.is_some_and(|seat| seat.deployed),
        PlanName::Recovery => needs_recovery(model, index),
        PlanName::Update => seat.is_some_and(|seat| !model.target.is_recipe_of(seat)),
        PlanName::RollingRestart => {
            let runs_since = seat.and_then(|seat| Some(seat.running()?.issued));
            let asked = record.rolling_restart.as_ref().map(|it| it.since);
            runs_since.is_some() && runs_since < asked
        }
        _ => false,
    };
    let what = match plan {
        PlanName::Deploy => "is no member yet",
        PlanName::Recovery => "is not healthy",
        PlanName::Update => "runs with older options",
        _ => "was not restarted",
    };
    is_undone.then(|| {
        let cause =
            format!("{index} {what}, because its {plan} step was forced to complete");
        let retry = Remedy::command(
            "Retry it with",
            Action::plan(PlanCommand::ForceRestart, plan),
        );
        Condition::new(Code::LeftUndone, index, cause).with([retry])
    })
}
