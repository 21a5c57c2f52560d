//! `backup create --retained`: stores the data on a pod's retained volumes as safety backups.
//!
//! A reader task reports what a volume has, the ledger takes that in, and the upload is that of any replaced data. The
//! request is not stored. After a restart of the scheduler the volume is still protected, and `status` advises the
//! command again.

use etcd_launch::PodIndex;
use etcd_launch::volume_jobs::KeptData;

use crate::copies::{READ_WITHIN, READER_ATTEMPTS};
use crate::model::Model;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::record::{
    AbandonedPlacement, Clearance, DataCopy, Failures, Fate, LedgerInput, PlacementStage,
    Record, ReplacedData,
};

/// Why the retained volumes of a pod are not saved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SaveError {
    /// The pod has left no volume behind.
    #[error("{0} has no retained volume. `status` lists those that exist")]
    NoVolume(PodIndex),
    /// All its retained volumes are in backups.
    #[error("the retained data of {0} is saved already. See `backup list`")]
    AlreadySaved(PodIndex),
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
}

/// Has the retained volumes of a pod saved, and returns their hosts.
///
/// # Errors
///
/// Why none of them is. Nothing changes then.
pub fn save(model: &mut Model, pod: PodIndex) -> Result<Vec<Hostname>, SaveError> {
    let volumes = validate(model, pod)?;
    for (volume, _) in &volumes {
        // Until it is read, nothing may release it.
        model.record.mark_unread(volume);
        if model.inventory.to_save.insert(volume.clone()) {
            model.inventory.not_saved.remove(volume);
            let reader = model.inventory.readers.entry(volume.clone()).or_default();
            (reader.wanted_since, reader.failures) = (model.clock, Failures::default());
        }
    }
    Ok(volumes.into_iter().map(|(_, host)| host).collect())
}

/// The volumes of a pod that can be saved now.
pub(crate) fn validate(
    model: &Model,
    pod: PodIndex,
) -> Result<Vec<(ReservationId, Hostname)>, SaveError> {
    let record = &model.record;
    if record.uninstall.is_some() {
        return Err(SaveError::Uninstalling);
    }
    let former = record.abandoned.iter();
    let mut volumes: Vec<&AbandonedPlacement> = former
        .filter(|former| former.pod == pod && former.fate != Fate::GiveBack)
        .collect();
    if volumes.is_empty() {
        return Err(SaveError::NoVolume(pod));
    }
    volumes.retain(|former| is_unsaved(record, &former.placement.reservation_id));
    let Some(first) = volumes.first().copied() else {
        return Err(SaveError::AlreadySaved(pod));
    };
    let agents = model.observed.agents.as_ref();
    volumes.retain(|former| {
        agents.is_none_or(|agents| agents.contains_key(&former.placement.agent_id))
    });
    if volumes.is_empty() {
        return Err(SaveError::AgentAway(first.placement.hostname.clone()));
    }
    if record.is_restoring() && !record.cluster.is_formed() {
        return Err(SaveError::Restoring);
    }
    let volumes = volumes.into_iter().map(|former| &former.placement);
    Ok(volumes
        .map(|placement| (placement.reservation_id.clone(), placement.hostname.clone()))
        .collect())
}

/// Takes in what a reader has found on a retained volume that an operator wants saved.
pub(crate) fn note_retained(
    record: &mut Record,
    volume: &ReservationId,
    kept: &[KeptData],
) {
    record.clear_unread(volume, Clearance::Reported);
    // An operator may have declared its host gone.
    for former in &mut record.abandoned {
        if former.placement.reservation_id == *volume {
            former.placement.stage = PlacementStage::Confirmed;
        }
    }
    for cluster_id in kept.iter().map(|copy| copy.owner.cluster_id) {
        if record
            .replaced
            .iter()
            .all(|data| data.cluster_id != cluster_id)
        {
            record
                .replaced
                .insert(0, ReplacedData::new(cluster_id, 1, Vec::new()));
        }
    }
    record.step_entries(|_| true, LedgerInput::Reported(volume, kept));
}

/// Whether all that is left to save of this data is on volumes that `backup create --retained` has named.
pub(super) fn is_only_retained(model: &Model, data: &ReplacedData) -> bool {
    let is_requested =
        |copy: &DataCopy| model.inventory.to_save.contains(&copy.reservation_id);
    data.uncovered().next().is_some() && data.uncovered().all(is_requested)
}

/// Ends the requests whose volumes are saved, no longer retained, or cannot be saved now.
pub(crate) fn end_requests(model: &mut Model) {
    for volume in model.inventory.to_save.clone() {
        let mut former = model.record.abandoned.iter();
        let is_open = former.any(|former| former.placement.reservation_id == volume)
            && model.record.protection(&volume).is_some();
        let failure = failure(model, &volume).filter(|_| is_open);
        if !is_open || failure.is_some() {
            model.inventory.to_save.remove(&volume);
        }
        if failure.is_some() {
            // Reading has ended the mark, and the CLI goes by its condition.
            model.record.mark_unread(&volume);
        }
        model
            .inventory
            .not_saved
            .extend(failure.map(|why| (volume, why)));
    }
}

/// Why further attempts need an operator first.
fn failure(model: &Model, volume: &ReservationId) -> Option<String> {
    let mut former = model
        .record
        .abandoned
        .iter()
        .map(|former| &former.placement);
    let placement = former.find(|placement| placement.reservation_id == *volume)?;
    if model
        .observed
        .agents
        .as_ref()
        .is_some_and(|agents| !agents.contains_key(&placement.agent_id))
    {
        return Some("Mesos has lost its agent".to_owned());
    }
    let reader = model.inventory.readers.get(volume)?;
    let is_on_volume = |entry: &&ReplacedData| {
        entry.uncovered().any(|copy| copy.reservation_id == *volume)
    };
    let entries = model.record.replaced.iter().filter(is_on_volume);
    let mut failures = entries
        .map(|entry| &entry.failures)
        // Those from before the request do not count.
        .filter(|failures| failures.retry_at > Some(reader.wanted_since))
        .chain([&reader.failures]);
    if let Some(failed) = failures.find(|failures| failures.in_a_row >= READER_ATTEMPTS) {
        return failed.last.clone();
    }
    let waits_since = reader
        .wanted_since
        .max(reader.failures.retry_at.unwrap_or_default());
    let is_unoffered =
        reader.task.is_none() && model.clock.since(waits_since) >= READ_WITHIN;
    is_unoffered.then(|| {
        "the agent does not offer the volume with its CPUs and memory".to_owned()
    })
}

/// Whether this is a retained volume with data that is not known to be in a backup.
pub(crate) fn is_unsaved(record: &Record, volume: &ReservationId) -> bool {
    let mut former = record.abandoned.iter();
    former.any(|former| former.placement.reservation_id == *volume)
        && !is_saved(record, volume)
}

/// Whether all that a reader has found on a volume is in backups.
pub(crate) fn is_saved(record: &Record, volume: &ReservationId) -> bool {
    record.protection(volume).is_none()
        && record
            .replaced
            .iter()
            .any(|entry| entry.is_released_on(volume))
}
