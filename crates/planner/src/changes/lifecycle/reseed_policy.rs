//! `service.reseed_after`: the one case in which the scheduler gives up a formed cluster unasked.

use std::cmp::Reverse;
use std::time::Duration;

use etcd_launch::PodIndex;

use super::switching;
use super::transition::Request;
use crate::changes::restore::{judge_member, judge_unsaved, sources};
use crate::health::quorum;
use crate::model::record::{Initiator, Seat, VolumeFault};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;

/// Lets the cluster begin anew with the newest data that is left, where operators allow it. Most
/// members must have lost their data for good, and the one that is left must have answered all that
/// time.
pub(super) fn request_if_due(draft: &mut Draft<'_>) {
    let (model, now) = (draft.model, draft.now());
    let Some(after) = model.target.reseed_after_ms.map(Duration::from_millis) else {
        return;
    };
    let is_over =
        |since: Option<Timestamp>| since.is_some_and(|it| now >= it.plus(after));
    // Others may come back with newer data.
    let has_data = |seat: &&Seat| {
        seat.votes()
            && !seat.notes().host_gone
            && draft.record.volume_fault(seat.name()) != Some(VolumeFault::Missing)
    };
    let with_data = draft.record.seats.values().filter(has_data).count();
    let voters = quorum::voters(&draft.record).len();
    let can_return = with_data >= quorum::majority(voters);
    if can_return || !is_over(model.observed.without_quorum_since) {
        return;
    }
    let seats = draft.record.seats.names();
    // An etcd that was started without a quorum never answers. Its log tells that it stands still.
    let stands_since = |index: &PodIndex| {
        let answering = model.seen(*index).answering_since;
        let log = || {
            model
                .seen(*index)
                .disk_room
                .filter(|it| it.log_end.is_some())
        };
        answering.or_else(|| log().map(|it| it.log_since))
    };
    let left = seats
        .filter(|index| is_over(stands_since(index)))
        .filter(|index| judge_member(model, *index, &[]).is_ok());
    let left: Vec<PodIndex> = left.collect();
    let end = |index: &PodIndex| {
        let end = model.seen(*index).disk_room?.log_end?;
        Some((end.term, end.index))
    };
    let knows_all = left.iter().all(|index| end(index).is_some());
    let newest = left.into_iter().min_by_key(|index| {
        let answer = quorum::fresh_answer(model, *index);
        let end = end(index).filter(|_| knows_all);
        Reverse((end, answer.map(|answer| answer.raft_index)))
    });
    let request = Request {
        by: Initiator::ReseedPolicy.as_str().to_owned(),
        since: now,
        ..Request::default()
    };
    // A restore that has failed needs an operator.
    let has_failed = draft.record.restore.as_ref().is_some_and(|restore| {
        restore.lacks_source()
            && Initiator::parse(&restore.by) == Some(Initiator::ReseedPolicy)
    });
    match newest.and_then(|pod| sources::newer(model, pod).ok()) {
        Some(sources::Source::Member(pod)) => {
            switching::request_reseed(&mut draft.record, pod, request)
        }
        Some(sources::Source::Backup(id))
            if !has_failed && judge_unsaved(model, &[]).is_ok() =>
        {
            let request = Request {
                without_saving: true,
                ..request
            };
            switching::request_restore(&mut draft.record, id.to_owned(), request);
        }
        _ => {}
    }
}
