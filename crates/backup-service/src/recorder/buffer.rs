//! Collects the changes from one watch into segments, the files of the continuous backup. This
//! module does no I/O and reads no clock.

use std::collections::{BTreeMap, VecDeque};

use etcd_admin::counters::EVENT_BYTES;
use etcd_admin::watching::Revision;
use etcd_backup::store::Segment;
use etcd_backup::timeline::Head;
use etcd_keys::changes::{Batch, Change, FORMAT};
use etcd_launch::LogPosition;

use crate::state::recording::Ttls;

pub(super) const MAX_SEGMENT_BYTES: usize = 8 << 20;
const MAX_SEGMENT_AGE_MS: u64 = 10_000;
/// If a change may have happened more than this long before the watch received it, it is recorded
/// with a time range instead of an exact time.
const INEXACT_TIME_THRESHOLD_MS: u64 = 2_000;

/// The result of a linearizable read, which proves that etcd had acknowledged no revision after
/// `revision` before the time `at_ms`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Checkpoint {
    /// When the linearizable read was sent.
    pub(super) at_ms: u64,
    pub(super) revision: i64,
    /// The position of a Raft entry that the member had applied before the read.
    pub(super) applied: LogPosition,
}

/// The error for a revision that does not directly follow the previous one, which means that the
/// watch has missed changes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MissedRevision;

/// A segment that is still in memory, and has not been written to the store.
pub(super) struct PendingSegment {
    pub(super) segment: Segment,
    opened_ms: u64,
    pub(super) encoded: Vec<u8>,
    pub(super) leases: Ttls,
}

impl PendingSegment {
    /// Encodes the segment's trailer, which follows the changes and holds the known TTLs of their
    /// leases.
    pub(super) fn trailer(&self) -> Vec<u8> {
        let ttls = self.leases.iter();
        let ttls = ttls.filter_map(|(id, ttl)| Some((*id, ttl.filter(|it| *it > 0)?)));
        let (mut encoded, leases) = (Vec::new(), ttls.collect());
        let batch = Batch {
            format: FORMAT,
            leases,
            ..Batch::default()
        };
        batch.append_to(&mut encoded);
        encoded
    }
}

pub(super) struct SegmentBuffer {
    /// The position that the watch has reached, including changes that are not stored yet.
    pub(super) head: Head,
    /// The last revision that was written before the watch started. The changes up to this revision
    /// have no exact time.
    late_until: i64,
    /// The newest checkpoint whose revision the watch has reached. `ahead` holds the checkpoints
    /// that it has not reached yet.
    reached_checkpoint: Option<Checkpoint>,
    pending_checkpoints: VecDeque<Checkpoint>,
    pub(super) open_segment: Option<PendingSegment>,
    /// Whether a full segment is being compressed. Compression takes the memory of two segments, so
    /// the watch has to wait meanwhile.
    pub(super) is_compressing: bool,
    /// Whether the watch has ended, so that no more changes will arrive.
    pub(super) has_ended: bool,
    /// An estimate of how much memory a member would need to hold all changes received so far.
    pub(super) received_bytes: u64,
}

impl SegmentBuffer {
    pub(super) fn new(head: Head, first: Checkpoint) -> Self {
        let mut buffer = SegmentBuffer::for_history(head, first.revision);
        buffer.add_checkpoint(first);
        buffer
    }

    /// Creates a buffer for past changes, from `head` up to the revision `late_until`.
    pub(super) fn for_history(head: Head, late_until: i64) -> Self {
        SegmentBuffer {
            head,
            late_until,
            reached_checkpoint: None,
            pending_checkpoints: VecDeque::new(),
            open_segment: None,
            is_compressing: false,
            has_ended: false,
            received_bytes: 0,
        }
    }

    /// Whether the watch has not yet reached the revision of the latest checkpoint.
    pub(super) fn is_behind(&self) -> bool {
        !self.pending_checkpoints.is_empty()
    }

    pub(super) fn add_checkpoint(&mut self, checkpoint: Checkpoint) {
        self.pending_checkpoints.push_back(checkpoint);
        self.advance_checkpoints();
    }

    fn advance_checkpoints(&mut self) {
        let revision = self.head.revision;
        while let Some(it) = self
            .pending_checkpoints
            .pop_front_if(|it| it.revision <= revision)
        {
            (self.head.until_ms, self.reached_checkpoint) = (it.at_ms, Some(it));
        }
    }

    /// Adds all changes of one revision. A revision that was added before is ignored.
    pub(super) fn add(
        &mut self,
        (revision, records): Revision,
        now_ms: u64,
    ) -> Result<(), MissedRevision> {
        match revision - self.head.revision {
            ..=0 => return Ok(()),
            1 => {}
            _ => return Err(MissedRevision),
        }
        self.received_bytes += records
            .iter()
            .map(|record| record.len() as u64 + EVENT_BYTES)
            .sum::<u64>();
        let after_ms = self.head.until_ms;
        let change = Change {
            revision,
            after_ms,
            seen_ms: now_ms,
            is_late: revision <= self.late_until
                || now_ms.saturating_sub(after_ms) > INEXACT_TIME_THRESHOLD_MS,
            records,
        };
        let open = self.open_segment.get_or_insert_with(|| PendingSegment {
            segment: Segment {
                first: revision,
                from_ms: after_ms,
                ..Segment::default()
            },
            opened_ms: now_ms,
            encoded: Segment::buffer(),
            leases: BTreeMap::new(),
        });
        (open.segment.last, open.segment.until_ms) = (revision, now_ms);
        for lease in change.leases() {
            open.leases.entry(lease).or_default();
        }
        let batch = Batch {
            changes: vec![change],
            ..Batch::default()
        };
        batch.append_to(&mut open.encoded);
        self.head.revision = revision;
        self.advance_checkpoints();
        Ok(())
    }

    /// Whether the watch has to wait before it adds more changes.
    pub(super) fn is_full(&self) -> bool {
        self.is_compressing
            || (self.open_segment.as_ref())
                .is_some_and(|it| it.encoded.len() >= MAX_SEGMENT_BYTES)
    }

    /// Whether the open segment has to be stored now.
    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        let is_old =
            |it: &PendingSegment| it.opened_ms.abs_diff(now_ms) >= MAX_SEGMENT_AGE_MS;
        self.has_ended || self.is_full() || self.open_segment.as_ref().is_some_and(is_old)
    }

    /// Closes the open segment and returns it for upload, or returns `None` if no segment is open.
    pub(super) fn seal(&mut self) -> Option<PendingSegment> {
        self.is_compressing = self.is_full();
        let mut sealed = self.open_segment.take()?;
        if let Some(reached) = self.reached_checkpoint {
            // Each revision after the checkpoint took a Raft entry of its own, which gives a lower
            // bound for the Raft index.
            let revisions_since_checkpoint =
                self.head.revision.abs_diff(reached.revision);
            let batch = Batch {
                raft_term: reached.applied.term,
                raft_index: reached.applied.index + revisions_since_checkpoint,
                ..Batch::default()
            };
            batch.append_to(&mut sealed.encoded);
        }
        Some(sealed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint(at_ms: u64, revision: i64) -> Checkpoint {
        let applied = LogPosition { term: 2, index: 50 };
        Checkpoint {
            at_ms,
            revision,
            applied,
        }
    }

    /// Returns the buffer of a watch that resumes after revision 4 while the cluster is at revision
    /// 6.
    fn resumed_buffer() -> SegmentBuffer {
        let head = Head {
            revision: 4,
            until_ms: 900,
        };
        SegmentBuffer::new(head, checkpoint(1_000, 6))
    }

    #[test]
    fn changes_have_a_time_range_if_the_watch_was_interrupted_or_behind() {
        let mut buffer = resumed_buffer();
        for (revision, now_ms) in [(4, 1_010), (5, 1_010), (6, 1_010), (7, 1_020)] {
            buffer.add((revision, Vec::new()), now_ms).unwrap();
        }
        buffer.add_checkpoint(checkpoint(1_500, 8));
        buffer.add_checkpoint(checkpoint(4_000, 8));
        assert_eq!(buffer.head.until_ms, 1_000);
        buffer.add((8, Vec::new()), 4_100).unwrap();
        buffer.add((9, Vec::new()), 4_200).unwrap();
        assert_eq!(buffer.add((11, Vec::new()), 4_300), Err(MissedRevision));
        let sealed = buffer.seal().unwrap();
        assert_eq!(sealed.segment.name(), "0000000000000000005-9-900-4200-0.gz");
        let encoded = [sealed.encoded.clone(), sealed.trailer()].concat();
        let batch = Batch::read(&encoded, 5, 9).unwrap();
        let times = batch.changes.iter().map(|it| (it.after_ms, it.is_late));
        let expected = [
            (900, true),
            (900, true),
            (1_000, false),
            (1_000, true),
            (4_000, false),
        ];
        assert_eq!(times.collect::<Vec<_>>(), expected);
        assert_eq!((batch.raft_term, batch.raft_index), (2, 51));
    }

    #[test]
    fn a_segment_is_due_after_10_s_or_8_mb_and_never_while_nothing_changes() {
        for (bytes, now_ms, expected) in [
            (None, 99_000, false),
            (Some(1), 10_999, false),
            (Some(1), 11_000, true),
            (Some(MAX_SEGMENT_BYTES - 100), 1_000, false),
            (Some(MAX_SEGMENT_BYTES), 1_000, true),
        ] {
            let mut buffer = resumed_buffer();
            if let Some(bytes) = bytes {
                buffer.add((5, vec![vec![0; bytes]]), 1_000).unwrap();
            }
            assert_eq!(buffer.is_due(now_ms), expected, "{bytes:?} at {now_ms}");
            buffer.seal();
            assert_eq!(buffer.is_full(), bytes == Some(MAX_SEGMENT_BYTES));
        }
    }
}
