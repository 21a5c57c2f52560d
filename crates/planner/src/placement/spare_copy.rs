//! The spare copy: while the safety backup of the newest restore exists only in the scheduler's
//! sandbox, one volume keeps the data that the restore has replaced.
//!
//! Mesos garbage-collects the sandbox of a terminated scheduler within a minute if the agent's disk
//! is 90 % full, and the sandbox is lost with its host. That is too fragile for the only copy of
//! clients' writes. So one copy stays on a volume until the backup's pin expires or the backup is
//! in a durable store. If the backup is lost before that, the exporter saves the spare copy again.
//!
//! The spare copy is a precaution, and must never block other work. It is deleted when its member
//! or the next restore needs the space, when the next restore has replaced newer data, or together
//! with its volume when the pod leaves the volume.

use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{RoomReport, SlotName};

use crate::model::Model;
use crate::model::backup_proof::{BackupCheck, BackupChecks, Storage};
use crate::model::observed::DiskRoom;
use crate::model::offer::{Megabytes, ReservationId};
use crate::model::state::{
    Custody, DataCopy, Lifecycle, PersistedState, Placement, RestoreSource, Slot, Volume,
};

/// The free space that a member needs beside a second copy of its database. It covers new WAL files, and the growth of the
/// database between two of the executor's reports.
const MARGIN_BYTES: u64 = 512 << 20;

/// Returns the spare copy and the ID of its volume, or `None` if no copy needs to be kept.
pub(super) fn find(model: &Model) -> Option<(&ReservationId, KeptData)> {
    let state = &model.state;
    let newest_replaced = state.replaced_clusters().last()?;
    let mut candidates = Vec::new();
    for (pod, slot) in state.slots().iter() {
        let Some(volume) = slot.volume() else {
            continue;
        };
        for copy in &volume.contents().copies {
            let is_reported =
                copy.cluster_id == newest_replaced.cluster_id && copy.found.is_some();
            if is_reported
                && has_pinned_backup_in_sandbox(model, copy)
                && !needs_space(model, pod)
            {
                candidates.push((pod, volume.id(), copy));
            }
        }
    }
    // The best copy is always the one that is kept, so two copies can never both be deleted because
    // each relies on the other.
    let (_, volume, best) = candidates.into_iter().max_by_key(|(pod, _, copy)| {
        (
            model.runs(*pod) && !model.is_unreachable(*pod),
            !copy.origin.is_corrupt,
            copy.found
                .map(|found| (found.log_end.term, found.log_end.index)),
            matches!(copy.custody, Custody::Saved(_)),
        )
    })?;
    Some((volume, best.found?))
}

fn has_pinned_backup_in_sandbox(model: &Model, copy: &DataCopy) -> bool {
    let check = copy
        .backup_id()
        .and_then(|id| model.inventory.known_backups.check(id));
    check
        == Some(&BackupCheck::Restorable(Storage::Sandbox {
            is_pinned: true,
        }))
}

/// Whether a slot's member, or the restore that is being prepared, needs the disk space that
/// set-aside data occupies on the slot's volume.
pub(crate) fn needs_space(model: &Model, pod: SlotName) -> bool {
    let Some(slot) = model.state.slots().get(pod) else {
        return false;
    };
    if may_wait_for_deletion(&model.state, slot) {
        return true;
    }
    let (Some(volume), Some(disk)) = (slot.volume(), model.seen(pod).disk_space_report)
    else {
        return false;
    };
    let free = disk.free_bytes.min(unused_bytes(model, volume, &disk));
    // A defragmentation, a snapshot from the leader and a reseed each write a second copy of the database.
    let for_member = disk.data_bytes + MARGIN_BYTES;
    // A restore may have to copy the backup that it has downloaded, so its size counts twice.
    free < for_member + 2 * next_backup_bytes(model)
}

/// Returns the current size of a volume or, if an update is going to shrink it, its future size.
fn smallest_size(model: &Model, placement: &Placement) -> Megabytes {
    if model.resizes_volume(placement) {
        placement.volume_size().min(model.target.needs.volume)
    } else {
        placement.volume_size()
    }
}

/// Returns the bytes that remain on a volume after the member's data and the set-aside data,
/// allowing for a pending shrink.
fn unused_bytes(model: &Model, volume: &Volume, disk: &DiskRoom) -> u64 {
    let set_aside = model.inventory.set_aside_bytes.get(volume.id());
    // Executors of earlier releases do not report the size of set-aside data, so assume that it
    // equals the member's data.
    let used = disk.data_bytes + set_aside.copied().unwrap_or(disk.data_bytes);
    (smallest_size(model, volume.placement()).0 << 20).saturating_sub(used)
}

/// Whether shrinking the pod's volume has to wait, because the volume still holds a backed-up data
/// copy that may not fit into the new size.
///
/// Mesos shrinks a volume regardless of its contents, and may then kill the member for exceeding
/// its disk quota. That would fail the update, so the member keeps running until its executor has
/// deleted the copy.
pub(crate) fn delays_shrinking(model: &Model, pod: SlotName) -> bool {
    let Some(volume) = model.state.volume_of(pod) else {
        return false;
    };
    let shrinks =
        smallest_size(model, volume.placement()) < volume.placement().volume_size();
    let mut copies = volume.contents().copies.iter();
    let has_copy = copies.any(|copy| copy.backup_id().is_some());
    let disk = model.seen(pod).disk_space_report;
    let fits =
        disk.is_some_and(|disk| unused_bytes(model, volume, &disk) >= MARGIN_BYTES);
    shrinks && has_copy && !fits
}

/// Whether the slot's member may be waiting for the replaced data to be deleted. During a restore
/// with `--delete-old-data`, a member that lacks disk space does not start before that deletion.
fn may_wait_for_deletion(state: &PersistedState, slot: &Slot) -> bool {
    let deletes_old = state.restore().is_some_and(|restore| restore.deletes_old);
    let has_started = slot
        .membership()
        .enrolled()
        .is_some_and(|member| member.started);
    deletes_old && state.is_restoring() && !has_started
}

/// The size of the backup that a restore is about to write beside the current data. 0 if there is none.
fn next_backup_bytes(model: &Model) -> u64 {
    let state = &model.state;
    let Some(restore) = state
        .restore()
        .filter(|_| state.lifecycle() == Lifecycle::Staging)
    else {
        return 0;
    };
    let candidate = match &model.inventory.restore_candidate {
        Some((number, source)) if *number == restore.number => Some(source),
        _ => None,
    };
    match restore.source().or(candidate) {
        Some(RestoreSource::Backup { bytes, .. }) => *bytes,
        _ => 0,
    }
}

/// Records the size of the set-aside data that a slot's executor has reported.
pub(crate) fn record_set_aside_size(model: &mut Model, report: &RoomReport) {
    let (state, sizes) = (&model.state, &mut model.inventory.set_aside_bytes);
    let pod = state.slot_of_executor(report.pod, report.generation);
    if let Some(volume) = pod.and_then(|pod| state.reservation_of(pod))
        && let Some(bytes) = report.set_aside_bytes
    {
        sizes.insert(volume.clone(), bytes);
    }
    sizes.retain(|volume, _| state.slot_with_reservation(volume).is_some());
}

/// Updates the persisted state after a backup was deleted on purpose. Otherwise the next scheduler
/// would mistake the missing backup for a loss.
///
/// If the backup was in a sandbox, the copies that rely on it on the slots' volumes are discarded:
/// the deletion has ended the backup's pin, and saving them again would use the space that the
/// deletion was meant to free. The volumes of former voters stop relying on the backup.
pub(crate) fn apply_backup_deletions(model: &mut Model, checks: &BackupChecks) {
    for (id, check) in checks {
        if *check != BackupCheck::Deleted {
            continue;
        }
        model.state.forget_unreported_copies(id);
        let before = model.inventory.known_backups.check(id);
        if before.is_some_and(BackupCheck::is_in_sandbox) {
            model.state.discard_set_aside(id);
        }
    }
}
