//! Checks for trouble on the scheduler's own host or network path. A single condition reports it,
//! instead of the symptoms that it causes for each member.

use std::time::Duration;

use etcd_conditions::{Action, Code, Condition, Remedy, Verdict};
use etcd_launch::SlotName;

use super::{evidence, failing};
use crate::health::{links, quorum};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::interruptions::{MIN_DOWNTIME, QUIET_PERIOD};
use crate::model::member_status::ObservationGap;
use crate::status::input::Input;

/// How long an error of the scheduler's host is reported after it was last seen. The scheduler
/// opens a new connection to each member within this time, so a lasting error would have recurred.
const HOST_ERROR_TTL: Duration = Duration::from_secs(15);

pub(super) fn conditions(input: &Input<'_>) -> Vec<Condition> {
    Vec::from_iter(match &input.host_trouble {
        Some(trouble) => Some(trouble.condition(input.model)),
        None => suspension_condition(input.model),
    })
}

/// Trouble on the scheduler's host that makes its requests to some members fail. Those failures get
/// no conditions of their own.
pub(crate) struct HostTrouble {
    condition: Condition,
    /// The voters to which the scheduler's requests fail because of this trouble.
    affected: Vec<SlotName>,
    affects_majority: bool,
}

impl HostTrouble {
    pub(crate) fn find(model: &Assessment<'_>) -> Option<Self> {
        let mut affected = quorum::voters(&model.state);
        let majority = quorum::majority(affected.len());
        let condition =
            match resource_limit_condition(model).or_else(|| overload_condition(model)) {
                Some(condition) => condition,
                None => {
                    affected.retain(|pod| has_gaps_only_for_scheduler(model, *pod));
                    let is_repeated = |pod: &SlotName| {
                        model
                            .history(*pod)
                            .interruptions
                            .fault_counts(model.clock)
                            .is_some()
                    };
                    // Client checks can fail before there have been enough gaps in service to count as
                    // repeated, so failed checks are evidence too.
                    let has_failed_check = model
                        .pods()
                        .any(|pod| evidence::failed_client_check(model, pod).is_some());
                    let has_repeated_gaps = affected.iter().any(is_repeated);
                    let is_widespread = has_failed_check && affected.len() >= majority;
                    if !has_repeated_gaps && !is_widespread {
                        return None;
                    }
                    packet_loss_condition(&affected)
                }
            };
        Some(HostTrouble {
            condition,
            affects_majority: affected.len() >= majority,
            affected,
        })
    }

    pub(super) fn affects(&self, pod: SlotName) -> bool {
        self.affected.contains(&pod)
    }

    pub(super) fn affects_majority(&self) -> bool {
        self.affects_majority
    }

    /// Whether the trouble on the scheduler's host explains why the member does not respond. It
    /// does not if the member is independently confirmed to be down.
    pub(super) fn explains_silence(&self, model: &Assessment<'_>, pod: SlotName) -> bool {
        self.affects(pod)
            && model.status(pod).gap().is_some()
            && !model.is_confirmed_down(pod)
    }

    /// Whether the trouble on the scheduler's host explains `outage`. It cannot explain a
    /// `shut_out` condition with the verdict `down`, which means that a member or an executor sees
    /// the outage too.
    pub(super) fn explains_outage(&self, outage: &Condition) -> bool {
        self.affects_majority
            && outage.code == Code::ShutOut
            && outage.impact != Verdict::Down
    }

    fn condition(&self, model: &Assessment<'_>) -> Condition {
        let detail = |pod: &SlotName| {
            if model.status(*pod).is_fault() && self.explains_silence(model, *pod) {
                return Some(failing::condition(model, *pod).labelled_cause());
            }
            Some(evidence::failed_client_check(model, *pod)?.labelled_cause())
        };
        let details = self.affected.iter().filter_map(detail).collect();
        let mut condition = self.condition.clone();
        condition.details = details;
        // While the scheduler's checks fail, the members are not known to be healthy.
        condition.impact = Verdict::Degraded;
        condition
    }
}

/// Whether the member's executor saw it serve throughout all the gaps in service that the scheduler
/// observed.
pub(super) fn has_gaps_only_for_scheduler(model: &Model, pod: SlotName) -> bool {
    let interruptions = &model.history(pod).interruptions;
    links::served_executor_during(model, pod)
        .is_some_and(|period| interruptions.are_gaps_within(&period, model.clock))
}

fn condition(cause: String, remedy: Remedy) -> Condition {
    Condition::of_service(Code::SchedulerHost, cause).with_remedies([remedy])
}

fn resource_limit_condition(model: &Model) -> Option<Condition> {
    let (at, error) = model.observed.host.error.as_ref()?;
    if model.clock.since(*at) > HOST_ERROR_TTL {
        return None;
    }
    let cause = format!("the scheduler cannot open connections to the members: {error}");
    let remedy = Remedy::manual(
        "Raise that limit on the scheduler's host, or restart the scheduler. The members keep running",
    );
    Some(condition(cause, remedy))
}

/// Reports that the scheduler is overloaded. A single discarded probe is no fault, so this is
/// reported only once a member has gone unchecked for a long time.
fn overload_condition(model: &Assessment<'_>) -> Option<Condition> {
    let is_recent =
        model.clock.since(model.observed.host.overloaded_at?) <= HOST_ERROR_TTL;
    let has_gap = model
        .pods()
        .any(|pod| model.status(pod).gap() == Some(ObservationGap::NoAnswer));
    let remedy = Remedy::manual(
        "Reduce the requests to the scheduler's API, or give the scheduler more CPU. The members keep running",
    );
    let cause = "the scheduler is overloaded, and cannot check the members in time";
    (is_recent && has_gap).then(|| condition(cause.to_owned(), remedy))
}

/// Reports that the scheduler's process was recently suspended. Such a pause causes no symptoms for
/// the members, because the checks that span it are discarded.
fn suspension_condition(model: &Model) -> Option<Condition> {
    let host = &model.observed.host;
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

fn packet_loss_condition(pods: &[SlotName]) -> Condition {
    let names: Vec<String> = pods.iter().map(SlotName::to_string).collect();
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
