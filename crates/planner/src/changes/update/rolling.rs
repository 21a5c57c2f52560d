//! Rolling restarts, which go through the members one at a time.
//!
//! The [`LaunchConfig`] is the configuration that a member runs with. It is persisted per pod, and
//! changes only when the member is asked to stop for the update. So a member that crashes during an
//! update restarts with its old launch configuration, and a bad change reaches only one member.

use etcd_launch::SlotName;

use super::trial::{self, TrialPermit, Tried};
use super::{Method, apply, failure, method, moving};
use crate::changes::pause;
use crate::health::{alarms, assess, member_list, member_status, quorum};
use crate::members::launch_config;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::member_status::ObservationGap;
use crate::model::overrides::PlanName;
use crate::model::state::{PersistedState, Slot, StopCause, UpdateInput, UpdateRestart};
use crate::model::target::LaunchConfig;
use crate::placement::{amounts, spare_copy};
use crate::procedure::{PodAction, Procedure};
use crate::quorum_guard::{draining, stopping};
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

/// A pod that has to be restarted.
pub(crate) struct PendingRestart {
    pub(crate) pod: SlotName,
    pub(crate) plan: PlanName,
    pub(crate) procedure: &'static dyn Procedure,
}

/// Takes the next step of the pending rolling restarts, which affects at most one pod.
pub(crate) fn restart_one_pod(draft: &mut Draft<'_>, mut due: Vec<PendingRestart>) {
    let mut pods = draft.slot_names().into_iter();
    if let Some(stopping_pod) = pods.find(|pod| is_stopping(draft.slot(*pod))) {
        queue_behind(draft, &due, stopping_pod);
        stopping::stop(draft, stopping_pod, StopCause::Roll);
        return;
    }
    due.retain(|due| match operator_hold(draft, due) {
        Some(reason) => {
            draft.wait(due.pod, reason);
            false
        }
        None => true,
    });
    if let Some(unprobed) = draft
        .model
        .pods()
        .find(|pod| awaits_first_probe(draft, *pod))
    {
        // Wait for the first probe of every member, because the restart order depends on each
        // member's health and on which member leads.
        for due in &due {
            let why = Cause::NotProbedYet(unprobed);
            draft.poll(due.pod, WaitingReason::WaitingForOthers { why });
        }
        return;
    }
    let Some(next) = due
        .iter()
        .min_by_key(|due| restart_sort_key(draft.model, &draft.state, due.pod))
    else {
        return;
    };
    let (pod_to_restart, plan, procedure) = (next.pod, next.plan, next.procedure);
    queue_behind(draft, &due, pod_to_restart);
    if draft
        .status(pod_to_restart)
        .gap()
        .is_some_and(ObservationGap::is_transient)
    {
        // Wait until the member's health is clear. Unhealthy members restart first and without
        // waiting for the others, which must not happen to a healthy member because of one missed
        // probe or an election.
        let why = Cause::NotHealthy(pod_to_restart);
        return draft.poll(pod_to_restart, WaitingReason::WaitingForOthers { why });
    }
    let launch_config =
        procedure.launch_config(draft.model, &draft.state, draft.slot(pod_to_restart));
    // Start the trial run of the new configuration early. It takes some seconds, during which the
    // other members can settle.
    let mut trial_result =
        trial::run_trial(draft, pod_to_restart, plan, launch_config.as_ref());
    let mut trial_pod = pod_to_restart;
    if !matches!(trial_result, Tried::Refused(_))
        && let Some(other) =
            trial::try_certificates_of_others(draft, pod_to_restart, &due)
    {
        (trial_pod, trial_result) = other;
        if !matches!(trial_result, Tried::Refused(_)) {
            draft.wait(
                pod_to_restart,
                WaitingReason::TryingOptions { not_had: None },
            );
        }
    }
    // A member that moves to another reservation keeps serving until its successor has joined, so
    // it is not drained early.
    let moves = plan == PlanName::Update
        && method(draft.model, draft.slot(pod_to_restart)) == Some(Method::Move);
    let stops_soon = !moves && trial_result != Tried::LacksCertificates;
    if let Tried::Refused(why) = trial_result {
        match plan {
            PlanName::Update => {
                let why = Cause::TrialRefused { why };
                failure::reject(draft, trial_pod, &why.to_string());
            }
            // Outside the `update` plan, the trial only checks a certificate that the operator
            // provides. The operator can correct it, so wait instead of failing.
            _ if trial_pod == pod_to_restart => {
                draft.poll(pod_to_restart, WaitingReason::NoCertificates { why })
            }
            _ => {
                let why = format!("on the agent of {trial_pod}, {why}");
                draft.poll(pod_to_restart, WaitingReason::NoCertificates { why });
            }
        }
    } else if let Some(why) = obstacle(draft, pod_to_restart) {
        draft.wait(pod_to_restart, WaitingReason::WaitingForOthers { why });
        if stops_soon {
            draining::begin_while_settling(draft, pod_to_restart);
        }
    } else if let Tried::GoOn(permit) = trial_result {
        match procedure.prepare(draft, pod_to_restart) {
            PodAction::Restart(launch_config) => {
                restart(draft, pod_to_restart, launch_config, permit)
            }
            PodAction::Move => moving::begin(draft, pod_to_restart, permit),
            PodAction::Wait => {}
        }
    } else if stops_soon {
        // Only the trial run is outstanding, and draining the member from load balancers need not
        // wait for it.
        draining::begin_early(draft, pod_to_restart);
    }
}

fn awaits_first_probe(draft: &Draft<'_>, pod: SlotName) -> bool {
    member_status::awaits_first_probe(draft.model, pod)
        || draft.status(pod).gap() == Some(ObservationGap::NotProbedYet)
}

/// Asks the member to stop. Once the stop is permitted, or if the member does not run, persists
/// `launch_config` (if given) for its next launch.
fn restart(
    draft: &mut Draft<'_>,
    index: SlotName,
    launch_config: Option<Box<LaunchConfig>>,
    permit: TrialPermit,
) {
    if draft.slot(index).runs() {
        stopping::stop(draft, index, StopCause::Roll);
    }
    let slot = draft.slot(index);
    let Some(launch_config) = launch_config else {
        return;
    };
    if slot.runs() && !is_stopping(slot) {
        return;
    }
    let restart = UpdateRestart {
        started_at: draft.now(),
        launch_config: *launch_config,
        previous_needs: amounts::begin(draft, index),
    };
    apply(
        draft,
        index,
        UpdateInput::Restart(&permit, Box::new(restart)),
    );
}

/// Whether the pod's task is being stopped as part of a rolling restart or update.
pub(crate) fn is_stopping(slot: &Slot) -> bool {
    let running = slot.running();
    running.is_some_and(|launch| launch.stop_asked == Some(StopCause::Roll))
}

/// The pod that is being restarted, or is restarted next. Paused pods and failed updates do
/// not count.
pub(crate) fn current_or_next_pod(
    draft: &Draft<'_>,
    due: &[PendingRestart],
) -> Option<SlotName> {
    let current_pod = draft.slot_names().into_iter().find(|index| {
        let slot = draft.slot(*index);
        slot.update_attempt().is_some() || is_stopping(slot)
    });
    current_pod.or_else(|| {
        let next = due.iter().find(|due| operator_hold(draft, due).is_none());
        next.map(|due| due.pod)
    })
}

fn queue_behind(draft: &mut Draft<'_>, due: &[PendingRestart], busy: SlotName) {
    for due in due.iter().filter(|due| due.pod != busy) {
        draft.wait(due.pod, WaitingReason::OneAtATime { busy });
    }
}

/// Why an operator has to act before this pod is restarted: a pause, a failed update or a
/// missing approval.
fn operator_hold(draft: &Draft<'_>, due: &PendingRestart) -> Option<WaitingReason> {
    let overrides = draft.state.overrides();
    if let Some(found) = overrides.interruption_over(due.plan, due.pod.current()) {
        return Some(found.into());
    }
    // An operator works in the pod's container.
    if let Some(paused) = pause::why_paused(draft.slot(due.pod)) {
        return Some(paused);
    }
    due.procedure.operator_hold(draft, due.pod)
}

/// Returns the sort key for the restart order. Pods without a running etcd come first, since the
/// others may need them for a quorum. Then come unhealthy members, whose restart costs no
/// availability, then a member that is already drained from load balancers, then followers, and
/// last the leader.
fn restart_sort_key(
    model: &Assessment<'_>,
    state: &PersistedState,
    index: SlotName,
) -> (bool, bool, bool, bool, SlotName) {
    let is_healthy = model.status(index).is_serving();
    let has_etcd = !stopping::runs_no_etcd(model, state, index);
    let leads = quorum::leads(model, state, index);
    let is_backend = draining::back_in_load_balancers_at(model, index).is_none();
    (has_etcd, is_healthy, is_backend, leads, index)
}

/// All pods, in the order in which a restart would go through them at this moment.
pub fn restart_order(model: &Model) -> Vec<SlotName> {
    let model = &assess(model);
    let mut pods: Vec<SlotName> = model.state.slots().names().collect();
    pods.sort_by_cached_key(|pod| restart_sort_key(model, &model.state, *pod));
    pods
}

/// Why a member may not be restarted yet.
fn obstacle(draft: &Draft<'_>, next: SlotName) -> Option<Cause> {
    // Initial members become healthy only together, so they do not wait for each other.
    if !draft.state.cluster().is_formed() {
        return None;
    }
    let mut slots = draft.state.slots().iter();
    // Normally wait for any other member whose update is unfinished. The exception: that member is
    // moving or lacks a leader, while `next` keeps failing. It then depends on `next`, which may
    // need the new options to recover.
    let next_keeps_failing =
        || launch_config::repeated_start_failure(draft, next).is_some();
    let updating = slots.find(|(index, slot)| {
        let is_updating =
            *index != next && slot.votes() && slot.update_attempt().is_some();
        let needs_others = slot.is_to_be_replaced() || lacks_only_a_leader(draft, *index);
        is_updating && !(needs_others && next_keeps_failing())
    });
    if let Some((busy, _)) = updating {
        return Some(Cause::NewOptionsUnproved { busy });
    }

    if let Some(why) = quota_obstacle(draft, next) {
        return Some(why);
    }
    // An unhealthy member need not wait: restarting it costs no availability, and no member can
    // join until it is healthy.
    if !draft.status(next).is_serving() {
        return None;
    }
    if spare_copy::delays_shrinking(draft.model, next) {
        return Some(Cause::SpareCopyMayNotFit { pod: next });
    }
    for index in draft.wanted_pods().chain(draft.slot_names()) {
        let slot = draft.state.slots().get(index);
        let Some(slot) = slot.filter(|slot| slot.votes()) else {
            return Some(if index.is_leaving() {
                Cause::Leaving(index)
            } else {
                Cause::NotVoter(index)
            });
        };
        if slot.restart().is_some() || slot.is_to_be_replaced() {
            return Some(Cause::Restarting(index));
        }
    }
    member_list::unsettled(draft).or_else(|| member_list::lagging(draft.model))
}

/// Whether the member runs with its new launch configuration and responds, but the cluster has no
/// leader.
fn lacks_only_a_leader(draft: &Draft<'_>, index: SlotName) -> bool {
    let slot = draft.slot(index);
    let launch = slot.launch().zip(slot.update_attempt());
    launch.is_some_and(|(launch, updating)| launch.generation > updating.generation)
        && draft.model.responds(index)
        && quorum::leader(draft.model).is_none()
}

/// Returns why the member must not restart if the target lowers the quota to the database's size or
/// below, since etcd would then reject all writes. If the member's size is unknown, the largest
/// size among the voters is used, as all have about the same.
fn quota_obstacle(draft: &Draft<'_>, next: SlotName) -> Option<Cause> {
    let target_quota = draft.model.target.tuning.quota_backend_bytes;
    let current_quota = alarms::quota(draft.slot(next))?;
    let size = |pod| Some(draft.model.readings(pod)?.db_size_bytes());
    let others = || quorum::voters(&draft.state).into_iter().filter_map(size);
    let size = size(next).or_else(|| others().max())?;
    (target_quota < current_quota && size >= target_quota).then(|| {
        Cause::DatabaseExceedsNewQuota {
            pod: next,
            megabytes: alarms::megabytes(size),
            quota_megabytes: alarms::megabytes(target_quota),
        }
    })
}
