//! The order of one turn.

use std::time::Duration;

use crate::changes::lifecycle::{self, adoption, bootstrap, comparison};
use crate::changes::update::rolling;
use crate::changes::volumes::readers;
use crate::changes::{
    self, authentication, corruption, decommission, defragment, downgrade, pause,
    planned_maintenance, replacement, restart, rotate_ca, shutdown, uninstall, update,
    verification,
};
use crate::commands::{finished, operations};
use crate::health::{alarms, assess, history, newer_members};
use crate::members::{
    by_hand, ended_launches, joining, launching, own_places, reconciling,
};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::observed::MesosLink;
use crate::model::time::Turn;
use crate::placement::{giving_back, placing, reserving, surplus};
use crate::quorum_guard::{draining, stopping};
use crate::reconcile::decision::Decision;
use crate::reconcile::draft::Draft;
use crate::waiting::{ServiceFault, WaitingReason};
use crate::{explain, offers};

/// The event loop plans at least this often. So a forgotten timer costs seconds and not a
/// whole night.
const PLAN_AT_LEAST_EVERY: Duration = Duration::from_secs(5);

/// Compares what is wanted, recorded, observed and in flight, and returns the next safe
/// effects.
///
/// It does not matter which event came last. The same input always gives the same answer.
/// When every member is healthy and nothing else is wanted, there are no effects.
pub fn plan(model: &Model, turn: &Turn) -> Decision {
    let model = &assess(model);
    let mut draft = Draft::new(model, turn);
    draft.wake_in(PLAN_AT_LEAST_EVERY);
    decide(&mut draft);
    operations::finish_completed(&mut draft);
    draft.finish()
}

fn decide(draft: &mut Draft<'_>) {
    let model = draft.model;
    if uninstall::is_complete(draft) {
        return;
    }
    let is_uninstalled = uninstall::is_asked(model);
    for index in draft.wanted_pods().filter(|_| !is_uninstalled) {
        draft.slot_mut(index);
    }
    by_hand::note_unmanaged(draft);
    if let MesosLink::Disconnected { why } = &model.observed.mesos {
        report_without_master(draft, why);
        return;
    }
    reconciling::ask_about_tasks(draft);
    if let Some(reason) = outdated_state(model) {
        hold(draft, reason);
        return;
    }
    if !is_uninstalled && let Some(why) = adoption::obstacle(model) {
        hold(draft, WaitingReason::NotAdopted { why });
        return;
    }
    if model.state.is_stopped() {
        shutdown::run_stopped_pass(draft);
        return offers::settle(draft);
    }
    stopping::kill_strays(draft);
    if is_uninstalled {
        uninstall::remove_service(draft);
    } else {
        update_state(draft);
        release_resources(draft);
        recover_cluster(draft);
        continue_started_work(draft);
        if !shutdown::request_backup(draft) {
            replace_members(draft);
            restart_members(draft);
            maintain_databases(draft);
        }
        use_offers(draft);
        explain::explain(draft);
    }
    offers::settle(draft);
}

/// Without the master it is not known which tasks run, so the planner only reports.
fn report_without_master(draft: &mut Draft<'_>, why: &str) {
    draft.service_waiting = Some(match draft.model.observed.not_adopted.clone() {
        Some(why) => WaitingReason::NotAdopted { why },
        None => WaitingReason::NotConnected {
            why: why.to_owned(),
        },
    });
    explain::explain(draft);
}

/// Why the state may be older than the cluster's members.
fn outdated_state(model: &Assessment<'_>) -> Option<WaitingReason> {
    if newer_members::newer_member_tasks(model).next().is_some() {
        return Some(WaitingReason::Fault(ServiceFault::OutdatedState));
    }
    newer_members::awaits_tasks(model).then_some(WaitingReason::AwaitingTaskList)
}

/// Every procedure would act on members and volumes that are no longer what the state says, so the planner only reports.
fn hold(draft: &mut Draft<'_>, reason: WaitingReason) {
    draft.service_waiting = Some(reason);
    explain::explain(draft);
    offers::settle(draft);
}

/// First, so that every later phase sees what has happened to the pods.
fn update_state(draft: &mut Draft<'_>) {
    comparison::advance(draft);
    update::failure::clear_outdated(draft);
    // This comes before a lost initial member is noticed, so that a cluster with quorum is never
    // given up.
    bootstrap::observe_quorum(draft);
    own_places::look_for_own_places(draft);
    reserving::check_reservation_requests(draft);
    ended_launches::handle_ended_launches(draft);
    bootstrap::review_attempt(draft);
    ended_launches::record_healthy_pods(draft);
    finished::forget_completed(draft);
    shutdown::finish_start(draft);
}

/// Before any offer is taken for a member, which may need what is released here.
fn release_resources(draft: &mut Draft<'_>) {
    giving_back::give_back_places(draft);
    surplus::release_surplus(draft);
}

/// Before any work on single members, since it decides whether their cluster stays.
fn recover_cluster(draft: &mut Draft<'_>) {
    lifecycle::advance(draft);
    replacement::roll_back_without_quorum(draft);
    bootstrap::stop_members(draft);
}

/// Before new work, which the guard admits only when no stop or membership change is in progress.
fn continue_started_work(draft: &mut Draft<'_>) {
    stopping::finish_stops(draft);
    draining::end_if_needed(draft);
    joining::change_one_member(draft, replacement::due_removals(draft));
    replacement::observe_membership(draft);
    by_hand::stop_former_members(draft);
    alarms::disarm_those_of_former_members(draft);
    downgrade::cancel_if_unwanted(draft);
    // Before the replacements advance, since it may take back its own.
    update::observe(draft);
}

/// Before restarts: it brings fault tolerance back, and a member that leaves needs no restart. Repairs come first.
fn replace_members(draft: &mut Draft<'_>) {
    corruption::replace_corrupt_members(draft);
    replacement::stuck_learner::replace_stuck_learners(draft);
    replacement::stuck_learner::leave_unsuitable_places(draft);
    history::record_downtime(draft);
    replacement::policy::replace_failed_member(draft);
    planned_maintenance::evacuate_agents(draft);
    replacement::preemption::free_agent_for_repair(draft);
    replacement::advance(draft);
    decommission::remove_decommissioned_pods(draft);
}

/// The first to ask the guard gets its one permit, so an operator's request for a pod precedes the rollouts.
fn restart_members(draft: &mut Draft<'_>) {
    pause::stop_paused_and_resumed(draft);
    restart::restart_one_pod(draft);
    authentication::switch(draft);
    rotate_ca::go_on(draft);

    let due = changes::all_due(draft);
    rolling::restart_one_pod(draft, due);
}

/// After all other work on members, to which it yields.
fn maintain_databases(draft: &mut Draft<'_>) {
    defragment::maintain(draft);
    alarms::disarm_where_there_is_room(draft);
}

/// Last, since the earlier phases decide who is launched, and with what. Members come before readers and a verification.
fn use_offers(draft: &mut Draft<'_>) {
    placing::place_pods(draft);
    bootstrap::begin(draft);
    launching::launch_pods(draft);
    update::failure::reject_failed_resizes(draft);
    readers::advance(draft);
    verification::launch(draft);
}
