//! Previews what starting the scheduler with given options would change. The `plan-update` command
//! and standby schedulers use this.

use etcd_config::{Change, ChangeClass, OptionRow, find_option};
use etcd_launch::{EtcdVersion, SlotName};
use etcd_planner::changes::rollout;
use etcd_planner::model::programs::Programs;
use etcd_planner::model::state::{Slot, TargetId};
use etcd_planner::{Model, restart_order};

use super::stored_service::StoredService;
use crate::adapters::store::{Store, StoreError};
use crate::controllers::options::start_options::StartOptions;
use crate::controllers::options::stored::options_of;
use crate::controllers::options::unreadable;
use crate::options_gate::{InspectionFindings, OptionRefusals};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Preview {
    pub(crate) changes: Vec<Change>,
    /// The binaries of the current target.
    pub(crate) current_binaries: Programs,
    /// The binaries that the started scheduler would roll out.
    pub(crate) new_binaries: Programs,
    /// The etcd versions that the members would go through. See [`Model::upgrade_path`].
    pub(crate) upgrade_path: Vec<EtcdVersion>,
    /// The members that would be restarted or replaced, in restart order. The flag is true if the
    /// member's task is known to be running.
    pub(crate) members: Vec<(SlotName, bool)>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PreviewError {
    #[error(transparent)]
    Refused(OptionRefusals),
    #[error("{}", unreadable::ADVICE)]
    NoStoredOptions,
}

/// Returns what starting the scheduler with these options would change, or why the options would
/// not be applied. The outer error is a failure of the state store.
pub(crate) fn preview(
    store: &Store,
    start_options: &StartOptions,
    findings: &InspectionFindings,
) -> Result<Result<Preview, PreviewError>, StoreError> {
    let Some(service) = StoredService::read(store, start_options, &findings.binaries)?
    else {
        return Ok(Err(PreviewError::NoStoredOptions));
    };
    let (Some(stored), Some(current)) = (&service.target, &service.current) else {
        return Ok(Err(PreviewError::NoStoredOptions));
    };
    let permit = match service.validate(findings) {
        Ok(permit) => permit,
        Err(refusals) => return Ok(Err(PreviewError::Refused(refusals))),
    };
    let proposed = permit.configuration();
    let mut changes = permit.changes().to_vec();
    changes.extend(stored.new_defaults_in(&proposed.options));
    if let Some((stored_options, _)) = options_of(stored) {
        let mut in_place_of_new_defaults =
            etcd_config::changes(&stored_options, &current.options);
        in_place_of_new_defaults.retain(|change| !changes.contains(change));
        changes.extend(in_place_of_new_defaults);
    }
    if proposed.final_binaries == current.final_binaries {
        // The same binaries only come from another location, which affects the scheduler but no
        // member.
        for change in changes.iter_mut().filter(|change| names_a_binary(change)) {
            change.class = ChangeClass::Scheduler;
        }
    }
    // The model gets a different target ID, because the planner tries a new target again on members
    // where the previous target has failed.
    let model = Model::new(
        TargetId(String::new()),
        permit.target().clone(),
        service.state.clone(),
    );
    Ok(Ok(Preview {
        changes,
        current_binaries: current.final_binaries.clone(),
        new_binaries: proposed.final_binaries.clone(),
        upgrade_path: model.upgrade_path(),
        members: affected_members(&model),
    }))
}

/// Whether the changed option specifies where a binary comes from.
fn names_a_binary(change: &Change) -> bool {
    find_option(change.option).is_some_and(OptionRow::names_a_binary)
}

/// Returns the members that would be restarted or replaced, in restart order, each with whether its
/// task is known to be running.
fn affected_members(model: &Model) -> Vec<(SlotName, bool)> {
    let members = rollout::preview_offline(model).members;
    let mut pods: Vec<SlotName> = members.iter().map(|member| member.pod).collect();
    let order = restart_order(model);
    // Pods that the change adds have no slot yet, so they are sorted last.
    pods.sort_by_key(|pod| {
        order
            .iter()
            .position(|other| other == pod)
            .unwrap_or(order.len())
    });
    let runs = |pod| model.state.slots().get(pod).is_some_and(Slot::runs);
    pods.into_iter().map(|pod| (pod, runs(pod))).collect()
}
