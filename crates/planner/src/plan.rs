//! The order of one turn.

use std::time::Duration;

use crate::changes::{
    self, authentication, corruption, decommission, defragment, downgrade, pause,
    planned_maintenance, replace, restart, restore, rotate_ca, stuck_learner, uninstall,
    update, verification,
};
use crate::commands::finished;
use crate::floor::stopping;
use crate::health::{alarms, member_status};
use crate::members::{
    birth, by_hand, ended_launches, joining, launching, newest_data, own_places, recipe,
    reconciling,
};
use crate::model::Model;
use crate::model::observed::MesosLink;
use crate::model::time::Turn;
use crate::offers;
use crate::places::{giving_back, placing, reserving, surplus};
use crate::procedure::rolling;
use crate::turn::decision::Decision;
use crate::turn::draft::Draft;
use crate::view::explain;
use crate::words::WaitingReason;

/// The event loop plans at least this often. So a forgotten timer costs seconds and not a
/// whole night.
const PLAN_AT_LEAST_EVERY: Duration = Duration::from_secs(5);

/// Compares what is wanted, recorded, observed and in flight, and returns the next safe
/// effects.
///
/// It does not matter which event came last. The same input always gives the same answer.
/// When every member is healthy and nothing else is wanted, there are no effects.
pub fn plan(model: &Model, turn: &Turn) -> Decision {
    let mut draft = Draft::new(model, turn, member_status::of_all(model));
    draft.wake_in(PLAN_AT_LEAST_EVERY);
    if uninstall::is_complete(&mut draft) {
        return draft.finish();
    }
    let is_uninstalled = uninstall::is_asked(model);
    for index in draft.wanted_pods().filter(|_| !is_uninstalled) {
        draft.seat_mut(index);
    }
    by_hand::note_unmanaged(&mut draft);
    if let MesosLink::Disconnected { why } = &model.observed.mesos {
        // Without the master it is not known which tasks run, so the planner only
        // reports.
        let not_adopted = model.observed.not_adopted.clone();
        draft.service_waiting = Some(match not_adopted {
            Some(why) => WaitingReason::NotAdopted { why },
            None => waits!(NotConnected, "not connected to a Mesos master: {why}"),
        });
        explain::explain(&mut draft);
        return draft.finish();
    }
    reconciling::ask_about_tasks(&mut draft);
    reconciling::kill_strays(&mut draft);
    if is_uninstalled {
        uninstall::remove_service(&mut draft);
        offers::settle(&mut draft);
        return draft.finish();
    }
    // First, the record is updated with what has happened to the pods.
    newest_data::choose(&mut draft);
    recipe::adopt_recipes(&mut draft);
    recipe::forget_failures(&mut draft);
    // This comes before a lost founder is noticed, so that a cluster with quorum is never
    // given up.
    birth::look_for_quorum(&mut draft);
    own_places::look_for_own_places(&mut draft);
    reserving::look_for_reserved(&mut draft);
    ended_launches::settle(&mut draft);
    birth::settle_lost_founders(&mut draft);
    birth::settle_moved_founders(&mut draft);
    ended_launches::note_healthy_pods(&mut draft);
    finished::forget_completed(&mut draft);
    giving_back::give_back_places(&mut draft);
    surplus::give_back_surplus(&mut draft);
    restore::go_on(&mut draft);
    replace::take_back(&mut draft);
    birth::clear_failed_birth(&mut draft);
    // Then the changes, the most urgent first.
    stopping::finish_stops(&mut draft);
    joining::change_one_member(&mut draft);
    by_hand::stop_former_members(&mut draft);
    alarms::disarm_those_of_former_members(&mut draft);
    downgrade::cancel_if_unwanted(&mut draft);
    corruption::exchange_corrupt_members(&mut draft);
    stuck_learner::exchange_stuck_learners(&mut draft);
    stuck_learner::leave_unsuitable_places(&mut draft);
    replace::replace_what_is_down_for_long(&mut draft);
    planned_maintenance::leave_agents(&mut draft);
    replace::replace_members(&mut draft);
    decommission::remove_decommissioned_pods(&mut draft);
    pause::stop_paused_and_resumed(&mut draft);
    restart::restart_one_pod(&mut draft);
    authentication::switch(&mut draft);
    rotate_ca::go_on(&mut draft);
    update::watch(&mut draft);
    let due = changes::all_due(&draft);
    rolling::restart_one_pod(&mut draft, due);
    defragment::maintain(&mut draft);
    alarms::disarm_where_there_is_room(&mut draft);
    alarms::explain_full_databases(&mut draft);
    placing::place_pods(&mut draft);
    birth::fix_founders(&mut draft);
    launching::launch_pods(&mut draft);
    verification::launch(&mut draft);
    explain::explain(&mut draft);
    offers::settle(&mut draft);
    draft.finish()
}
