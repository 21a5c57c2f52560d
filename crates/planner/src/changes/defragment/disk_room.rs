//! Whether a disk has room for a defragmentation.
//!
//! etcd copies the live data into a second file, which then replaces the first. If the
//! disk fills up meanwhile, the defragmentation fails. The member can then not write its
//! log either, and ends. So a defragmentation does not begin on a disk with too little
//! room. If the free disk space is unknown, defragmentation is allowed.

use std::time::Duration;

use etcd_launch::{LogPosition, RoomReport, SlotName};

use crate::changes::volumes::readers;
use crate::health::alarms;
use crate::model::Model;
use crate::model::observed::DiskRoom;
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;

/// Free space needed beside the second file. etcd continues to write its log, and
/// allocates a whole segment of 64 MB at a time.
// etcd: server/storage/wal, SegmentSizeBytes = 64 * 1000 * 1000.
const LOG_SEGMENT_BYTES: u64 = 64 * 1000 * 1000;

/// An older report says nothing about now. Executors report twice a minute, and single
/// messages may be lost.
const COUNTS_FOR: Duration = Duration::from_secs(150);

/// How much room the member's disk lacks, if that is known.
pub(super) fn lacking(draft: &Draft<'_>, index: SlotName) -> Option<Cause> {
    let room = draft.model.seen(index).disk_space_report?;
    let is_known = draft.now().since(room.at) <= COUNTS_FOR;
    let free = room.free_bytes;
    let in_use = draft.model.readings(index)?.db_size_in_use_bytes();
    let needed = in_use.saturating_add(LOG_SEGMENT_BYTES);
    (is_known && free < needed).then(|| Cause::NoDiskForDefragmentation {
        free_megabytes: free >> 20,
        needed_megabytes: alarms::megabytes(needed),
    })
}

/// Records the free disk space that an executor reports. Ignores executors of earlier
/// launches.
pub(crate) fn note(model: &mut Model, report: &RoomReport, now: Timestamp) {
    let of_member = model.state.slot_of_executor(report.pod, report.generation);
    if let Some(index) =
        of_member.or_else(|| readers::slot_of(model, report.pod, report.generation))
    {
        let before = model.seen(index).disk_space_report;
        let has_no_log = report.log_end == Some(LogPosition::default());
        let log_end = report.log_end.filter(|_| !has_no_log);
        let before = before.filter(|before| before.log_end == log_end);
        let room = DiskRoom {
            at: now,
            free_bytes: report.volume_free_bytes,
            snapshot_bytes: report.snapshot_bytes.unwrap_or(report.volume_free_bytes),
            log_end,
            has_no_log,
            log_since: before.map_or(now, |before| before.log_since),
            data_bytes: report.data_bytes.unwrap_or_default(),
            etcd: report.etcd,
        };
        model.update_seen(index, |it| it.disk_space_report = Some(room));
        if log_end.is_some() {
            crate::changes::agents::clear_host_gone(model, index);
        }
        if report.is_paused
            && of_member.is_some()
            && let Some(slot) = model.state.slots_mut().get_mut(index)
        {
            slot.confirm_paused_launch();
        }
    }
}
