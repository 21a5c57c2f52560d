//! Reports why `service.replace_after` is not replacing a failing member.

use std::collections::BTreeMap;

use etcd_conditions::{Code, Condition};
use etcd_launch::SlotName;

use crate::changes::replacement::{self, policy};
use crate::health::history;
use crate::health::member_status::DOWN_TIMEOUT;
use crate::model::assessment::Assessment;
use crate::model::finding::{HealthUncertainty, Liveness, WitnessKind};
use crate::model::state::{ReplaceCause, ReplaceOptions};

/// Returns one condition for each reason instead of for each pod, since an outage gives all members
/// the same reason.
pub(super) fn conditions(model: &Assessment<'_>) -> Vec<Condition> {
    if model.target.replace_after_ms.is_none() || !model.state.cluster().is_formed() {
        return Vec::new();
    }
    let mut by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (pod, slot) in model.state.slots().iter() {
        let is_eligible = slot.votes() && !slot.is_to_be_replaced() && !pod.is_leaving();
        if is_eligible
            && model.status(pod).has_failed_for(DOWN_TIMEOUT, model.clock)
            && let Some(reason) = hold_reason(model, pod)
        {
            by_reason.entry(reason).or_default().push(pod.to_string());
        }
    }
    let condition = |(reason, pods): (String, Vec<String>)| {
        let cause = format!(
            "service.replace_after is on hold for {}: {reason}",
            pods.join(", ")
        );
        Condition::of_service(Code::ReplacementOnHold, cause)
    };
    by_reason.into_iter().map(condition).collect()
}

/// Returns why the automatic replacement of the pod is on hold, or `None` if it is not, as while
/// the `service.replace_after` timer runs.
fn hold_reason(model: &Assessment<'_>, pod: SlotName) -> Option<String> {
    let slot = &model.state.slots()[pod];
    let reason = match model.finding(pod).liveness {
        Liveness::Up(WitnessKind::Executor) => "its executor sees the member serve",
        Liveness::Up(WitnessKind::Peers) => "the other members follow it as their leader",
        Liveness::Up(WitnessKind::Probe | WitnessKind::Mesos) => {
            "the member still serves reads"
        }
        Liveness::Unconfirmed(HealthUncertainty::NotProbedYet) => {
            "the scheduler has not checked the member yet"
        }
        Liveness::Unconfirmed(HealthUncertainty::AgentReturned) => {
            "its agent has just returned"
        }
        Liveness::Unconfirmed(HealthUncertainty::AgentUnregistered) => {
            "the new Mesos master still waits for its agent"
        }
        Liveness::Unconfirmed(HealthUncertainty::PeersConnected) => {
            "the other members still reach it"
        }
        Liveness::Unconfirmed(HealthUncertainty::NoWitness) => {
            "neither an executor nor another member confirms that it is down"
        }
        Liveness::Down(_) if !history::counts_for_replacement(model, pod) => {
            "the scheduler sees no majority of the voters serve"
        }
        Liveness::Down(_) if slot.down_since().is_none() => {
            "the member is being restarted or defragmented"
        }
        Liveness::Down(_) => return obstacle_when_due(model, pod),
    };
    Some(reason.to_owned())
}

/// Returns what blocks the replacement of a member whose `service.replace_after` timer has expired.
fn obstacle_when_due(model: &Assessment<'_>, pod: SlotName) -> Option<String> {
    if model.clock < policy::due_at(model, &model.state.slots()[pod])? {
        return None;
    }
    if let Err(refusal) =
        replacement::validate(model, pod, ReplaceOptions::default(), ReplaceCause::Policy)
    {
        return Some(refusal.to_string());
    }
    let (busy, _) = model
        .state
        .slots()
        .iter()
        .find(|(_, slot)| slot.is_to_be_replaced())?;
    Some(format!("{busy} is replaced first"))
}
