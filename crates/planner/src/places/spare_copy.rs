//! The spare copy: one volume keeps the replaced data of the newest restore while its safety backup is only in a sandbox.
//!
//! Mesos collects the sandbox of an ended scheduler within a minute if the agent's disk is 90 % full, and loses it with the
//! host. Such a backup alone is too little for the only copy of clients' writes. So one copy stays until the backup's pin
//! ends or a durable store has it. If the backup is lost before, the exporter saves that copy again.
//!
//! The spare copy is a precaution, and must never be in the way. It goes when its member or the next restore needs the
//! space, when that restore has replaced newer data, and with its volume when the pod leaves that.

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

/// The copy that stays, with its volume.
pub(super) fn find(model: &Model) -> Option<(&ReservationId, KeptData)> {
    let state = &model.state;
    let newest = state.replaced().last()?;
    let mut candidates = Vec::new();
    for (pod, slot) in state.slots().iter() {
        let Some(volume) = slot.volume() else {
            continue;
        };
        for copy in &volume.contents().copies {
            let is_reported =
                copy.cluster_id == newest.cluster_id && copy.found.is_some();
            if is_reported
                && has_pinned_backup_in_sandbox(model, copy)
                && !needs_space(model, pod)
            {
                candidates.push((pod, volume.id(), copy));
            }
        }
    }
    // The best copy is never told to go, so no two copies are deleted on the strength of each other.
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

/// Whether a slot's member, or the restore that is being prepared, needs the space of the data that is set aside there.
pub(crate) fn needs_space(model: &Model, pod: SlotName) -> bool {
    let Some(slot) = model.state.slots().get(pod) else {
        return false;
    };
    if may_wait_for_deletion(&model.state, slot) {
        return true;
    }
    let (Some(volume), Some(disk)) = (slot.volume(), model.seen(pod).disk_room) else {
        return false;
    };
    let free = disk.free_bytes.min(unused_bytes(model, volume, &disk));
    // A defragmentation, a snapshot from the leader and a reseed each write a second copy of the database.
    let for_member = disk.data_bytes + MARGIN_BYTES;
    // A restore may have to copy its download.
    free < for_member + 2 * next_backup_bytes(model)
}

/// The size of a volume, or the smaller one to which an update is going to shrink it.
fn smallest_size(model: &Model, placement: &Placement) -> Megabytes {
    if model.resizes_volume(placement) {
        placement.volume_size().min(model.target.needs.volume)
    } else {
        placement.volume_size()
    }
}

/// What the member's data and the data that is set aside leave of a volume at its smallest size.
fn unused_bytes(model: &Model, volume: &Volume, disk: &DiskRoom) -> u64 {
    let set_aside = model.inventory.set_aside_bytes.get(volume.id());
    // An executor of an earlier release does not report it.
    let used = disk.data_bytes + set_aside.copied().unwrap_or(disk.data_bytes);
    (smallest_size(model, volume.placement()).0 << 20).saturating_sub(used)
}

/// Whether a volume that is to shrink still has a copy with a backup, which may not fit into the new size.
///
/// Mesos shrinks a volume whatever is on it, and may then kill the member for exceeding its disk quota. That would fail the
/// update, so the member keeps running until its executor has deleted the copy.
pub(crate) fn delays_shrinking(model: &Model, pod: SlotName) -> bool {
    let Some(volume) = model.state.volume_of(pod) else {
        return false;
    };
    let shrinks =
        smallest_size(model, volume.placement()) < volume.placement().volume_size();
    let mut copies = volume.contents().copies.iter();
    let has_copy = copies.any(|copy| copy.backup_id().is_some());
    let disk = model.seen(pod).disk_room;
    let fits =
        disk.is_some_and(|disk| unused_bytes(model, volume, &disk) >= MARGIN_BYTES);
    shrinks && has_copy && !fits
}

/// With `--delete-old-data`, a member that lacks space does not start before the replaced data is deleted.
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

/// Notes how much data the executor of a slot has set aside.
pub(crate) fn record_size(model: &mut Model, report: &RoomReport) {
    let (state, sizes) = (&model.state, &mut model.inventory.set_aside_bytes);
    let pod = state.slot_of_executor(report.pod, report.generation);
    if let Some(volume) = pod.and_then(|pod| state.reservation_of(pod))
        && let Some(bytes) = report.set_aside_bytes
    {
        sizes.insert(volume.clone(), bytes);
    }
    sizes.retain(|volume, _| state.slot_with(volume).is_some());
}

/// Persists what follows from the deliberate deletion of a backup, which the next scheduler would take for a loss.
///
/// The copies in slots are given up if their backup was in a sandbox. The deletion has ended its pin, and a new backup would
/// take the space that the deletion was to free. The volumes of former voters no longer rely on the backup.
pub(crate) fn follow_deletions(model: &mut Model, checks: &BackupChecks) {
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
