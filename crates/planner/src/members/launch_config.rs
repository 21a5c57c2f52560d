//! The launch configurations that members are launched with.

use etcd_launch::{Phase, SlotName, TlsStage};

use crate::health::links;
use crate::model::Model;
use crate::model::programs::Programs;
use crate::model::state::{EndKind, PersistedState, Slot, UpdateFailure};
use crate::model::target::LaunchConfig;
use crate::turn::draft::Draft;
use crate::waiting::Cause;

/// After this many failed starts in a row a launch configuration counts as failed, before its time limit.
pub(crate) const FAILED_STARTS: u32 = 3;

/// Why a pod does not get the present target, because an update to it has failed there.
pub(crate) fn update_failure<'r>(
    model: &Model,
    slot: &'r Slot,
) -> Option<&'r UpdateFailure> {
    let kept = slot.update_failure()?;
    (kept.target == model.target_id).then_some(kept)
}

/// Why a member cannot run with its launch configuration, if that shows before the time limit.
pub(crate) fn failing(draft: &Draft<'_>, index: SlotName) -> Option<Cause> {
    let slot = draft.slot(index);
    let report = draft
        .model
        .task(index)
        .and_then(|seen| seen.report.as_ref());
    // A task that Mesos lost does not speak against the launch configuration. The time limit still holds.
    let has_failed = slot.last_end().is_some_and(|end| end.kind != EndKind::Gone);
    match report.map(|report| &report.phase) {
        Some(Phase::Crashed { exit, crashes, .. }) if *crashes >= FAILED_STARTS => {
            let health = links::report(draft.model, index);
            let fatal =
                health.and_then(|(_, report)| report.diagnostics.exit_reason.as_ref());
            Some(Cause::EtcdKeepsExiting {
                crashes: *crashes,
                exit: exit.to_string(),
                fatal_line: fatal.cloned(),
            })
        }
        _ if slot.failures().in_a_row >= FAILED_STARTS && has_failed => {
            Some(Cause::LaunchesKeepFailing {
                count: slot.failures().in_a_row,
                last: slot.failures().last.clone().unwrap_or_default(),
            })
        }
        _ => None,
    }
}

/// Whether a pod is being restarted to switch TLS, and not for other options.
pub(crate) fn is_switching_tls(slot: &Slot) -> bool {
    let from = slot.updating().and_then(|it| it.previous_config.as_ref());
    let stages = from.zip(slot.launch_config());
    stages.is_some_and(|(from, own)| from.tls != own.tls)
}

/// The newest launch configuration with which a member has served, if that is known.
pub(crate) fn proven(slot: &Slot) -> Option<&LaunchConfig> {
    let has_failed = slot
        .update_failure()
        .is_some_and(|kept| !kept.is_rolled_back());
    match slot.updating() {
        Some(updating) => updating.previous_config.as_ref(),
        None => slot.launch_config().filter(|_| !has_failed),
    }
}

/// What etcd gets with a new launch configuration, for a message. `None` if that stays the same.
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

/// Whether the update has a canary strategy, is no rollback, and no operator has approved the current target.
pub(crate) fn lacks_approval(model: &Model, state: &PersistedState) -> bool {
    model.target.update_strategy.has_canary()
        && !state.previous_targets().is_rollback
        && state.overrides().update_approved.as_ref() != Some(&model.target_id)
}

/// The pod on which the update has failed, and why.
pub(crate) fn failed<'r>(
    model: &Model,
    state: &'r PersistedState,
) -> Option<(SlotName, &'r str)> {
    let (pod, failure) = state.failed_update(&model.target_id)?;
    Some((pod, &failure.why))
}

/// Whether the update to the current target has failed, and waits for an operator.
#[must_use]
pub fn has_failed_update(model: &Model) -> bool {
    failed(model, &model.state).is_some()
}

/// Whether a voter has this etcd already.
pub(crate) fn has_begun(state: &PersistedState, etcd: &Programs) -> bool {
    with_launch_configs(state)
        .any(|(_, launch_config)| launch_config.program.has_same_etcd(etcd))
}

/// The voters with known launch configurations.
pub(crate) fn with_launch_configs(
    state: &PersistedState,
) -> impl Iterator<Item = (SlotName, &LaunchConfig)> {
    let voters = state.slots().iter().filter(|(_, slot)| slot.votes());
    voters.filter_map(|(index, slot)| Some((index, slot.launch_config()?)))
}

/// The launch configuration for a member that has never run. Its etcd's minor version must not be older
/// than that of all other voters. The cluster may have switched to the newer version when
/// its last older member left. If it is older, the member gets the launch configuration of another
/// voter.
pub(crate) fn not_older_than_others(
    state: &PersistedState,
    index: SlotName,
    launch_config: LaunchConfig,
) -> LaunchConfig {
    let minor = |launch_config: &LaunchConfig| {
        let version = launch_config.program.version;
        version.map(|version| (version.major, version.minor))
    };
    let others = with_launch_configs(state).filter(|(other, _)| *other != index);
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

/// The stage of TLS that the foremost voter has reached, on the way to the target's. All
/// voters have this stage or the one before it, and new members join with it.
pub(crate) fn tls_of_new_members(model: &Model, state: &PersistedState) -> TlsStage {
    let goal = model.target.tls;
    let stages = with_launch_configs(state).map(|(_, launch_config)| launch_config.tls);
    let foremost = match goal {
        TlsStage::Off => stages.min(),
        _ => stages.max(),
    };
    foremost.unwrap_or(goal)
}

/// The launch configuration for members that have never run: the target's, or the others' launch configuration as
/// long as no voter has the target's etcd.
pub(crate) fn launch_config_of_new_members(
    model: &Model,
    state: &PersistedState,
) -> LaunchConfig {
    let wanted = model.target.launch_config(tls_of_new_members(model, state));
    let is_born = state.cluster().is_formed();
    let others = with_launch_configs(state).map(|(_, launch_config)| launch_config);
    match others.min_by_key(|launch_config| launch_config.program.version) {
        Some(others) if is_born && !has_begun(state, &wanted.program) => others.clone(),
        _ => wanted,
    }
}
