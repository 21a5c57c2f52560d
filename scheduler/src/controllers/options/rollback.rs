//! Determines how to roll back a failed update to the last options that all members ran.
//!
//! Undoing only the last change may not be enough, because the options before that change can
//! contain the failed value too. `update cancel` and the next step that `status` suggests both come
//! from [`after_failure`], so `status` suggests the command only if it can roll back.

mod cancelled_upgrade;

use etcd_config::{
    Change, GivenOptions, OptionRow, Options, changes, find_option, hide_url_passwords,
};
use etcd_launch::TlsStage;
use etcd_planner::changes::rollout;
use etcd_planner::model::state::{PreviousTargets, Slot, TargetId};
use etcd_planner::status::facts::ManualRollback;
use etcd_planner::{Model, PersistedState, Target, has_failed_update};
use serde_json::Value;

use self::cancelled_upgrade::{VersionAfterCancel, is_upgrade_by_version};
use super::start_options::StartOptions;
use super::stored::options_of;
use crate::adapters::store::{Store, StoreError, StoredTarget};
use crate::options_gate::is_service_option;
use crate::options_gate::transitions::removes_no_voter;

/// How a failed update is undone.
#[derive(Debug, PartialEq)]
pub(crate) enum Rollback {
    /// `update cancel` rolls the update back by replacing the current options with this options
    /// file.
    Cancel(Value),
    /// `update cancel` cannot roll the update back, so the operator has to do it by hand.
    Manual(ManualRollback),
}

impl Rollback {
    /// Returns what the operator has to do instead of `update cancel`, or `None` if that command
    /// can roll back.
    pub(crate) fn manual(&self) -> Option<&ManualRollback> {
        match self {
            Rollback::Cancel(_) => None,
            Rollback::Manual(manual) => Some(manual),
        }
    }
}

/// Returns the targets that `update cancel` can return to after the target `new` has replaced the
/// target of the model `model_before`.
pub(crate) fn previous_targets(
    store: &Store,
    model_before: &Model,
    new: &TargetId,
) -> Result<PreviousTargets, StoreError> {
    let (old, previous) = (
        &model_before.target_id,
        model_before.state.previous_targets(),
    );
    if old == new {
        return Ok(previous.clone());
    }
    let has_failed = has_failed_update(model_before);
    let rollback_point = if !has_failed && is_rolled_out(model_before) {
        Some(old.clone())
    } else {
        previous.rollback_point.clone()
    };
    let before_last_change = match &rollback_point {
        // A cancel must not return to the target that has failed, so the rollback point counts as
        // the old target.
        Some(point) if has_failed => store.target_before_last_change(None, point, new)?,
        // A scale-in counts as a change even if it returns to the earlier options. It is not a
        // rollback, because `update cancel` never removes a voter.
        _ if is_scale_in(store, model_before, new)? => {
            store.target_before_last_change(None, old, new)?
        }
        _ => store.target_before_last_change(
            previous.before_last_change.as_ref(),
            old,
            new,
        )?,
    };
    let is_rollback = match store.target(new)? {
        Some(stored) => is_rollback(
            store,
            &model_before.state,
            &model_before.target,
            &stored.target,
        )?,
        None => false,
    };
    Ok(PreviousTargets {
        rollback_point,
        before_last_change,
        is_rollback,
    })
}

/// Whether the target `proposed` returns the members to the settings that all of them ran before
/// `current`, or continues such a rollback. This compares the targets, because on DC/OS a cancel
/// arrives as a scheduler restart like any other update.
pub(crate) fn is_rollback(
    store: &Store,
    state: &PersistedState,
    current: &Target,
    proposed: &Target,
) -> Result<bool, StoreError> {
    let previous = state.previous_targets();
    if previous.is_rollback && has_same_member_settings(current, proposed) {
        return Ok(true);
    }
    let Some(rollback_point) = &previous.rollback_point else {
        return Ok(false);
    };
    let rollback_target = store.target(rollback_point)?;
    Ok(rollback_target
        .is_some_and(|stored| has_same_member_settings(&stored.target, proposed)))
}

/// Whether a member that runs with one target needs no update for the other. The TLS stage is
/// ignored, because switching TLS on or off has its own approval.
fn has_same_member_settings(one: &Target, other: &Target) -> bool {
    one.launch_config(TlsStage::Off) == other.launch_config(TlsStage::Off)
        && (one.needs, &one.disk, &one.network, &one.user)
            == (other.needs, &other.disk, &other.network, &other.user)
}

fn is_scale_in(
    store: &Store,
    model_before: &Model,
    new: &TargetId,
) -> Result<bool, StoreError> {
    let members = store.target(new)?.map(|stored| stored.target.members);
    Ok(members.is_some_and(|members| {
        members < model_before.target.members
            && !removes_no_voter(&model_before.state, members.into())
    }))
}

/// Whether the cluster has formed and all members run the current target. A TLS switch that is
/// waiting for the clients counts as rolled out, because clients may already rely on it.
fn is_rolled_out(model: &Model) -> bool {
    let slots = || model.state.slots().values();
    let all_at_stage = |stage| {
        slots().all(|slot| {
            slot.last_launch_config()
                .is_some_and(|launch_config| launch_config.tls == stage)
        })
    };
    let mut model = model.clone();
    if let Some(stage) = [TlsStage::Prepared, TlsStage::Peers]
        .into_iter()
        .find(|stage| all_at_stage(*stage))
    {
        model.target.tls = stage;
    }
    model.state.cluster().is_formed()
        && !slots().any(is_trying_new_options)
        && rollout::preview_offline(&model).members.is_empty()
}

/// Whether the slot's member has been given new options, and has not yet proved that it is healthy
/// with them.
fn is_trying_new_options(slot: &Slot) -> bool {
    let updating = slot.update_attempt();
    updating.is_some_and(|updating| {
        slot.is_moved_by_update()
            || updating.previous_config.as_ref() != slot.launch_config()
    })
}

/// Returns the last options that all members ran, if the update to the current target is running or
/// has failed. Returns `None` if the update has completed.
pub(crate) fn options_before_update(
    store: &Store,
    model: &Model,
) -> Result<Option<Options>, StoreError> {
    let state = &model.state;
    // A member that an operator has skipped differs from the target permanently. So an update
    // counts as running only if its operation is still running too.
    let is_running = state
        .operations()
        .running()
        .any(|operation| operation.update().is_some());
    let rollout = rollout::preview_offline(model);
    let has_work = !state.cluster().is_formed()
        || state.slots().values().any(is_trying_new_options)
        || !rollout.members.is_empty()
        || !rollout.added.is_empty();
    if !has_failed_update(model) && !(is_running && has_work) {
        return Ok(None);
    }
    let previous = state.previous_targets();
    match previous
        .rollback_point
        .as_ref()
        .or(previous.before_last_change.as_ref())
    {
        Some(target) => store.options(target),
        None => Ok(None),
    }
}

/// Returns the result of [`after_failure`] for `status`. An error of the state store is only
/// logged, because missing advice must not fail a scheduler start or an accepted change.
pub(crate) fn advice_for_status(
    store: &Store,
    start_options: &StartOptions,
    state: &PersistedState,
) -> Rollback {
    after_failure(store, start_options, state).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the previous options");
        Rollback::Manual(ManualRollback::Unknown)
    })
}

/// Whether an etcd upgrade that a change of `etcd.version` has started is still in progress.
/// `update cancel` can stop such an upgrade even though nothing has failed.
pub(crate) fn is_upgrading_by_version(
    store: &Store,
    state: &PersistedState,
) -> Result<bool, StoreError> {
    let Some(point) = &state.previous_targets().rollback_point else {
        return Ok(false);
    };
    let Some((current, previous)) =
        store.target(state.target())?.zip(store.target(point)?)
    else {
        return Ok(false);
    };
    let final_binaries = current.target.final_binaries();
    let has_members_left = state
        .launch_configs_in_use()
        .any(|config| !config.program.has_same_etcd(final_binaries));
    Ok(has_members_left
        && !state.previous_targets().is_rollback
        && is_upgrade_by_version(&current, &previous))
}

/// Returns how to roll back the update to the current target in case that update fails.
pub(crate) fn after_failure(
    store: &Store,
    start_options: &StartOptions,
    state: &PersistedState,
) -> Result<Rollback, StoreError> {
    let previous = match &state.previous_targets().rollback_point {
        Some(point) => store.target(point)?,
        None => None,
    };
    let Some((previous, failed)) = previous.zip(store.target(state.target())?) else {
        // There is no rollback point: the members have never all run the same target, or they last
        // did so under a release before 1.7.0.
        let options = store.options_before_last_change(state)?;
        return Ok(
            options.map_or(Rollback::Manual(ManualRollback::Unknown), Rollback::Cancel)
        );
    };
    Ok(choose_rollback(start_options, &failed, &previous, state))
}

fn choose_rollback(
    start_options: &StartOptions,
    failed: &StoredTarget,
    previous: &StoredTarget,
    state: &PersistedState,
) -> Rollback {
    let (Some((failed_options, failed_given)), Some((mut options, mut given))) =
        (options_of(failed), options_of(previous))
    else {
        return Rollback::Manual(ManualRollback::Unknown);
    };
    let is_on_dcos = start_options.marathon.app.is_some();
    let (new, old) = (
        failed.target.final_binaries(),
        previous.target.final_binaries(),
    );
    let has_other_executor = new.executor != old.executor;
    let has_other_etcd = !new.has_same_etcd(old);
    let is_by_version = is_upgrade_by_version(failed, previous);
    if is_by_version {
        match cancelled_upgrade::version_after_cancel(failed, previous, state) {
            VersionAfterCancel::Previous => {}
            VersionAfterCancel::Explicit(version) => {
                options = options.with(&failed_options, OptionRow::is_etcd_source);
                options.etcd.version = Some(version);
                let etcd = GivenOptions::beside_defaults(&etcd_source(&options));
                given = etcd.onto(&given.only(|row| !row.is_etcd_source()));
            }
            VersionAfterCancel::NeedsDowngrade(version) => {
                return Rollback::Manual(ManualRollback::SetEtcd(vec![(
                    "etcd.version".to_owned(),
                    version,
                )]));
            }
        }
    }
    let names_other_etcd = etcd_source(&failed_options) != etcd_source(&options);
    let came_with_package = has_other_executor
        && !is_by_version
        && is_etcd_of_package(start_options, &failed_options);
    let reverts_etcd = has_other_etcd && names_other_etcd && !came_with_package;
    if reverts_etcd && is_on_dcos && (!is_by_version || options.etcd.uri.is_some()) {
        // `update cancel` would send the old values to DC/OS as explicit options. That would pin
        // the package's etcd for all later package versions, so the operator has to set the etcd
        // options by hand.
        return Rollback::Manual(ManualRollback::SetEtcd(etcd_settings(
            start_options,
            &options,
        )));
    }

    // Members that have joined since the rollback point stay, because removing them would be a
    // scale-in.
    let count = options.node.count.get();
    let keeps_count =
        count < failed_options.node.count.get() && !removes_no_voter(state, count);
    let keeps_failed_value = |row: &OptionRow| {
        (row.is_etcd_source() && !reverts_etcd)
            || (row.name == "node.count" && keeps_count)
    };
    let is_reverted = |change: &Change| {
        find_option(change.option).is_some_and(|row| {
            if is_service_option(row) {
                !keeps_failed_value(row)
            } else {
                // An option of the scheduler process can be reverted only on DC/OS, which restarts
                // the scheduler for each update.
                is_on_dcos && !row.names_a_binary() && !row.is_set_by_package()
            }
        })
    };
    let mut reverted = changes(&failed_options, &options);
    reverted.retain(is_reverted);
    // Defaults that a new release has changed are not reverted. Reverting one would set the earlier
    // default as if an operator had chosen it.
    let new_defaults = previous.new_defaults_in(&failed_options);
    reverted.retain(|change| new_defaults.iter().all(|new| new.option != change.option));

    let keeps_new_binaries = has_other_executor || (has_other_etcd && !reverts_etcd);
    let changes_members = reverted
        .iter()
        .any(|change| change.class.restarts_members());
    if keeps_new_binaries && !changes_members {
        return Rollback::Manual(if is_on_dcos {
            ManualRollback::RestorePackage
        } else {
            ManualRollback::RestoreBinaries
        });
    }
    if reverted.is_empty() {
        return Rollback::Manual(ManualRollback::Unknown);
    }
    let given = given
        .only(|row| !keeps_failed_value(row))
        .onto(&failed_given.only(keeps_failed_value));
    Rollback::Cancel(options_file(&given, &options, &reverted))
}

/// Builds the options file for a rollback. It has the `given` options, plus the `reverted` options
/// of the scheduler process, which are never stored among the given options.
fn options_file(given: &GivenOptions, options: &Options, reverted: &[Change]) -> Value {
    let (mut file, values) = (given.to_json(), options.to_json());
    for change in reverted {
        if find_option(change.option).is_some_and(|row| !is_service_option(row))
            && let Some((section, key)) = change.option.split_once('.')
        {
            file[section][key] = values[section][key].clone();
        }
        // Clears `etcd.version` explicitly, because on plain Mesos a request keeps the etcd options
        // that it does not mention.
        if change.option == "etcd.version" && options.etcd.version.is_none() {
            file["etcd"]["version"] = "".into();
        }
    }
    file
}

/// Returns the default options, with only the options that select the etcd binaries taken from
/// `options`.
fn etcd_source(options: &Options) -> Options {
    Options::default().with(options, OptionRow::is_etcd_source)
}

/// Whether `options` select the etcd that comes with the DC/OS package. Packages before 2.1.0
/// passed their own archive as `etcd.uri`.
fn is_etcd_of_package(start_options: &StartOptions, options: &Options) -> bool {
    let package = &start_options.marathon.package_etcds;
    match &options.etcd.uri {
        Some(uri) => package.first().is_some_and(|etcd| etcd.archive.uri == *uri),
        None => !package.is_empty() && options.scheduler.etcd_dir.is_none(),
    }
}

/// Returns the option names and values for `update start --set` that give a DC/OS service the etcd
/// that `options` select.
fn etcd_settings(
    start_options: &StartOptions,
    options: &Options,
) -> Vec<(String, String)> {
    let etcd = &options.etcd;
    let [mut uri, sha256, version] =
        if etcd.uri.is_some() && is_etcd_of_package(start_options, options) {
            Default::default()
        } else {
            [&etcd.uri, &etcd.sha256, &etcd.version]
                .map(|value| value.clone().unwrap_or_default())
        };
    // Hides a URL that may contain a password or a signature, because everyone with read access
    // sees `status`.
    if uri.contains('?') || hide_url_passwords(&uri) != uri {
        uri = "PREVIOUS_URL".to_owned();
    }
    vec![
        ("etcd.uri".to_owned(), uri),
        ("etcd.sha256".to_owned(), sha256),
        ("etcd.version".to_owned(), version),
    ]
}

#[cfg(test)]
mod tests;
