//! Where `update cancel` leaves an upgrade that `etcd.version` has begun.
//!
//! The service stays at the oldest etcd that a member has. So the current step rolls back while etcd allows that, and
//! finishes once the last member has begun it. No further step begins, since the options then name that version.

use etcd_launch::EtcdVersion;
use etcd_planner::PersistedState;

use crate::adapters::store::StoredTarget;
use crate::controllers::options::stored::options_of;
use crate::options_gate::EtcdChoice;

pub(super) enum VersionAfterCancel {
    /// The options from before the upgrade choose the right etcd.
    Previous,
    /// This value of `etcd.version` does.
    Named(String),
    /// All members have the etcd of the last step. This value of `etcd.version` would downgrade them to the step before.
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
    let is_named = new.etcd.uri.is_none()
        && new.etcd.version.is_some()
        && current.etcd_choice == Some(EtcdChoice::ByOptions);
    is_named
        && new.etcd.version != old.etcd.version
        && current.target.final_programs().version
            > previous.target.final_programs().version
}

pub(super) fn version(
    current: &StoredTarget,
    previous: &StoredTarget,
    state: &PersistedState,
) -> VersionAfterCancel {
    let (new, old) = (
        current.target.final_programs(),
        previous.target.final_programs(),
    );
    let Some(oldest) = state.oldest_etcd() else {
        return VersionAfterCancel::Previous;
    };
    let steps = current.target.intermediate_programs();
    if Some(oldest) == new.version {
        let step_before = steps.last().unwrap_or(old).version.unwrap_or(oldest);
        return VersionAfterCancel::NeedsDowngrade(step_before.to_string());
    }
    let is_newer_patch =
        |version: EtcdVersion| version.has_same_minor(oldest) && version != oldest;
    if current
        .target
        .all_programs()
        .filter_map(|programs| programs.version)
        .any(is_newer_patch)
    {
        // A minor version, or no version, would choose that patch release again.
        return VersionAfterCancel::Named(oldest.to_string());
    }
    let is_step = steps.iter().any(|step| step.version == Some(oldest));
    if is_step || previous.etcd_choice == Some(EtcdChoice::V2Release) {
        return VersionAfterCancel::Named(oldest.minor_version());
    }
    // A new package has another default, and an ignored value would count from now on.
    let chooses_same_again = new.executor == old.executor
        && previous.etcd_choice == Some(EtcdChoice::ByOptions);
    if Some(oldest) == old.version && chooses_same_again {
        VersionAfterCancel::Previous
    } else {
        VersionAfterCancel::Named(oldest.to_string())
    }
}
