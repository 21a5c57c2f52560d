//! Disk space checks for a restore. A restore stops a serving cluster only if the disks have enough
//! space to either complete the restore or roll it back.

use std::time::Duration;

use etcd_launch::SlotName;
use etcd_launch::volume_jobs::{self, NEW_WAL_BYTES, required_restore_bytes};

use super::staging::{self, StopVerdict};
use crate::changes::lifecycle::fencing;
use crate::health::alarms::megabytes;
use crate::model::Model;
use crate::model::backup_proof::BackupCheck;
use crate::model::observed::DiskRoom;
use crate::model::state::{DataCopy, Restore, RestoreSource, Volume};
use crate::model::target::Target;
use crate::placement::{proof_requests, spare_copy};
use crate::reconcile::draft::Draft;

/// How long a restore waits for an executor's report. The request for a report can be lost, so this
/// covers two of the executor's periodic reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(70);

/// Returns the size in bytes of the largest backup that members with this target configuration can
/// restore without making a second copy of it.
pub(super) fn max_in_place_restore_bytes(target: &Target) -> u64 {
    volume_jobs::max_in_place_restore_bytes(
        target.program.version,
        target.tuning.quota_backend_bytes,
    )
}

/// Returns the disk space that a restore can use on a pod's volume, or `None` if the executor has
/// not reported it. Old data that is set aside and has a backup counts as free, because it is
/// deleted if the restore needs the space.
#[must_use]
pub fn available_space(model: &Model, pod: SlotName) -> Option<DiskRoom> {
    let mut disk = model.seen(pod).disk_space_report?;
    let volume = reclaimable_volume(model, pod);
    if let Some(bytes) =
        volume.and_then(|volume| model.inventory.set_aside_bytes.get(volume.id()))
    {
        disk.snapshot_bytes += bytes / copies_on_disk(&disk);
        disk.free_bytes += bytes;
    }
    Some(disk)
}

/// Returns the pod's volume if its executor can be expected to delete all the set-aside data on it
/// within seconds.
fn reclaimable_volume(model: &Model, pod: SlotName) -> Option<&Volume> {
    let slot = model.state.slots().get(pod)?;
    let (volume, known_backups) = (slot.volume()?, &model.inventory.known_backups);
    let can_delete = slot.votes()
        && slot.running().is_some_and(|launch| !launch.paused)
        && !model.is_unreachable(pod);
    let has_backup = |copy: &DataCopy| {
        let check = copy.backup_id().and_then(|id| known_backups.check(id));
        matches!(check, Some(BackupCheck::Restorable(_)))
    };
    let is_overdue = known_backups.requests.iter().any(|((id, _), request)| {
        id == volume.id() && model.clock.since(request.since) >= REPORT_TIMEOUT
    });
    (can_delete && !is_overdue && volume.contents().copies.iter().all(has_backup))
        .then_some(volume)
}

/// Whether the restore needs the space of a copy that an executor is about to delete.
pub(super) fn awaits_deletion(draft: &Draft<'_>) -> bool {
    let model = draft.model;
    let requested_at = draft.state.restore().map(|restore| restore.since);
    let connected_at = model.session().map(|session| session.since);
    let may_get_report = requested_at
        .max(connected_at)
        .is_some_and(|since| draft.now().since(since) < REPORT_TIMEOUT);
    model.state.slots().names().any(|pod| {
        let Some(volume) = reclaimable_volume(model, pod) else {
            return false;
        };
        let mut copies = volume.contents().copies.iter();
        copies.any(|copy| {
            may_get_report || proof_requests::is_reported(model, volume, copy)
        }) && spare_copy::needs_space(model, pod)
    })
}

/// Returns how many copies of the backup a restore writes to the volume's disk. It is two if the
/// Mesos sandbox is on the same disk, since the download then takes half of any freed space.
fn copies_on_disk(disk: &DiskRoom) -> u64 {
    if disk.snapshot_bytes < disk.free_bytes {
        2
    } else {
        1
    }
}

/// Checks that the disks have enough space to restore a backup of `backup_bytes`. Both the dry run
/// and the restore call this.
///
/// # Errors
///
/// Returns a message that says which pod lacks space, and what to do about it.
pub fn validate_all(
    target: &Target,
    disks: impl IntoIterator<Item = (SlotName, DiskRoom)>,
    backup_bytes: u64,
    flags: RestoreFlags<'_>,
    is_serving: bool,
) -> Result<(), String> {
    // If the cluster is down and its data may be deleted, nothing is lost by trying.
    if !is_serving && flags.deletes_old {
        return Ok(());
    }
    disks
        .into_iter()
        .filter(|(pod, _)| !flags.fenced.contains(pod))
        .try_for_each(|(pod, mut disk)| {
            // In a restore in place, the backup is downloaded to the volume and becomes the
            // database, so all free space is usable.
            if backup_bytes <= max_in_place_restore_bytes(target) {
                disk.snapshot_bytes = disk.free_bytes;
            }
            validate_disk(
                pod,
                &disk,
                backup_bytes,
                flags.deletes_old,
                flags.without_saving,
            )
        })
}

/// The flags of the `restore` command that affect the disk space check.
#[derive(Clone, Copy, Debug)]
pub struct RestoreFlags<'a> {
    /// `--fenced`.
    pub fenced: &'a [SlotName],
    /// `--delete-old-data`.
    pub deletes_old: bool,
    /// `--without-saving-present-data`.
    pub without_saving: bool,
}

fn validate_disk(
    pod: SlotName,
    disk: &DiskRoom,
    backup_bytes: u64,
    deletes_old: bool,
    without_saving: bool,
) -> Result<(), String> {
    // Taking the safety backup needs space for new WAL files, even before any data is restored.
    if disk.free_bytes < NEW_WAL_BYTES {
        return Err(format!(
            "the volume of {pod} has {} MB free, and a restore needs at least {} MB, even if it deletes the current data. Free space on its disk",
            disk.free_bytes >> 20,
            NEW_WAL_BYTES >> 20
        ));
    }
    let copies = copies_on_disk(disk);
    let after_deletion =
        disk.snapshot_bytes + disk.data_bytes.saturating_sub(NEW_WAL_BYTES) / copies;
    let deletion_helps = backup_bytes <= after_deletion;
    let needed = required_restore_bytes(backup_bytes, copies, !without_saving);
    if backup_bytes <= disk.snapshot_bytes && needed <= disk.free_bytes
        || deletes_old && deletion_helps
    {
        return Ok(());
    }
    let remedy = if deletion_helps {
        "Start the restore again with --delete-old-data to delete the current data of the members"
    } else {
        "Free space there; deleting the current data would not be enough"
    };
    if backup_bytes <= disk.snapshot_bytes {
        return Err(format!(
            "the disk of {pod} has {} MB free, and the restore needs {} MB beside the current data, with its WAL files. {remedy}",
            disk.free_bytes >> 20,
            megabytes(needed)
        ));
    }
    Err(format!(
        "the disk of {pod} has space for a backup of {} MB, and this one has {} MB. {remedy}",
        disk.snapshot_bytes >> 20,
        megabytes(backup_bytes)
    ))
}

/// Checks disk space one last time before a restore stops the members. Pods whose restored data is
/// already staged are skipped, because that data has its space.
pub(crate) fn check(draft: &Draft<'_>, restore: &Restore) -> StopVerdict {
    if awaits_deletion(draft) {
        return StopVerdict::Wait;
    }
    let mut verdict = StopVerdict::MayStop;
    for pod in draft.state.slots().names().filter(|pod| {
        !staging::is_staged(draft, *pod)
            && !fencing::is_fenced(&draft.state.fenced_slots(), draft.slot(*pod))
    }) {
        let disk = available_space(draft.model, pod);
        if draft.status(pod).is_serving()
            && disk.is_none_or(|disk| disk.at < restore.since)
        {
            let connected = draft.model.session().map(|session| session.since);
            if draft
                .now()
                .since(restore.since.max(connected.unwrap_or_default()))
                >= REPORT_TIMEOUT
            {
                return StopVerdict::Fail(format!(
                    "the executor of {pod} does not report its free disk space. Repair or replace the pod"
                ));
            }
            verdict = StopVerdict::Wait;
        } else if let Some(why) =
            disk.and_then(|disk| obstacle(draft, restore, pod, &disk))
        {
            return StopVerdict::Fail(why);
        }
    }
    verdict
}

fn obstacle(
    draft: &Draft<'_>,
    restore: &Restore,
    pod: SlotName,
    disk: &DiskRoom,
) -> Option<String> {
    let is_serving = draft.model.has_quorum();
    match restore.source()? {
        RestoreSource::Backup { bytes, .. } => {
            let flags = RestoreFlags {
                fenced: &draft.state.fenced_slots(),
                deletes_old: restore.deletes_old,
                without_saving: restore.without_saving,
            };
            validate_all(
                &draft.model.target,
                [(pod, *disk)],
                *bytes,
                flags,
                is_serving,
            )
            .err()
        }
        RestoreSource::Reseed(source) | RestoreSource::Rollback(source) => {
            let bytes = draft.model.readings(pod)?.db_size_bytes();
            (source.slot == draft.slot(pod).id() && disk.free_bytes < bytes).then(|| {
                format!("the volume of {pod} has {} MB free, and a copy of its data needs {} MB", disk.free_bytes >> 20, megabytes(bytes))
            })
        }
    }
}
