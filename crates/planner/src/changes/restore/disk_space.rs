//! A restore stops a serving cluster only if the disks let it go forward or back.

use std::time::Duration;

use etcd_launch::SlotName;
use etcd_launch::volume_jobs::{self, NEW_WAL_BYTES, restore_bytes};

use super::staging::{self, Verdict};
use crate::changes::lifecycle::fencing;
use crate::health::alarms::megabytes;
use crate::model::observed::DiskRoom;
use crate::model::state::{Restore, RestoreSource};
use crate::model::target::Target;
use crate::turn::draft::Draft;

/// The request for a report can be lost, so this allows for two of the periodic ones.
const REPORTED_WITHIN: Duration = Duration::from_secs(70);

/// The size of the largest backup that the members of a target restore without a second copy, in bytes.
pub(super) fn largest_in_place(target: &Target) -> u64 {
    volume_jobs::largest_in_place(
        target.program.version,
        target.tuning.quota_backend_bytes,
    )
}

/// Checks the disks for the restore of a backup of this size. The dry run and the restore both ask this.
///
/// # Errors
///
/// What is missing, and what to do.
pub fn validate_all(
    target: &Target,
    disks: impl IntoIterator<Item = (SlotName, DiskRoom)>,
    bytes: u64,
    flags: Flags<'_>,
    is_served: bool,
) -> Result<(), String> {
    // A cluster that is down loses nothing by trying.
    if !is_served && flags.deletes_old {
        return Ok(());
    }
    disks
        .into_iter()
        .filter(|(pod, _)| !flags.fenced.contains(pod))
        .try_for_each(|(pod, mut disk)| {
            // The download goes to the volume, and becomes the database.
            if bytes <= largest_in_place(target) {
                disk.snapshot_bytes = disk.free_bytes;
            }
            validate_disk(pod, &disk, bytes, flags.deletes_old, flags.without_saving)
        })
}

/// The flags of `restore`.
#[derive(Clone, Copy, Debug)]
pub struct Flags<'a> {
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
    bytes: u64,
    deletes_old: bool,
    without_saving: bool,
) -> Result<(), String> {
    // A safety backup needs that even before any data is restored.
    if disk.free_bytes < NEW_WAL_BYTES {
        return Err(format!(
            "the volume of {pod} has {} MB free, and a restore needs at least {} MB, even if it deletes the current data. Free space on its disk",
            disk.free_bytes >> 20,
            NEW_WAL_BYTES >> 20
        ));
    }
    // If the sandbox is on the same disk, the download takes half of what is freed.
    let copies = if disk.snapshot_bytes < disk.free_bytes {
        2
    } else {
        1
    };
    let after_deletion =
        disk.snapshot_bytes + disk.data_bytes.saturating_sub(NEW_WAL_BYTES) / copies;
    let deletion_helps = bytes <= after_deletion;
    let needed = restore_bytes(bytes, copies, !without_saving);
    if bytes <= disk.snapshot_bytes && needed <= disk.free_bytes
        || deletes_old && deletion_helps
    {
        return Ok(());
    }
    let remedy = if deletion_helps {
        "Start the restore again with --delete-old-data to delete the current data of the members"
    } else {
        "Free space there; deleting the current data would not be enough"
    };
    if bytes <= disk.snapshot_bytes {
        return Err(format!(
            "the disk of {pod} has {} MB free, and the restore needs {} MB beside the current data, with its WAL files. {remedy}",
            disk.free_bytes >> 20,
            megabytes(needed)
        ));
    }
    Err(format!(
        "the disk of {pod} has space for a backup of {} MB, and this one has {} MB. {remedy}",
        disk.snapshot_bytes >> 20,
        megabytes(bytes)
    ))
}

/// Just before the members stop. Staged data has the space that it needs.
pub(crate) fn check(draft: &Draft<'_>, restore: &Restore) -> Verdict {
    let mut verdict = Verdict::Stop;
    for pod in draft.state.slots().names().filter(|pod| {
        !staging::is_staged(draft, *pod)
            && !fencing::is_fenced(&draft.state.fenced(), draft.slot(*pod))
    }) {
        let disk = draft.model.seen(pod).disk_room;
        if draft.status(pod).is_serving()
            && disk.is_none_or(|disk| disk.at < restore.since)
        {
            let connected = draft.model.session().map(|session| session.since);
            if draft
                .now()
                .since(restore.since.max(connected.unwrap_or_default()))
                >= REPORTED_WITHIN
            {
                return Verdict::Fail(format!(
                    "the executor of {pod} does not report its free disk space. Repair or replace the pod"
                ));
            }
            verdict = Verdict::Wait;
        } else if let Some(why) =
            disk.and_then(|disk| obstacle(draft, restore, pod, &disk))
        {
            return Verdict::Fail(why);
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
    let is_served = draft.model.has_quorum();
    match restore.source()? {
        RestoreSource::Backup { bytes, .. } => {
            let flags = Flags {
                fenced: &draft.state.fenced(),
                deletes_old: restore.deletes_old,
                without_saving: restore.without_saving,
            };
            validate_all(
                &draft.model.target,
                [(pod, *disk)],
                *bytes,
                flags,
                is_served,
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
