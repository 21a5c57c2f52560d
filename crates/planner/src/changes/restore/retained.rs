//! `backup create --retained`: stores the data on a pod's retained volumes as safety backups.
//!
//! Each volume has a [`VolumeState`]. A reader task lists its copies of the data, and exports them one at a time.
//!
//! The state marks a volume as unread from the request until it is saved or found empty, and again if a backup is lost.
//! The release guard goes by that mark, so the volume stays protected even if the result of its save is forgotten.

mod exports;
pub(crate) mod release;
mod results;

use etcd_launch::SlotName;
use etcd_launch::volume_jobs::KeptData;

pub(crate) use self::exports::{job, record_issued, record_pass, record_upload};
pub use self::release::ReleaseError;
pub(crate) use self::results::progress;
pub use self::results::{RetainedVolume, resume, volumes};
use crate::changes::lifecycle::selection;
use crate::health::quorum;
use crate::model::Model;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::retained::{BackupChecks, Input, VolumeState};
use crate::model::state::{
    AbandonedPlacement, Clearance, Failures, Fate, PlacementStage,
};
use crate::places::release_guard;

/// Why the retained volumes of a pod are not saved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaveError {
    /// The pod has left no volume behind.
    #[error("{0} has no retained volume. `status` lists those that exist")]
    NoVolume(SlotName),
    /// All its retained volumes are in backups.
    #[error("the retained data of {0} is saved already. See `backup list`")]
    AlreadySaved(SlotName),
    /// No task can be launched on the volume.
    #[error(
        "Mesos does not list agent {0}, which has the volume. Bring the agent back first"
    )]
    AgentAway(Hostname),
    /// A member may be about to get the volume, and an export would slow the restore.
    #[error("a restore is in progress. Try again when `plan watch restore` has ended")]
    Restoring,
    /// The volumes are about to be deleted.
    #[error("the service is being uninstalled")]
    Uninstalling,
    /// After an export, no member can start on the data.
    #[error(
        "the scheduler has lost its state, and may still start a member on the volume on {0}, which an export would \
         prevent. Follow the next step of `status` first"
    )]
    MayStillStart(Hostname),
}

/// Has the retained volumes of a pod saved, and returns their hosts.
///
/// # Errors
///
/// Why none of them is. Nothing changes then.
pub fn save(model: &mut Model, pod: SlotName) -> Result<Vec<Hostname>, SaveError> {
    let volumes = validate(model, pod)?;
    for (volume, _) in &volumes {
        begin_save(model, volume);
    }
    Ok(volumes.into_iter().map(|(_, host)| host).collect())
}

fn begin_save(model: &mut Model, volume: &ReservationId) {
    if model.inventory.is_being_saved(volume) {
        return;
    }
    step(model, volume, Input::Requested);
    let reader = model.inventory.readers.entry(volume.clone()).or_default();
    (reader.wanted_since, reader.failures) = (model.clock, Failures::default());
}

/// The volumes of a pod that can be saved now.
pub(crate) fn validate(
    model: &Model,
    pod: SlotName,
) -> Result<Vec<(ReservationId, Hostname)>, SaveError> {
    let persisted = &model.state;
    if persisted.uninstall().is_some() {
        return Err(SaveError::Uninstalling);
    }
    let former = persisted.abandoned().iter();
    let mut volumes: Vec<&AbandonedPlacement> = former
        .filter(|former| {
            former.pod.slot() == pod && state(model, former) != &VolumeState::Released
        })
        .collect();
    if volumes.is_empty() {
        return Err(SaveError::NoVolume(pod));
    }

    volumes.retain(|former| !matches!(state(model, former), VolumeState::Saved(_)));
    let Some(first) = volumes.first().copied() else {
        return Err(SaveError::AlreadySaved(pod));
    };
    volumes.retain(|former| is_agent_listed(model, former));
    let Some(reachable) = volumes.first().copied() else {
        return Err(SaveError::AgentAway(first.placement.hostname.clone()));
    };
    if persisted.is_restoring() && !persisted.cluster().is_formed() {
        return Err(SaveError::Restoring);
    }
    volumes
        .retain(|former| !selection::may_start(model, &former.placement.reservation_id));
    if volumes.is_empty() {
        return Err(SaveError::MayStillStart(
            reachable.placement.hostname.clone(),
        ));
    }

    let volumes = volumes.into_iter().map(|former| &former.placement);
    Ok(volumes
        .map(|placement| (placement.reservation_id.clone(), placement.hostname.clone()))
        .collect())
}

pub(crate) fn is_agent_listed(model: &Model, former: &AbandonedPlacement) -> bool {
    let agents = model.observed.agents.as_ref();
    agents.is_none_or(|agents| agents.contains_key(&former.placement.agent_id))
}

fn find<'m>(model: &'m Model, volume: &ReservationId) -> Option<&'m AbandonedPlacement> {
    let mut former = model.state.abandoned().iter();
    former.find(|former| former.placement.reservation_id == *volume)
}

/// The state of a former volume.
pub(crate) fn state<'m>(
    model: &'m Model,
    former: &AbandonedPlacement,
) -> &'m VolumeState {
    let volume = &former.placement.reservation_id;
    let is_released = match former.fate {
        Fate::Keep | Fate::KeepForOperator => false,
        Fate::Superseded => !may_have_only_copy(model, former),
        Fate::GiveBack => model.state.protection(volume).is_none(),
    };
    match model.inventory.retained.get(volume) {
        Some(state) => state,
        None if is_released => &VolumeState::Released,
        None => &VolumeState::Unread,
    }
}

/// Whether a former voter's volume may have an acknowledged write that the voters lack. Its backups do not count here.
pub(crate) fn may_have_only_copy(model: &Model, former: &AbandonedPlacement) -> bool {
    let state = &model.state;
    state.protection(&former.placement.reservation_id).is_some()
        || !release_guard::is_covered(state, former, quorum::is_confirmed(model))
}

/// Whether `backup create --retained` would save this volume, which is not known to be saved or empty.
pub(crate) fn can_be_saved(model: &Model, volume: &ReservationId) -> bool {
    find(model, volume).is_some_and(|former| {
        let accepted = validate(model, former.pod.slot()).unwrap_or_default();
        state(model, former).is_unsaved() && accepted.iter().any(|(id, _)| id == volume)
    })
}

/// Gives a volume's state machine an input.
fn step(model: &mut Model, volume: &ReservationId, input: Input<'_>) {
    let before = model
        .inventory
        .retained
        .get(volume)
        .cloned()
        .unwrap_or_default();
    let after = before.clone().next(input);
    if after != before {
        enter(model, volume, after);
    }
}

/// Sets a state, and the protection in the persisted state that follows from it.
fn enter(model: &mut Model, volume: &ReservationId, state: VolumeState) {
    let persisted = &mut model.state;
    persisted.record_volume_state(volume, &state);
    match state {
        VolumeState::Unread => {
            model.inventory.retained.remove(volume);
            return;
        }
        VolumeState::Reading | VolumeState::Saving(_) => persisted.mark_unread(volume),
        VolumeState::Empty | VolumeState::Saved(_) => {
            persisted.clear_unread(volume, Clearance::Saved)
        }
        // The store may only be out of reach. A release ends if the volume is offered before the backups are back.
        VolumeState::Failed(_) if !state.backups().is_empty() => {
            persisted.mark_unread(volume)
        }
        VolumeState::Failed(_) => release_guard::withdraw_approval(persisted, volume),
        VolumeState::Released => {}
    }
    model.inventory.retained.insert(volume.clone(), state);
}

/// Notes that Mesos was told to delete a volume. It cannot be read or kept any more, whatever happens to its backup.
pub(crate) fn record_destruction(model: &mut Model, volume: &ReservationId) {
    step(model, volume, Input::Destroyed);
}

/// Takes in what a reader has found on a volume.
pub(crate) fn record_contents(
    model: &mut Model,
    volume: &ReservationId,
    copies: &[KeptData],
) {
    if !model.inventory.is_being_saved(volume) {
        return;
    }
    // An operator may have declared its host gone.
    for former in model.state.abandoned_mut() {
        if former.placement.reservation_id == *volume {
            former.placement.stage = PlacementStage::Confirmed;
        }
    }
    step(model, volume, Input::Listed(copies));
}

/// Takes in what the catalog says of the volumes' backups.
pub(crate) fn record_checks(model: &mut Model, checks: &BackupChecks) {
    for volume in known_volumes(model) {
        step(model, &volume, Input::BackupsChecked(checks));
    }
}

fn known_volumes(model: &Model) -> Vec<ReservationId> {
    model.inventory.retained.keys().cloned().collect()
}
