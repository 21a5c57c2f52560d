//! Trouble that only the scheduler has. One condition names it, in place of the symptoms that it causes for each member.

use std::time::Duration;

use etcd_conditions::{Action, Code, Condition, Remedy, Verdict};
use etcd_launch::PodIndex;

use crate::health::{links, quorum};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::interruptions::{MIN_DOWNTIME, QUIET_PERIOD};

/// Each member gets a new connection within this time, so an error that lasts has been seen again.
const ERROR_EXPIRES_AFTER: Duration = Duration::from_secs(15);

pub(super) fn replace_symptoms(model: &Assessment<'_>, conditions: &mut Vec<Condition>) {
    let mut affected = quorum::voters(&model.record);
    let majority = quorum::majority(affected.len());
    let mut trouble = lacks_resources(model);
    if trouble.is_none() {
        affected.retain(|pod| has_gaps_only_for_scheduler(model, *pod));
        // Client checks can fail before there are enough gaps for a series.
        let has_failed_check = conditions
            .iter()
            .any(|condition| condition.code == Code::ClientCheckFailed);
        let is_repeated = |pod: &PodIndex| {
            model
                .history(*pod)
                .interruptions
                .repeated(model.clock)
                .is_some()
        };
        if affected.iter().any(is_repeated)
            || (has_failed_check && affected.len() >= majority)
        {
            trouble = Some(loses_packets(&affected));
        }
    }
    let Some(mut trouble) = trouble else {
        // A pause has no symptoms, since the checks that span it are discarded.
        conditions.extend(pauses(model));
        return;
    };
    let is_explained = |condition: &mut Condition| {
        let is_affected = match condition.pod() {
            Some(pod) => affected.contains(&pod),
            None => affected.len() >= majority,
        };
        is_affected && is_symptom(model, condition)
    };
    trouble.details = conditions
        .extract_if(.., is_explained)
        .map(|symptom| symptom.labelled_cause())
        .collect();
    // With checks that fail, the members are not known to be healthy.
    trouble.impact = Verdict::Degraded;
    conditions.push(trouble);
}

/// Whether the member's executor saw it serve throughout the gaps that the scheduler saw.
pub(super) fn has_gaps_only_for_scheduler(model: &Model, pod: PodIndex) -> bool {
    let interruptions = &model.history(pod).interruptions;
    links::served_executor_during(model, pod)
        .is_some_and(|period| interruptions.are_gaps_within(&period, model.clock))
}

/// Whether a condition rests only on requests of the scheduler that have failed.
fn is_symptom(model: &Assessment<'_>, condition: &Condition) -> bool {
    match (condition.code, condition.pod()) {
        (Code::ClientCheckFailed, _) => true,
        // The verdict is `down` only if a member or an executor sees an outage too.
        (Code::ShutOut, _) => condition.impact != Verdict::Down,
        (Code::Degraded, Some(pod)) => {
            model.status(pod).gap().is_some() && !model.is_witnessed_down(pod)
        }
        _ => false,
    }
}

fn condition(cause: String, remedy: Remedy) -> Condition {
    Condition::of_service(Code::SchedulerHost, cause).with([remedy])
}

fn lacks_resources(model: &Model) -> Option<Condition> {
    let (at, error) = model.evidence.host.error.as_ref()?;
    if model.clock.since(*at) > ERROR_EXPIRES_AFTER {
        return None;
    }
    let cause = format!("the scheduler cannot open connections to the members: {error}");
    let remedy = Remedy::manual(
        "Raise that limit on the scheduler's host, or restart the scheduler. The members keep running",
    );
    Some(condition(cause, remedy))
}

fn pauses(model: &Model) -> Option<Condition> {
    let host = &model.evidence.host;
    let paused: Duration = host
        .pauses
        .iter()
        .map(|pause| pause.end.since(pause.start))
        .sum();
    if paused < MIN_DOWNTIME || model.clock.since(host.resumed_at()) > QUIET_PERIOD {
        return None;
    }
    let cause = format!(
        "the scheduler was paused for {} s in all, and did not check the members meanwhile",
        paused.as_secs()
    );
    let remedy = Remedy::manual(
        "Check the scheduler's host for swapping, CPU load and suspension",
    );
    Some(condition(cause, remedy))
}

fn loses_packets(pods: &[PodIndex]) -> Condition {
    let names: Vec<String> = pods.iter().map(PodIndex::to_string).collect();
    let cause = format!(
        "the scheduler's connections to {} keep failing, although the executors there see no gap in service",
        names.join(", ")
    );
    let remedy = Remedy::new(
        "Check the scheduler's host, and its network path to those agents, for packet loss and CPU load",
        [Action::CheckNetwork],
    );
    condition(cause, remedy)
}
