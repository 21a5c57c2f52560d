//! Describes retained volumes for operators: what each volume waits for, and which commands apply
//! to it.

use etcd_launch::SlotName;

use super::release;
use super::save::{self, SaveState};
use crate::model::Model;
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::state::Volume;
use crate::waiting::{
    ReleaseChoice, RetainedState, RetainedVolume, SaveChoice, SaveResult,
};

/// Describes the retained volumes that are kept until an operator releases them.
pub(crate) fn awaiting_operator(model: &Model) -> impl Iterator<Item = RetainedVolume> {
    let kept = model.state.volumes_retained_for_operator();
    kept.map(|volume| {
        unfinished_save(model, volume).unwrap_or_else(|| describe_idle(model, volume))
    })
}

/// Describes a volume whose `backup create --retained` is running or has failed. Returns `None` for
/// any other volume.
pub(crate) fn unfinished_save(model: &Model, volume: &Volume) -> Option<RetainedVolume> {
    let state = save::state(model, volume);
    let Some(failure) = state.failure() else {
        let progress = save::progress(model, volume)?;
        return Some(describe_without_commands(
            volume,
            RetainedState::Saving(progress),
        ));
    };
    let is_releasable = release::releasable(model).any(|other| other == volume);
    Some(RetainedVolume {
        save: save_choice(model, volume),
        release: is_releasable.then(|| release_choice(model, volume.pod().slot())),
        ..describe_without_commands(volume, RetainedState::SaveFailed(failure.to_owned()))
    })
}

/// Returns the result of saving the volume as backups, or `None` unless that has succeeded.
pub(crate) fn save_result(model: &Model, volume: &Volume) -> Option<SaveResult> {
    match save::state(model, volume) {
        SaveState::Empty => Some(SaveResult::Empty),
        SaveState::Saved(backups) => Some(SaveResult::Backups(backups)),
        _ => None,
    }
}

fn describe_idle(model: &Model, volume: &Volume) -> RetainedVolume {
    let pod = volume.pod().slot();
    let (state, save) = if volume.is_unwritable() {
        (RetainedState::Unwritable, None)
    } else if save::has_unsaved_data(model, volume) {
        (RetainedState::Unsaved, save_choice(model, volume))
    } else if model.target.wants(pod) && model.state.reservation_of(pod).is_none() {
        return describe_without_commands(volume, RetainedState::AwaitsPod);
    } else if let Some(result) = save_result(model, volume) {
        (RetainedState::Saved(result), None)
    } else {
        let has_successor = model.state.slots().has(pod);
        return describe_without_commands(
            volume,
            RetainedState::Redundant { has_successor },
        );
    };
    RetainedVolume {
        save,
        release: Some(release_choice(model, pod)),
        ..describe_without_commands(volume, state)
    }
}

fn describe_without_commands(volume: &Volume, state: RetainedState) -> RetainedVolume {
    RetainedVolume {
        pod: volume.pod().slot(),
        host: volume.placement().hostname.clone(),
        state,
        save: None,
        release: None,
    }
}

fn save_choice(model: &Model, volume: &Volume) -> Option<SaveChoice> {
    if !save::is_agent_listed(model, volume) {
        return Some(SaveChoice::AfterAgentReturns);
    }
    if !save::can_be_saved(model, volume.id()) {
        return None;
    }
    Some(match save::state(model, volume) {
        SaveState::Failed(_) => SaveChoice::AfterRepair,
        _ => SaveChoice::Possible,
    })
}

/// What the release of all retained volumes of a pod would do.
pub(crate) fn release_choice(model: &Model, pod: SlotName) -> ReleaseChoice {
    let plan = PlanName::Decommission;
    let part = PlanPart::phase(plan, PhaseName::of(plan, pod));
    let volumes = || release::releasable_of_pod(model, pod);
    let unwritable = volumes().filter(|volume| volume.is_unwritable());
    let has_failed = |volume| save::state(model, volume).failure().is_some();
    ReleaseChoice {
        pod,
        volume_count: volumes().count(),
        unwritable_hosts: unwritable
            .map(|volume| volume.placement().hostname.clone())
            .collect(),
        is_unsavable: volumes().any(has_failed) || release::keeps_any(model, &part),
        needs_save: volumes().any(|volume| {
            save::state(model, volume).is_unsaved()
                && save::may_have_only_copy(model, volume)
        }),
    }
}
