//! How far each member's log is known to have come. With that, an older copy of its data
//! is recognized when the member is launched again.
//!
//! The raft index in a member's status is what etcd knows to be committed. etcd may
//! report it before its own log has it on disk: since 3.5 it announces the index first
//! and writes then, and a follower may get an entry and its commit at once. After a crash
//! in between, the log is shorter than reported, and a good member would be refused. So
//! an answer counts only together with a linearizable read that came after it. The
//! member's raft returns the read with a later batch than the one that brought the index,
//! and it begins no batch before the last one is on disk. (etcd: `raftNode.start` in
//! `etcdserver/raft.go`, `node.run` of raft.)

use std::time::Duration;

use etcd_launch::{LogPosition, SlotName};

use crate::model::Model;
use crate::model::evidence::ObservedRevision;
use crate::model::observed::MemberAnswer;
use crate::model::state::WalHighWaterMark;
use crate::model::time::Timestamp;

/// How old the recorded position may become while members write. If the scheduler
/// crashes, newer positions are lost. Whenever a launch ends, the newest position is
/// recorded at once.
const WRITTEN_DOWN_EVERY: Duration = Duration::from_secs(10);

/// The scheduler's own checks commit entries too. So do leases and users, which change no revision.
const IDLE_WRITE_INTERVAL: Duration = Duration::from_secs(600);

/// Each member is probed again within this time.
const PROBED_WITHIN: Duration = Duration::from_secs(2);

pub(crate) fn record_revision(model: &mut Model, revision: i64) {
    let known = model
        .observed
        .revision
        .filter(|known| known.revision == revision);
    model.observed.revision = Some(ObservedRevision {
        revision,
        first_read_at: known.map_or(model.clock, |known| known.first_read_at),
        last_read_at: model.clock,
    });
}

/// How long a position that was recorded at this time may stay.
fn write_interval(model: &Model, recorded_at: Timestamp) -> Duration {
    let is_idle = model.observed.revision.is_some_and(|seen| {
        recorded_at.since(seen.first_read_at) >= PROBED_WITHIN
            && model.clock.since(seen.last_read_at) < WRITTEN_DOWN_EVERY
    });
    if is_idle {
        IDLE_WRITE_INTERVAL
    } else {
        WRITTEN_DOWN_EVERY
    }
}

/// Notes the log position that a member's answer proves.
pub(crate) fn note_answer(
    model: &mut Model,
    index: SlotName,
    answer: &MemberAnswer,
    now: Timestamp,
) {
    let is_ours = model.state.identity_of(index).is_some_and(|ours| {
        ours.member_id == answer.member_id && ours.cluster_id == answer.cluster_id
    });
    if !answer.linearizable || !is_ours {
        return;
    }
    let position = LogPosition {
        term: answer.raft_term,
        index: answer.raft_index,
    };
    let reached = WalHighWaterMark {
        member_id: answer.member_id,
        position,
        at: now,
    };
    let known = model
        .seen(index)
        .wal_high_water_mark
        .filter(|it| it.member_id == answer.member_id);
    let mut newest = known.unwrap_or(reached);
    newest.position = newest.position.or_later(position);
    model.update_seen(index, |seen| seen.wal_high_water_mark = Some(newest));
    let recorded = model.state.slots().get(index);
    let due = match recorded.and_then(|slot| {
        Some((slot.wal_high_water_mark()?, slot.wal_high_water_mark_at()?))
    }) {
        None => true,
        Some((recorded, at)) => {
            let later = recorded.or_later(newest.position);
            later.term > recorded.term
                || (later != recorded && now.since(at) >= write_interval(model, at))
        }
    };
    if due {
        write_down(model, now);
    }
}

/// Records the newest positions of all members, in one change of the state.
pub(crate) fn write_down(model: &mut Model, now: Timestamp) {
    for (index, reached) in model.seen_by_slot(|seen| seen.wal_high_water_mark) {
        if let Some(slot) = model.state.slots_mut().get_mut(index)
            && slot.membership().member_id() == Some(reached.member_id)
        {
            slot.raise_wal_high_water_mark(reached.position, now);
        }
    }
}
