//! Queries about the members' launch configurations: which have served or failed, and which one a
//! new member gets.

use etcd_launch::{Phase, SlotName, TlsStage};

use crate::health::links;
use crate::model::Model;
use crate::model::programs::Programs;
use crate::model::state::{EndKind, PersistedState, Slot, UpdateFailure};
use crate::model::target::LaunchConfig;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;

/// After this many failed starts in a row, a launch configuration counts as failed without waiting
/// for the timeout.
pub(crate) const MAX_FAILED_STARTS: u32 = 3;

/// Returns the failure of this slot's update to the current target, or `None` if that update has
/// not failed on this slot.
pub(crate) fn update_failure<'r>(
    model: &Model,
    slot: &'r Slot,
) -> Option<&'r UpdateFailure> {
    let failure = slot.update_failure()?;
    (failure.target == model.target_id).then_some(failure)
}

/// Returns why a member cannot run with its launch configuration, if repeated crashes or failed
/// launches show that before the timeout.
pub(crate) fn repeated_start_failure(draft: &Draft<'_>, pod: SlotName) -> Option<Cause> {
    let slot = draft.slot(pod);
    let report = draft.model.task(pod).and_then(|seen| seen.report.as_ref());
    // A task that Mesos has lost is no evidence against the launch configuration. The timeout still
    // applies.
    let has_failed = slot.last_end().is_some_and(|end| end.kind != EndKind::Gone);
    match report.map(|report| &report.phase) {
        Some(Phase::Crashed { exit, crashes, .. }) if *crashes >= MAX_FAILED_STARTS => {
            let health = links::health_report(draft.model, pod);
            let fatal =
                health.and_then(|(_, report)| report.diagnostics.exit_reason.as_ref());
            Some(Cause::EtcdKeepsExiting {
                crashes: *crashes,
                exit: exit.to_string(),
                fatal_line: fatal.cloned(),
            })
        }
        _ if slot.failures().in_a_row >= MAX_FAILED_STARTS && has_failed => {
            Some(Cause::LaunchesKeepFailing {
                count: slot.failures().in_a_row,
                last: slot.failures().last.clone().unwrap_or_default(),
            })
        }
        _ => None,
    }
}

/// Whether the slot's update in progress changes its TLS stage.
pub(crate) fn is_switching_tls(slot: &Slot) -> bool {
    let previous = slot
        .update_attempt()
        .and_then(|it| it.previous_config.as_ref());
    let stages = previous.zip(slot.launch_config());
    stages.is_some_and(|(previous, next)| previous.tls != next.tls)
}

/// Returns the newest launch configuration with which the slot's member has served, or `None` if
/// none is known.
pub(crate) fn last_working_config(slot: &Slot) -> Option<&LaunchConfig> {
    let has_failed = slot
        .update_failure()
        .is_some_and(|failure| !failure.is_rolled_back());
    match slot.update_attempt() {
        Some(updating) => updating.previous_config.as_ref(),
        None if has_failed => None,
        None => slot.launch_config(),
    }
}

/// Describes for a message what changes for etcd between two launch configurations. `None` if the
/// etcd binary and its options stay the same.
pub(crate) fn describe_change(old: &LaunchConfig, new: &LaunchConfig) -> Option<String> {
    let mut flags = new.tuning.extra_flags.clone();
    flags.retain(|flag| !old.tuning.extra_flags.contains(flag));
    if !flags.is_empty() {
        Some(flags.join(" "))
    } else if !old.program.has_same_etcd(&new.program) {
        Some("another etcd".to_owned())
    } else {
        (old.tuning != new.tuning).then(|| "the new options".to_owned())
    }
}

/// Whether the update still needs an operator's approval: it has a canary strategy, is not a
/// rollback, and the current target has not been approved.
pub(crate) fn lacks_approval(model: &Model, state: &PersistedState) -> bool {
    model.target.update_strategy.has_canary()
        && !state.previous_targets().is_rollback
        && state.overrides().update_approved.as_ref() != Some(&model.target_id)
}

/// Returns the pod on which the update to the current target has failed, and the reason.
pub(crate) fn failed_update_pod<'r>(
    model: &Model,
    state: &'r PersistedState,
) -> Option<(SlotName, &'r str)> {
    let (pod, failure) = state.failed_update(&model.target_id)?;
    Some((pod, &failure.why))
}

/// Whether the update to the current target has failed, and waits for an operator.
#[must_use]
pub fn has_failed_update(model: &Model) -> bool {
    failed_update_pod(model, &model.state).is_some()
}

/// Whether the launch configuration of any voter already has the etcd binary of `etcd`.
pub(crate) fn any_voter_has_etcd(state: &PersistedState, etcd: &Programs) -> bool {
    voter_launch_configs(state)
        .any(|(_, launch_config)| launch_config.program.has_same_etcd(etcd))
}

/// Returns each voter whose launch configuration is known, with that configuration.
pub(crate) fn voter_launch_configs(
    state: &PersistedState,
) -> impl Iterator<Item = (SlotName, &LaunchConfig)> {
    let voters = state.slots().iter().filter(|(_, slot)| slot.votes());
    voters.filter_map(|(index, slot)| Some((index, slot.launch_config()?)))
}

/// Returns `launch_config` for a member that has never run, unless its etcd minor version is older
/// than that of all other voters. In that case, returns the configuration of the voter with the
/// oldest version.
///
/// The cluster version may have been raised when the last older member left, and an older etcd
/// could not join.
pub(crate) fn with_compatible_etcd_version(
    state: &PersistedState,
    pod: SlotName,
    launch_config: LaunchConfig,
) -> LaunchConfig {
    let minor = |launch_config: &LaunchConfig| {
        let version = launch_config.program.version;
        version.map(|version| (version.major, version.minor))
    };
    let others = voter_launch_configs(state).filter(|(other, _)| *other != pod);
    let oldest = others
        .map(|(_, launch_config)| launch_config)
        .filter(|launch_config| minor(launch_config).is_some())
        .min_by_key(|launch_config| launch_config.program.version);
    let is_formed = state.cluster().is_formed();
    match oldest {
        Some(oldest) if is_formed && minor(&launch_config) < minor(oldest) => {
            oldest.clone()
        }
        _ => launch_config,
    }
}

/// Returns the TLS stage with which new members join: that of the voter which is furthest on the
/// way to the target's stage. Every voter is in this stage or the one before it.
pub(crate) fn tls_of_new_members(model: &Model, state: &PersistedState) -> TlsStage {
    let goal = model.target.tls;
    let stages = voter_launch_configs(state).map(|(_, launch_config)| launch_config.tls);
    let furthest = match goal {
        TlsStage::Off => stages.min(),
        _ => stages.max(),
    };
    furthest.unwrap_or(goal)
}

/// Returns the launch configuration for members that have never run. This is the target's, except
/// in a formed cluster where no voter has the target's etcd binary yet: there it is that of the
/// voter with the oldest etcd.
pub(crate) fn launch_config_of_new_members(
    model: &Model,
    state: &PersistedState,
) -> LaunchConfig {
    let target_config = model.target.launch_config(tls_of_new_members(model, state));
    let is_formed = state.cluster().is_formed();
    let others = voter_launch_configs(state).map(|(_, launch_config)| launch_config);
    match others.min_by_key(|launch_config| launch_config.program.version) {
        Some(others)
            if is_formed && !any_voter_has_etcd(state, &target_config.program) =>
        {
            others.clone()
        }
        _ => target_config,
    }
}
