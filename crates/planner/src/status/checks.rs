//! The list of all checks. Each finds the conditions of one topic, and knows nothing of the other checks' results.

mod access;
pub(super) mod backups;
mod certificates;
mod clocks;
mod control;
mod database;
mod etcd;
mod evidence;
mod failed_update;
pub(super) mod failing;
mod flapping;
mod members;
mod notes;
mod notices;
pub(super) mod open_files;
mod other_clusters;
mod outage;
pub(super) mod overdue;
mod rebuild;
mod refusals;
mod replace_after;
mod replaced_data;
mod risks;
pub(super) mod role;
mod scheduler;
pub(super) mod scheduler_host;
mod settings;
mod setup;
mod slow_disks;
mod standbys;
mod waiting;

use etcd_conditions::{Action, Code, Condition, Remedy};

use self::Check::{Always, Components, Managed, Trusted};
use super::facts::ComponentFacts;
use super::input::{Control, Input};
use crate::model::assessment::Assessment;

/// A status check. The variant determines when the check runs, so that it never reports from
/// invalid premises.
enum Check {
    Always(fn(&Input<'_>) -> Vec<Condition>),
    /// A check that relies on the persisted state, and runs only if that state is known to be
    /// current.
    Trusted(fn(&Input<'_>) -> Vec<Condition>),
    /// A check that runs only if the persisted state is current and the members are expected to
    /// run.
    Managed(fn(&Input<'_>) -> Vec<Condition>),
    /// A check that needs the facts of the scheduler's components. It runs only for operators'
    /// requests, because only they collect those facts.
    Components(fn(&Assessment<'_>, &ComponentFacts) -> Vec<Condition>),
}

/// All checks, in the order in which they run. Conditions with the same code and subject are shown
/// in this order.
const CHECKS: &[Check] = &[
    Always(waiting::service_conditions),
    Always(control::conditions),
    Managed(outage::conditions),
    Managed(|input| Vec::from_iter(database::no_space_condition(input.model))),
    Managed(|input| risks::inconsistent_data(input.model)),
    Managed(|input| clocks::conditions(input.model)),
    Managed(|input| flapping::conditions(input.model)),
    Managed(|input| replace_after::conditions(input.model)),
    Managed(|input| Vec::from_iter(failed_update::condition(input.model))),
    Managed(|input| Vec::from_iter(evidence::disputed_member_list(input.model))),
    Managed(|input| settings::conditions(input.model)),
    Managed(|input| risks::conditions(input.model)),
    Managed(waiting::retained_volume_conditions),
    Trusted(|input| refusals::conditions(input.model).collect()),
    Always(waiting::pod_conditions),
    Managed(waiting::plan_conditions),
    Managed(members::conditions),
    Managed(scheduler_host::conditions),
    Trusted(notices::conditions),
    Always(scheduler::event_loop_conditions),
    Components(|_, facts| scheduler::process_conditions(facts)),
    Components(|_, facts| certificates::scheduler_conditions(facts)),
    Components(|_, facts| access::conditions(facts)),
    Components(backups::conditions),
    Components(|model, _| database::reported_errors(model)),
    Components(|model, _| Vec::from_iter(database::near_quota(model))),
    Components(|model, _| certificates::renewal_warnings(model)),
    Components(|model, facts| etcd::conditions(model, facts)),
    Components(|model, facts| slow_disks::conditions(model, facts)),
    Components(|model, facts| rebuild::conditions(model, facts)),
    Components(|model, facts| role::conditions(model, facts)),
    Components(|_, facts| standbys::conditions(facts)),
    Components(|model, facts| setup::conditions(model, facts)),
];

/// Returns what the checks find, the most urgent first. A fault that two checks find is listed once.
pub(super) fn run(input: &Input<'_>) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for check in CHECKS {
        conditions.extend(match (check, &input.facts.components) {
            (Always(check), _) => check(input),
            (Trusted(check), _) if input.control.is_state_trusted() => check(input),
            (Managed(check), _) if input.control == Control::Managed => check(input),
            (Components(check), Some(facts)) => check(input.model, facts),
            _ => continue,
        });
    }
    sort_by_urgency(&mut conditions);
    conditions.dedup_by(|later, first| {
        later.is_work_or_health()
            && (later.code, &later.subject, &later.cause)
                == (first.code, &first.subject, &first.cause)
    });
    conditions
}

pub(super) fn sort_by_urgency(conditions: &mut [Condition]) {
    conditions.sort_by(|one, other| {
        (one.code, &one.subject).cmp(&(other.code, &other.subject))
    });
}

/// A condition of the service that one command fixes.
fn fixable_condition(code: Code, cause: impl Into<String>, fix: Action) -> Condition {
    Condition::of_service(code, cause).with_remedies([Remedy::command("Run", fix)])
}
