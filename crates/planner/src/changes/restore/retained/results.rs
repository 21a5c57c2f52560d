//! The states of the retained volumes for the scheduler, which reports them and pins their backups.

use etcd_launch::SlotName;
use etcd_launch::volume_jobs::JobState;

use super::exports::export_state;
use super::{enter, find, state};
use crate::model::Model;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::retained::{Saving, VolumeState};
use crate::model::state::{AbandonedPlacement, VolumeSave};

/// A volume that a pod has left, and that has not been deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedVolume {
    /// The pod that had it.
    pub pod: SlotName,
    /// Its agent.
    pub host: Hostname,
    /// Its reservation.
    pub reservation_id: ReservationId,
    /// What is known of its data.
    pub state: VolumeState,
    /// What its save waits for, or why that has failed.
    pub detail: Option<String>,
}

/// All retained volumes.
#[must_use]
pub fn volumes(model: &Model) -> Vec<RetainedVolume> {
    let describe = |former: &AbandonedPlacement| {
        let state = state(model, former);
        RetainedVolume {
            pod: former.pod.slot(),
            host: former.placement.hostname.clone(),
            reservation_id: former.placement.reservation_id.clone(),
            detail: match state {
                VolumeState::Failed(failure) => Some(failure.cause.clone()),
                _ => progress(model, former),
            },
            state: state.clone(),
        }
    };
    model.state.abandoned().iter().map(describe).collect()
}

/// Continues from the results of the previous scheduler. A volume counts as saved once its backups have been found.
pub fn resume(model: &mut Model) {
    for (volume, save) in model.state.volume_saves() {
        let is_unread = model.state.is_unread(&volume);
        let state = match save {
            _ if find(model, &volume).is_none() => VolumeState::Unread,
            VolumeSave::Stored(done) => VolumeState::Saving(Saving {
                done,
                ..Saving::default()
            }),
            VolumeSave::Empty if !is_unread => VolumeState::Empty,
            VolumeSave::InProgress if is_unread => {
                VolumeState::failed("the scheduler has restarted during the save")
            }
            VolumeSave::Failed(cause) if is_unread => VolumeState::failed(&cause),
            // A restore or an operator has since changed whether the volume is protected.
            VolumeSave::Empty | VolumeSave::InProgress | VolumeSave::Failed(_) => {
                VolumeState::Unread
            }
        };
        enter(model, &volume, state);
    }
}

/// What the save of a volume waits for. `None` if none is in progress.
pub(crate) fn progress(model: &Model, former: &AbandonedPlacement) -> Option<String> {
    let state = state(model, former);
    if !state.is_in_progress() {
        return None;
    }
    if !state.needs_reader() {
        return Some("looking for its backup in the backup store".to_owned());
    }
    let reader = model
        .inventory
        .readers
        .get(&former.placement.reservation_id)?;
    if reader.task.is_none() {
        return Some(match &reader.failures.last {
            Some(cause) => {
                format!("its reader has failed, and is launched again: {cause}")
            }
            None => "waiting for the agent to offer it with its resources".to_owned(),
        });
    }
    let VolumeState::Saving(saving) = state else {
        return Some("a reader task lists its data".to_owned());
    };
    let export = saving.export.as_ref();
    let step = match export.map(|export| export_state(reader, export)) {
        None => "waiting for its turn to be uploaded".to_owned(),
        Some(Some(JobState::Transferring { percent })) => {
            format!("{percent}% are uploaded")
        }
        Some(Some(JobState::Done)) => "storing the backup and reading it back".to_owned(),
        Some(_) => "a reader task applies its WAL".to_owned(),
    };
    Some(match &saving.failures.last {
        Some(cause) => format!("{step}, after a failed attempt: {cause}"),
        None => step,
    })
}
