//! Which states planned work explains. Such a state is no fault.

use std::time::Duration;

use etcd_launch::{Phase, PodIndex};

use crate::health::{alarms, defragmenting, quorum};
use crate::model::Model;
use crate::model::observed::MesosLink;
use crate::model::record::{EndKind, Membership, ReplaceCause, Seat};
use crate::model::time::Timestamp;

/// A start explains for this long why a member does not serve.
pub(crate) const STARTS_WITHIN: Duration = Duration::from_secs(120);

/// The members have elected a leader this long after a stop, start or membership change.
const SETTLES_WITHIN: Duration = Duration::from_secs(15);

/// The record keeps these only as the reason of the member that has left.
const REQUESTED: [ReplaceCause; 4] = [
    ReplaceCause::Operator,
    ReplaceCause::Update,
    ReplaceCause::Drain,
    ReplaceCause::Maintenance,
];

/// Whether the scheduler is removing this pod's member on request. Its peers then hang up,
/// and its etcd exits.
#[must_use]
pub fn is_being_removed(model: &Model, pod: PodIndex) -> bool {
    let seats = &model.record.seats;
    let Some(seat) = seats.get(pod) else {
        return false;
    };
    let is_requested = seat
        .duty
        .request()
        .is_some_and(|request| request.cause != ReplaceCause::Policy);
    let successor_votes = seats.get(pod.successor()).is_some_and(Seat::votes);
    let is_cancelled =
        !pod.is_leaving() && seats.get(pod.leaving()).is_some_and(|old| old.duty.stays());
    seat.duty.way().is_some() && is_requested
        || pod.is_leaving() && !seat.duty.stays() && successor_votes
        || is_cancelled
        || matches!(&seat.membership, Membership::Lost { why, .. } if REQUESTED.iter().any(|cause| cause.as_str() == why))
        || !model.target.wants(pod)
}

/// Whether the pod's launch got lost with a scheduler that ended. That counts as no failure.
pub(crate) fn was_never_sent(seat: &Seat) -> bool {
    let unseen = seat.launch.as_ref().filter(|launch| !launch.seen);
    let end = unseen.and_then(|launch| launch.end.as_ref());
    end.is_some_and(|end| end.kind == EndKind::Gone) && seat.failures.in_a_row == 0
}

/// Whether the scheduler has just started, and no attempt to subscribe has failed.
pub(crate) fn is_subscribing(model: &Model) -> bool {
    model.observed.mesos == MesosLink::default()
        && model
            .started
            .is_none_or(|at| is_recent(model, at, SETTLES_WITHIN))
}

/// Whether it is expected that this voter is not healthy now, or too early to tell.
pub(crate) fn explains_unhealthy(model: &Model, pod: PodIndex) -> bool {
    let Some(seat) = model.record.seats.get(pod) else {
        return true;
    };
    let is_lost = model
        .task(pod)
        .is_some_and(|task| task.state.is_out_of_reach());
    if is_lost || model.record.volume_fault(pod).is_some() {
        return false;
    }
    if is_being_removed(model, pod)
        || seat.wish.paused.is_some()
        || defragmenting::busy(model, &model.record, model.clock) == Some(pod)
    {
        return true;
    }
    if seat.membership.is_lost() {
        // An initial member whose reservation was never made had no data to lose.
        return !seat.deployed && seat.failures.in_a_row == 0;
    }
    let Some(launch) = &seat.launch else {
        return seat
            .down_since
            .is_none_or(|since| is_recent(model, since, STARTS_WITHIN));
    };
    // The members of a restored cluster were down from its beginning.
    let incarnation = model.record.cluster.incarnation();
    let is_bootstrap = incarnation
        .is_some_and(|cluster| is_recent(model, cluster.since, STARTS_WITHIN))
        && seat.failures.in_a_row == 0;
    if let Some(end) = &launch.end {
        let is_expected = end.kind == EndKind::Asked
            || was_never_sent(seat) && (is_bootstrap || seat.down_since.is_none());
        return is_expected && is_recent(model, end.at, STARTS_WITHIN);
    }
    if launch.stop_asked.is_some() || launch.paused {
        return true;
    }
    if !is_bootstrap && seat.down_since.is_some_and(|since| since <= launch.issued) {
        return false;
    }
    let is_starting =
        is_recent(model, launch.issued, STARTS_WITHIN) && seat.failures.in_a_row == 0;
    if let Some(answer) = quorum::fresh_answer(model, pod) {
        return !alarms::is_corrupt(answer) && (is_starting || is_settling(model));
    }
    let task = model.task(pod);
    match task.and_then(|task| Some(&task.report.as_ref()?.phase)) {
        Some(Phase::Crashed { .. } | Phase::Refused(_)) => false,
        Some(Phase::Answering { .. }) => {
            // A slow start counts as down, too, until the scheduler has its first answer.
            is_briefly_silent(model, pod) && (is_starting || seat.down_since.is_none())
        }
        _ => is_starting || is_briefly_silent(model, pod),
    }
}

/// Silence before the executor's newest report does not count: etcd may just have started.
fn is_briefly_silent(model: &Model, pod: PodIndex) -> bool {
    let seen = model.seen(pod);
    let reported = seen.task.as_ref().map(|task| task.at).unwrap_or_default();
    seen.silent_since.is_none_or(|since| {
        is_recent(model, since.max(reported), quorum::SILENT_IS_SHOWN_AFTER)
    })
}

/// Whether planned work may be causing an election.
fn is_settling(model: &Model) -> bool {
    let record = &model.record;
    let is_just_now = |at: Timestamp| is_recent(model, at, SETTLES_WITHIN);
    model.observed.membership_asked.is_some_and(is_just_now)
        || defragmenting::busy(model, record, model.clock).is_some()
        || record.seats.iter().any(|(pod, seat)| {
            seat.is_told_to_stop()
                || model.seen(pod).leader_move.is_some_and(is_just_now)
                || seat.running().is_some_and(|launch| {
                    is_just_now(launch.issued) && seat.down_since.is_none()
                })
        })
}

fn is_recent(model: &Model, at: Timestamp, within: Duration) -> bool {
    model.clock.since(at) < within
}
