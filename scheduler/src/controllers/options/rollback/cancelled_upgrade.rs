//! Determines the etcd version at which `update cancel` leaves an upgrade that a change of
//! `etcd.version` has started.
//!
//! The service stays at the oldest etcd version that any member has. So the current upgrade step is
//! rolled back while etcd allows that, and is completed once the last member has begun the step. No
//! further step begins, because the options then name that version.

use etcd_launch::EtcdVersion;
use etcd_planner::PersistedState;

use crate::adapters::store::StoredTarget;
use crate::controllers::options::stored::options_of;
use crate::options_gate::EtcdChoice;

pub(super) enum VersionAfterCancel {
    /// The options from before the upgrade select the etcd version to stay at.
    Previous,
    /// `etcd.version` has to be set to this value to select the etcd version to stay at.
    Explicit(String),
    /// All members already have the etcd version of the last upgrade step, so a cancel cannot stop
    /// the upgrade. Setting `etcd.version` to this value would downgrade them to the previous step.
    NeedsDowngrade(String),
}

/// Whether a new value of `etcd.version` has given `current` a newer etcd than `previous` had.
pub(super) fn is_upgrade_by_version(
    current: &StoredTarget,
    previous: &StoredTarget,
) -> bool {
    let (Some((new, _)), Some((old, _))) = (options_of(current), options_of(previous))
    else {
        return false;
    };
    let is_selected_by_version = new.etcd.uri.is_none()
        && new.etcd.version.is_some()
        && current.etcd_choice == Some(EtcdChoice::ByOptions);
    is_selected_by_version
        && new.etcd.version != old.etcd.version
        && current.target.final_binaries().version
            > previous.target.final_binaries().version
}

pub(super) fn version_after_cancel(
    current: &StoredTarget,
    previous: &StoredTarget,
    state: &PersistedState,
) -> VersionAfterCancel {
    let (new, old) = (
        current.target.final_binaries(),
        previous.target.final_binaries(),
    );
    let Some(oldest) = state.oldest_etcd_version() else {
        return VersionAfterCancel::Previous;
    };
    let steps = current.target.intermediate_binaries();
    if Some(oldest) == new.version {
        let step_before = steps.last().unwrap_or(old).version.unwrap_or(oldest);
        return VersionAfterCancel::NeedsDowngrade(step_before.to_string());
    }
    let is_newer_patch =
        |version: EtcdVersion| version.has_same_minor(oldest) && version != oldest;
    if current
        .target
        .all_binaries()
        .filter_map(|programs| programs.version)
        .any(is_newer_patch)
    {
        // Names the exact version, because a minor version or an empty `etcd.version` would select
        // the newer patch release again.
        return VersionAfterCancel::Explicit(oldest.to_string());
    }
    let is_step = steps.iter().any(|step| step.version == Some(oldest));
    if is_step || previous.etcd_choice == Some(EtcdChoice::V2Release) {
        return VersionAfterCancel::Explicit(oldest.minor_version());
    }
    // The previous options may select a different etcd than they did before: a new package
    // (recognized by its executor) has another default, and an `etcd.version` that was ignored
    // would take effect.
    let chooses_same_again = new.executor == old.executor
        && previous.etcd_choice == Some(EtcdChoice::ByOptions);
    if Some(oldest) == old.version && chooses_same_again {
        VersionAfterCancel::Previous
    } else {
        VersionAfterCancel::Explicit(oldest.to_string())
    }
}
