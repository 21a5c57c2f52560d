//! The states of the retained volumes for the scheduler, which reports them, pins their backups and stores the results.

use std::collections::BTreeSet;

use etcd_launch::volume_jobs::JobState;
use etcd_launch::{SlotName, SupersededIdentity};
use serde::{Deserialize, Serialize};

use super::exports::export_state;
use super::{enter, find, state};
use crate::model::Model;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::retained::{Saving, VolumeBackup, VolumeState};
use crate::model::state::AbandonedPlacement;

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
    former_members: BTreeSet<SupersededIdentity>,
}

/// How the save of a volume has ended. The state store keeps it for the next scheduler, so fields can only be added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveResult {
    reservation_id: ReservationId,
    /// With other ones, a member has used the volume since, under a release that does not know this entry.
    former_members: BTreeSet<SupersededIdentity>,
    outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Empty,
    Saved(Vec<VolumeBackup>),
    Failed(String),
}

impl RetainedVolume {
    /// What a scheduler that starts now should know of the volume. `None` if no save was requested.
    #[must_use]
    pub fn result(&self) -> Option<SaveResult> {
        let outcome = match &self.state {
            VolumeState::Unread | VolumeState::Released => return None,
            VolumeState::Empty => Outcome::Empty,
            state if state.needs_reader() => {
                Outcome::Failed("the scheduler has restarted during the save".to_owned())
            }
            VolumeState::Failed(failure) if failure.unusable.is_empty() => {
                Outcome::Failed(failure.cause.clone())
            }
            state => Outcome::Saved(state.backups().to_vec()),
        };
        Some(SaveResult {
            reservation_id: self.reservation_id.clone(),
            former_members: self.former_members.clone(),
            outcome,
        })
    }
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
            former_members: former.superseded.clone(),
        }
    };
    model.state.abandoned().iter().map(describe).collect()
}

/// Continues from the results of the previous scheduler. A volume counts as saved once its backups have been found.
pub fn resume(model: &mut Model, results: Vec<SaveResult>) {
    for result in results {
        let volume = &result.reservation_id;
        let Some(former) = find(model, volume) else {
            continue;
        };
        let is_unread = model.state.is_unread(volume);
        let state = match result.outcome {
            _ if former.superseded != result.former_members => continue,
            Outcome::Saved(done) => VolumeState::Saving(Saving {
                done,
                ..Saving::default()
            }),
            Outcome::Empty if !is_unread => VolumeState::Empty,
            Outcome::Failed(cause) if is_unread => VolumeState::failed(&cause),
            // The state is newer than this result.
            Outcome::Empty | Outcome::Failed(_) => continue,
        };
        enter(model, volume, state);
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
