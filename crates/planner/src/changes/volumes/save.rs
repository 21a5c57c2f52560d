//! `backup create --retained`: saves the volumes that a pod has left as backups.
//!
//! The request is persisted in the table of volumes, so it survives a scheduler restart. A reader
//! task lists the copies of the data on the volume, and the [exporter](super::export) saves each
//! copy. [`SaveState`] is the progress, derived from the table of volumes and the backup catalog.

use etcd_launch::SlotName;
use etcd_launch::volume_jobs::JobState;

use super::export;
use crate::changes::lifecycle::selection;
use crate::copies::{MAX_READER_ATTEMPTS, VOLUME_READ_TIMEOUT};
use crate::health::{quorum, quorum_loss};
use crate::model::Model;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::state::{Custody, DataCopy, Failures, Listing, Volume, VolumeBackup};
use crate::placement::release_guard::{self, ReleaseBlocker, Voters};

/// Why a request to save a pod's retained volumes is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaveError {
    /// The pod has no retained volume.
    #[error("{0} has no retained volume. `status` lists those that exist")]
    NoVolume(SlotName),
    /// All retained volumes of the pod already have backups.
    #[error("the retained data of {0} is saved already. See `backup list`")]
    AlreadySaved(SlotName),
    /// The volume's agent is missing, so no task can be launched to read the volume.
    #[error(
        "Mesos does not list agent {0}, which has the volume. Bring the agent back first"
    )]
    AgentMissing(Hostname),
    /// A restore is in progress. It may be about to give the volume to a member, and an export
    /// would slow it down.
    #[error("a restore is in progress. Try again when `plan watch restore` has ended")]
    Restoring,
    /// The service is being uninstalled, so the volumes are about to be deleted.
    #[error("the service is being uninstalled")]
    Uninstalling,
    /// An adoption may still start a member from this volume, which an export would make
    /// impossible.
    #[error(
        "the scheduler has lost its state, and may still start a member on the volume on {0}, which an export would \
         prevent. Follow the next step of `status` first"
    )]
    MayStillStart(Hostname),
}

/// The progress of saving a retained volume as backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SaveState {
    /// No operator has asked to save the volume.
    Unread,
    /// A reader task has yet to list the contents.
    Reading,
    /// A reader has found no data that a client could have written.
    Empty,
    /// The volume's copies are being exported one at a time, or their backups have not appeared in
    /// the catalog yet.
    Saving,
    /// The volume is saved in these backups, one for each copy, and the catalog lists them as
    /// restorable.
    Saved(Vec<VolumeBackup>),
    /// The volume could not be read or exported, for this reason.
    Failed(String),
    /// One of the volume's backups cannot be restored, for this reason. The state returns to
    /// `Saved` once all its backups are restorable.
    BackupLost(String),
    /// The volume is being deleted, or will be without a backup.
    Released,
}

impl SaveState {
    /// Whether a save has been requested, and has no result yet.
    #[must_use]
    pub fn is_in_progress(&self) -> bool {
        matches!(self, SaveState::Reading | SaveState::Saving)
    }

    /// Whether saving has ended with all of the volume's data in backups, or has found no data.
    pub(crate) fn has_succeeded(&self) -> bool {
        matches!(self, SaveState::Empty | SaveState::Saved(_))
    }

    /// Whether the volume may have data that is in no backup, and has not been released for
    /// deletion.
    pub(crate) fn is_unsaved(&self) -> bool {
        !self.has_succeeded() && *self != SaveState::Released
    }

    /// Returns why the volume is unsaved although an operator asked to save it, or `None` if
    /// nothing has failed.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        match self {
            SaveState::Failed(cause) | SaveState::BackupLost(cause) => Some(cause),
            _ => None,
        }
    }
}

/// Returns the progress of saving a volume that its pod has left.
pub(crate) fn state(model: &Model, volume: &Volume) -> SaveState {
    let contents = volume.contents();
    match &contents.listing {
        Listing::Requested => SaveState::Reading,
        Listing::Listed(_) if contents.is_being_saved() => SaveState::Saving,
        // The volume has been destroyed, so it can no longer be read or kept, whatever happens to
        // its backups.
        Listing::Listed(_) if model.inventory.destroyed_volumes.contains(volume.id()) => {
            SaveState::Released
        }
        Listing::Listed(_) if contents.copies.is_empty() => SaveState::Empty,
        Listing::Listed(_) => state_of_backups(model, volume),
        Listing::Failed(cause) => SaveState::Failed(cause.clone()),
        Listing::Known | Listing::Unread => {
            let is_deletable = volume.is_given_up()
                || volume.is_unowned() && voters_have_its_writes(model, volume);
            if is_deletable && !has_unsaved_data(model, volume) {
                SaveState::Released
            } else {
                SaveState::Unread
            }
        }
    }
}

fn state_of_backups(model: &Model, volume: &Volume) -> SaveState {
    if let Some(cause) = lost_backup_error(model, volume) {
        return SaveState::BackupLost(cause);
    }
    let checked = volume
        .contents()
        .copies
        .iter()
        .map(|copy| match &copy.custody {
            Custody::Saved(backup)
                if model.inventory.known_backups.check(&backup.id).is_some() =>
            {
                Some(backup.clone())
            }
            _ => None,
        });
    checked
        .collect::<Option<_>>()
        .map_or(SaveState::Saving, SaveState::Saved)
}

fn lost_backup_error(model: &Model, volume: &Volume) -> Option<String> {
    volume.contents().copies.iter().find_map(|copy| {
        let id = copy.backup_id()?;
        let defect = model.inventory.known_backups.check(id)?.defect()?;
        Some(format!("its backup {id} cannot be restored: {defect}"))
    })
}

/// Whether the volume may have data that did not belong to its former members and that is not in a
/// usable backup.
pub(crate) fn has_unsaved_data(model: &Model, volume: &Volume) -> bool {
    volume.has_unsaved_data()
        || volume
            .contents()
            .copies
            .iter()
            .any(|copy| lacks_successor(model, copy))
}

/// Whether the backup or the newer cluster that had this copy's writes is gone.
pub(crate) fn has_lost_successor(model: &Model, copy: &DataCopy) -> bool {
    custody_blocker(model, copy) == Some(ReleaseBlocker::SuccessorLost)
}

/// Whether the backup or the newer cluster that had this copy's writes is gone, or its existence
/// cannot be confirmed now.
pub(crate) fn lacks_successor(model: &Model, copy: &DataCopy) -> bool {
    matches!(
        custody_blocker(model, copy),
        Some(ReleaseBlocker::SuccessorLost | ReleaseBlocker::BackupUnconfirmed)
    )
}

fn custody_blocker(model: &Model, copy: &DataCopy) -> Option<ReleaseBlocker> {
    let voters = Voters::of(&model.state, true);
    release_guard::check_custody(copy, &model.inventory.known_backups, &voters).err()
}

fn voters_have_its_writes(model: &Model, volume: &Volume) -> bool {
    let clusters = volume.former_members().map(|member| member.cluster_id);
    Voters::of(&model.state, quorum::is_confirmed(model))
        .check_writes_covered(clusters)
        .is_ok()
}

/// Whether a former voter's volume may have an acknowledged write that the voters lack.
pub(crate) fn may_have_only_copy(model: &Model, volume: &Volume) -> bool {
    has_unsaved_data(model, volume) || !voters_have_its_writes(model, volume)
}

/// Requests that the pod's retained volumes be saved as backups, and returns their hosts.
///
/// # Errors
///
/// Fails, without changing anything, if none of the volumes can be saved.
pub fn request(model: &mut Model, pod: SlotName) -> Result<Vec<Hostname>, SaveError> {
    let volumes = validate(model, pod)?.into_iter();
    let (ids, hosts): (Vec<_>, Vec<_>) = volumes
        .map(|volume| (volume.id().clone(), volume.placement().hostname.clone()))
        .unzip();
    for id in &ids {
        begin(model, id);
    }
    Ok(hosts)
}

pub(super) fn begin(model: &mut Model, id: &ReservationId) {
    if model
        .state
        .volume(id)
        .is_none_or(|volume| state(model, volume).is_in_progress())
    {
        return;
    }
    model.state.change_volume(id, Volume::request_save);
    let reader = model.inventory.readers.entry(id.clone()).or_default();
    (reader.needed_since, reader.failures) = (model.clock, Failures::default());
}

/// Returns the pod's retained volumes that can be saved now, or why there are none.
pub(crate) fn validate(model: &Model, pod: SlotName) -> Result<Vec<&Volume>, SaveError> {
    let persisted = &model.state;
    if persisted.uninstall().is_some() {
        return Err(SaveError::Uninstalling);
    }
    let left = persisted.left_volumes().iter();
    let mut volumes: Vec<&Volume> = left
        .filter(|volume| {
            volume.pod().slot() == pod && state(model, volume) != SaveState::Released
        })
        .collect();
    if volumes.is_empty() {
        return Err(SaveError::NoVolume(pod));
    }

    volumes.retain(|volume| !matches!(state(model, volume), SaveState::Saved(_)));
    let Some(first) = volumes.first().copied() else {
        return Err(SaveError::AlreadySaved(pod));
    };
    volumes.retain(|volume| is_agent_listed(model, volume));
    let Some(reachable) = volumes.first().copied() else {
        return Err(SaveError::AgentMissing(first.placement().hostname.clone()));
    };
    if persisted.is_restoring() && !persisted.cluster().is_formed() {
        return Err(SaveError::Restoring);
    }
    volumes.retain(|volume| !selection::may_start(model, volume.id()));
    if volumes.is_empty() {
        return Err(SaveError::MayStillStart(
            reachable.placement().hostname.clone(),
        ));
    }
    Ok(volumes)
}

pub(crate) fn is_agent_listed(model: &Model, volume: &Volume) -> bool {
    !quorum_loss::is_agent_lost(model, &volume.placement().agent_id)
}

/// Whether this volume is unsaved and `backup create --retained` would accept it now.
pub(crate) fn can_be_saved(model: &Model, id: &ReservationId) -> bool {
    model.state.volume(id).is_some_and(|volume| {
        let accepted = validate(model, volume.pod().slot()).unwrap_or_default();
        accepted.contains(&volume) && state(model, volume).is_unsaved()
    })
}

/// Fails the save requests for which no reader task can be launched, and drops observations about
/// volumes and backups that the table of volumes no longer refers to.
pub(crate) fn record_pass(model: &mut Model) {
    let left = model.state.left_volumes().iter();
    let being_saved = left.filter(|volume| volume.contents().is_being_saved());
    let failed = being_saved
        .filter_map(|volume| Some((volume.id().clone(), reader_failure(model, volume)?)));
    for (id, cause) in failed.collect::<Vec<_>>() {
        model
            .state
            .change_volume(&id, |volume| volume.fail_save(&cause));
    }
    let (state, inventory) = (&model.state, &mut model.inventory);
    inventory
        .destroyed_volumes
        .retain(|id| state.volume(id).is_some_and(Volume::is_unowned));
    inventory
        .known_backups
        .retain_checks(|id| state.backups_of_copies().any(|named| named == id));
}

/// Returns why the scheduler gives up launching a reader on this volume until an operator asks
/// again, or `None` if it keeps trying.
fn reader_failure(model: &Model, volume: &Volume) -> Option<String> {
    if !is_agent_listed(model, volume) {
        return Some("Mesos has lost its agent".to_owned());
    }
    let reader = model.inventory.readers.get(volume.id())?;
    if reader.failures.in_a_row >= MAX_READER_ATTEMPTS {
        return reader.failures.last.clone();
    }
    let waits_since = reader
        .needed_since
        .max(reader.failures.retry_at.unwrap_or_default());
    if reader.task.is_none() && model.clock.since(waits_since) >= VOLUME_READ_TIMEOUT {
        return Some(
            "the agent does not offer the volume with its CPUs and memory".to_owned(),
        );
    }
    None
}

/// Describes the current step of saving a volume, for operators. Returns `None` if the volume is
/// not being saved.
pub(crate) fn progress(model: &Model, volume: &Volume) -> Option<String> {
    if !state(model, volume).is_in_progress() {
        return None;
    }
    if !volume.contents().is_being_saved() {
        return Some("looking for its backup in the backup store".to_owned());
    }
    let reader = model.inventory.readers.get(volume.id());
    if reader.is_none_or(|reader| reader.task.is_none()) {
        return Some(
            match reader.and_then(|reader| reader.failures.last.as_ref()) {
                Some(cause) => {
                    format!("its reader has failed, and is launched again: {cause}")
                }
                None => "waiting for the agent to offer it with its resources".to_owned(),
            },
        );
    }
    let Listing::Listed(failures) = &volume.contents().listing else {
        return Some("a reader task lists its data".to_owned());
    };
    let own_export = model
        .state
        .export()
        .filter(|export| export.volume == volume);
    let step = match own_export.map(|own| export::progress(model, own)) {
        None => "waiting for its turn to be uploaded".to_owned(),
        Some(Some(JobState::Transferring { percent })) => {
            format!("{percent}% are uploaded")
        }
        Some(Some(JobState::Done)) => "storing the backup and reading it back".to_owned(),
        Some(_) => "a reader task applies its WAL".to_owned(),
    };
    Some(match &failures.last {
        Some(cause) => format!("{step}, after a failed attempt: {cause}"),
        None => step,
    })
}
