//! What the next scheduler has to know about the save of a retained volume.

use serde::{Deserialize, Serialize};

use super::PersistedState;
use crate::model::offer::ReservationId;
use crate::model::retained::{VolumeBackup, VolumeState};

/// The part of a [`VolumeState`] that outlasts the scheduler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum VolumeSave {
    /// It needs a reader task, which the next scheduler does not continue.
    InProgress,
    Empty,
    /// These backups were stored. The catalog decides whether they can still be restored.
    Stored(Vec<VolumeBackup>),
    Failed(String),
}

impl VolumeSave {
    /// `None` if no save was requested, or if the volume is being deleted.
    fn of(state: &VolumeState) -> Option<Self> {
        match state {
            VolumeState::Unread | VolumeState::Released => None,
            VolumeState::Empty => Some(VolumeSave::Empty),
            state if state.needs_reader() => Some(VolumeSave::InProgress),
            VolumeState::Failed(failure) if failure.unusable.is_empty() => {
                Some(VolumeSave::Failed(failure.cause.clone()))
            }
            state => Some(VolumeSave::Stored(state.backups().to_vec())),
        }
    }
}

impl PersistedState {
    pub(crate) fn volume_saves(&self) -> Vec<(ReservationId, VolumeSave)> {
        self.volume_saves.clone().into_iter().collect()
    }

    pub(crate) fn record_volume_state(
        &mut self,
        volume: &ReservationId,
        state: &VolumeState,
    ) {
        match VolumeSave::of(state) {
            Some(save) => self.volume_saves.insert(volume.clone(), save),
            None => self.volume_saves.remove(volume),
        };
    }
}
