//! What a start would change, found out without one.

use etcd_config::{Change, ChangeClass, OptionRow, find_option};
use etcd_launch::SlotName;
use etcd_planner::changes::rollout;
use etcd_planner::model::programs::Programs;
use etcd_planner::model::state::{Slot, TargetId};
use etcd_planner::{Model, PersistedState, Target, restart_order};

use super::{Found, NotProposed, Started, options_of};
use crate::adapters::store::{Store, StoreError};
use crate::controllers::options::etcd_choice::Served;
use crate::controllers::options::target::target;

/// What a start would change.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Preview {
    /// The options that differ.
    pub(crate) changes: Vec<Change>,
    /// The programs of the present target.
    pub(crate) present: Programs,
    /// Those that the start would bring.
    pub(crate) wanted: Programs,
    /// Members that would be restarted or exchanged for it, and whether a task of
    /// theirs is known to run; those without one first, as it would be.
    pub(crate) members: Vec<(SlotName, bool)>,
}

/// What a start would change, or why it would not.
///
/// # Errors
///
/// When the store cannot be read.
pub(crate) fn preview(
    store: &Store,
    started: &Started,
    served: &Served,
) -> Result<Result<Preview, NotProposed>, StoreError> {
    let Some(found) = Found::read(store, started, served)? else {
        return Ok(Err(NotProposed::PresentUnknown));
    };
    let (Some(stored), Some((old, _))) = (&found.target, found.stored_options()) else {
        return Ok(Err(NotProposed::PresentUnknown));
    };
    let judged = found.judge(&old, &old, served);
    if !judged.refusals.is_empty() {
        return Ok(Err(NotProposed::Refused(judged.refusals)));
    }
    let mut changes = judged.changes;
    changes.extend(stored.new_defaults_in(&judged.options));
    // What the operator sets in place of a new default.
    if let Some((unchanged, _)) = options_of(stored) {
        let mut set = etcd_config::changes(&unchanged, &old);
        set.retain(|change| !changes.contains(change));
        changes.extend(set);
    }
    let (state, present) = (found.state, found.programs);
    let wanted = served.programs.clone();
    if wanted == present {
        // The same programs from elsewhere.
        for change in changes.iter_mut().filter(|it| names_a_program(it)) {
            change.class = ChangeClass::Scheduler;
        }
    }
    let members = affected(state, &changes, target(&judged.options, wanted.clone()));
    Ok(Ok(Preview {
        changes,
        present,
        wanted,
        members,
    }))
}

/// Whether an option says where a program comes from.
fn names_a_program(change: &Change) -> bool {
    find_option(change.option).is_some_and(OptionRow::names_a_binary)
}

/// Who would be restarted or exchanged, and whether a task of theirs is known to run.
pub(crate) fn affected(
    state: PersistedState,
    _changes: &[Change],
    target: Target,
) -> Vec<(SlotName, bool)> {
    // Under another ID, since a new target is tried again where the last one has failed.
    let model = Model::new(TargetId(String::new()), target, state);
    let members = rollout::predict(&model).members;
    let mut pods: Vec<SlotName> = members.iter().map(|member| member.pod).collect();
    let order = restart_order(&model);
    // Added pods have no slot yet, and come last.
    pods.sort_by_key(|pod| {
        order
            .iter()
            .position(|other| other == pod)
            .unwrap_or(order.len())
    });
    let runs = |pod| model.state.slots().get(pod).is_some_and(Slot::runs);
    pods.into_iter().map(|pod| (pod, runs(pod))).collect()
}
