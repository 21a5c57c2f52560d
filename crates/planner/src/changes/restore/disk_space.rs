//! A restore stops a serving cluster only if the disks let it go forward or back.

use std::time::Duration;

use etcd_launch::PodIndex;
use etcd_launch::volume_jobs::NEW_WAL_BYTES;

use super::staging::{self, Verdict};
use crate::health::alarms::megabytes;
use crate::health::quorum;
use crate::model::observed::DiskRoom;
use crate::model::record::{Restore, RestoreSource};
use crate::turn::draft::Draft;

/// Executors before 1.4.0 report only every 30 s.
const REPORTED_WITHIN: Duration = Duration::from_secs(70);

/// Checks that a backup of this size can be restored on a pod's disk. The dry run asks the same.
///
/// # Errors
///
/// What is missing, and what to do.
pub fn validate(
    pod: PodIndex,
    disk: &DiskRoom,
    bytes: u64,
    deletes_old: bool,
) -> Result<(), String> {
    // The restored member, the safety backup and a rollback each need that.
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
    // Executors of 1.0.0 do not report the size of their data.
    let deletion_helps = bytes <= after_deletion || disk.data_bytes == 0;
    if bytes <= disk.snapshot_bytes || deletes_old && deletion_helps {
        return Ok(());
    }
    let remedy = if deletion_helps {
        "Start the restore again with --delete-old-data to delete the current data of the members"
    } else {
        "Free space there; deleting the current data would not be enough"
    };
    Err(format!(
        "the disk of {pod} has space for a backup of {} MB, and this one has {} MB. {remedy}",
        disk.snapshot_bytes >> 20,
        megabytes(bytes)
    ))
}

/// Just before the members stop. Staged data has the space that it needs.
pub(super) fn check(draft: &Draft<'_>, restore: &Restore) -> Verdict {
    let mut verdict = Verdict::Stop;
    for pod in draft
        .record
        .seats
        .names()
        .filter(|pod| !staging::is_staged(draft, *pod))
    {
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
    pod: PodIndex,
    disk: &DiskRoom,
) -> Option<String> {
    let is_served = draft
        .record
        .seats
        .names()
        .any(|pod| draft.status(pod).is_serving());
    match restore.source()? {
        // A cluster that is down loses nothing by trying.
        RestoreSource::Backup { .. } if !is_served && restore.deletes_old => None,
        RestoreSource::Backup { bytes, .. } => {
            validate(pod, disk, *bytes, restore.deletes_old).err()
        }
        RestoreSource::Member { pod: source, .. } => {
            let bytes = quorum::fresh_answer(draft.model, *source)?.db_size_bytes;
            (*source == pod && disk.free_bytes < bytes).then(|| {
                format!("the volume of {pod} has {} MB free, and a copy of its data needs {} MB", disk.free_bytes >> 20, megabytes(bytes))
            })
        }
    }
}
