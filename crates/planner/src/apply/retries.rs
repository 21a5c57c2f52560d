//! Counts the attempts of each call to Mesos or etcd for its backoff, until the call succeeds or is
//! no longer needed.
//!
//! An ACCEPT counts as an attempt when it is sent, because Mesos may drop its operations without
//! feedback and offer the same resources again immediately. Any other call counts when it fails.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::health::member_status;
use crate::model::Model;
use crate::model::effect::{Effect, OfferOperation, Outcome};
use crate::model::event::{OperationStatus, OperationVerdict};
use crate::model::offer::OperationId;
use crate::model::retries::{Attempts, Call, FailureStreak, OperationKind, Retries};
use crate::model::state::{Placement, PlacementStage, ResizeStage, Slot};

/// If a call is not repeated within this time after its backoff ends, it is no longer needed and
/// its attempts are forgotten.
const ATTEMPT_RETENTION: Duration = Duration::from_secs(10);
/// How long the attempts of a Mesos offer operation are remembered after its backoff ends. This is
/// longer than for other calls, because a retry has to wait for an offer from an agent that the
/// scheduler is not avoiding.
const OPERATION_ATTEMPT_RETENTION: Duration = Duration::from_secs(600);

/// Returns the call whose attempts this effect counts towards, or `None` if it has no backoff here.
fn call_of(effect: &Effect) -> Option<Call> {
    Some(match effect {
        // A reader task, which only inspects a volume, has its own backoff and must not delay the
        // launch of its pod's member.
        Effect::Accept { .. } if effect.reader_launch().is_some() => return None,
        Effect::Accept {
            pod, operations, ..
        } => Call::Operation(*pod, main_operation(operations)?.0),
        Effect::Release { pod, .. } => Call::Operation(*pod, OperationKind::Release),
        Effect::Decline { .. } => Call::Decline,
        Effect::TearDown => Call::TearDown,
        Effect::AddLearner { .. }
        | Effect::Promote { .. }
        | Effect::RemoveMember { .. }
        | Effect::ChangePeerUrl { .. } => Call::ChangeMembership,
        Effect::Disarm { .. } => Call::DisarmAlarm,
        Effect::TakeSnapshot { .. } => Call::Snapshot,
        Effect::EnableDowngrade { .. } | Effect::CancelDowngrade => Call::Downgrade,
        Effect::SwitchAuthentication { .. } => Call::SwitchAuthentication,
        // The procedures that issue these effects give up after a few attempts, and report the
        // reason themselves.
        Effect::Defragment { .. }
        | Effect::Compact { .. }
        | Effect::BackUpBeforeStop { .. }
        | Effect::PrepareRestore { .. }
        | Effect::VerifyBackup { .. }
        | Effect::MoveLeader { .. } => return None,
        // These effects are repeated on a timer, until their result is observed.
        Effect::Kill { .. }
        | Effect::Suppress
        | Effect::Revive
        | Effect::Reconcile { .. }
        | Effect::ReconcileAll
        | Effect::RunTrial { .. }
        | Effect::Drain { .. }
        | Effect::EndDrain { .. }
        | Effect::RenewCertificates { .. }
        | Effect::AskVolume { .. } => return None,
    })
}

/// Returns the kind and placement of the operation that is an ACCEPT's main purpose. For example,
/// an ACCEPT that reserves may also unreserve and launch.
fn main_operation(operations: &[OfferOperation]) -> Option<(OperationKind, &Placement)> {
    let kinds = operations.iter().map(|operation| match operation {
        OfferOperation::Reserve(placement) | OfferOperation::CreateVolume(placement) => {
            (OperationKind::Reserve, placement)
        }
        OfferOperation::Launch(order) => (OperationKind::Launch, &order.placement),
        OfferOperation::ReserveMore { placement, .. } => {
            (OperationKind::Grow, &**placement)
        }
        OfferOperation::UnreserveSurplus { placement, .. } => {
            (OperationKind::Shrink, &**placement)
        }
        OfferOperation::ResizeVolume { placement, .. } => {
            (OperationKind::ResizeVolume, &**placement)
        }
    });
    kinds.min_by_key(|(kind, _)| *kind)
}

/// Returns the ID under which Mesos reports an operation's status, and the name of the ACL that the
/// operation needs. Returns `None` for a launch, which is answered with a task status.
fn operation_id_and_acl(
    operation: &OfferOperation,
) -> Option<(OperationId, &'static str)> {
    Some(match operation {
        OfferOperation::Reserve(placement) => {
            (placement.reserve_operation(), "reserve_resources")
        }
        OfferOperation::CreateVolume(placement) => {
            (placement.create_operation(), "create_volumes")
        }
        OfferOperation::ReserveMore { id, .. } => (id.clone(), "reserve_resources"),
        OfferOperation::UnreserveSurplus { id, .. } => {
            (id.clone(), "unreserve_resources")
        }
        OfferOperation::ResizeVolume { id, .. } => (id.clone(), "resize_volumes"),
        OfferOperation::Launch(_) => return None,
    })
}

pub(super) fn record_issued(model: &mut Model, effect: &Effect) {
    let (pod, (kind, placement), operations) = match effect {
        Effect::Accept { .. } if effect.reader_launch().is_some() => return,
        Effect::Accept {
            pod, operations, ..
        } => {
            let Some(main) = main_operation(operations) else {
                return;
            };
            (
                pod,
                main,
                operations.iter().filter_map(operation_id_and_acl).collect(),
            )
        }
        Effect::Release {
            pod,
            placement,
            has_volume,
            ..
        } => {
            let destroy =
                has_volume.then(|| (placement.destroy_operation(), "destroy_volumes"));
            let unreserve = (placement.unreserve_operation(), "unreserve_resources");
            (
                pod,
                (OperationKind::Release, &**placement),
                destroy.into_iter().chain([unreserve]).collect(),
            )
        }
        _ => return,
    };
    let purpose = match kind {
        OperationKind::Reserve => "reserve resources and a volume",
        OperationKind::Launch => "launch the task",
        OperationKind::Grow => "reserve more resources",
        OperationKind::Shrink => "unreserve surplus resources",
        OperationKind::ResizeVolume => "resize the volume",
        OperationKind::Release => "release the former reservation",
    };
    let (retries, now) = (&mut model.retries, model.clock);
    let attempts = retries
        .calls
        .entry(Call::Operation(*pod, kind))
        .or_default();
    // Each attempt to reserve uses a new reservation ID, so forget the earlier IDs.
    if kind == OperationKind::Reserve {
        attempts.reservations.clear();
    }
    let is_same_request = !attempts
        .reservations
        .insert(placement.reservation_id.clone())
        || kind == OperationKind::Reserve;
    let is_repeated =
        attempts.count > 0 && (is_same_request || attempts.refusal.is_some());
    if let Some(streak) = retries.streaks.get_mut(pod) {
        streak.last_at = now;
    } else if is_repeated {
        retries.streaks.insert(
            *pod,
            FailureStreak {
                since: attempts.last_at,
                last_at: now,
            },
        );
    }
    attempts.count = attempts.count.max(1) + u32::from(is_repeated);
    attempts.last_at = model.clock;
    attempts.purpose = format!("{purpose} on agent {}", placement.hostname);
    attempts.operations = operations;
}

pub(super) fn record_feedback(model: &mut Model, status: &OperationStatus) {
    let Retries { calls, streaks } = &mut model.retries;
    calls.retain(|call, attempts| {
        let Some(position) = attempts
            .operations
            .iter()
            .position(|(id, _)| *id == status.id)
        else {
            return true;
        };
        match status.verdict {
            OperationVerdict::Open => true,
            OperationVerdict::Done => {
                attempts.operations.remove(position);
                if let (Call::Operation(pod, _), []) = (call, &attempts.operations[..]) {
                    streaks.remove(pod);
                }
                !attempts.operations.is_empty()
            }
            OperationVerdict::Failed => {
                attempts
                    .record_refusal(&status.words, Some(attempts.operations[position].1));
                true
            }
        }
    });
}

pub(super) fn record_outcome(model: &mut Model, effect: &Effect, outcome: &Outcome) {
    let Some(call) = call_of(effect) else {
        return;
    };
    let is_expected =
        matches!(effect, Effect::Promote { pod, .. } if is_early_promotion(model, *pod));
    let retries = &mut model.retries.calls;
    match (call, outcome) {
        // This means only that the master has received the call, not that the operation succeeded.
        (Call::Operation(..), Outcome::Done) => {}
        (Call::Operation(..), Outcome::Failed { why }) => {
            retries
                .entry(call)
                .and_modify(|attempts| attempts.record_refusal(why, None));
        }
        (_, Outcome::Done) => drop(retries.remove(&call)),
        (_, Outcome::Failed { why }) => {
            let attempts = retries.entry(call).or_default();
            attempts.count += u32::from(!is_expected);
            attempts.last_at = model.clock;
            attempts.purpose = effect.to_string();
            attempts.record_refusal(why, None);
        }
    }
}

/// Whether a learner may be too far behind to be promoted, so that a failed promotion is expected.
/// etcd promotes a learner only once it has 90% of the leader's log.
fn is_early_promotion(model: &Model, pod: SlotName) -> bool {
    let learner = model.readings(pod).zip(member_status::lag(model, pod));
    learner.is_none_or(|(answer, lag)| lag * 9 > answer.applied_index())
}

/// Forgets the attempts of calls that have succeeded or are no longer needed. Called after each
/// planner pass, before its effects are issued.
pub(super) fn forget_finished(model: &mut Model) {
    let mut retries = std::mem::take(&mut model.retries);
    retries.calls.retain(|call, attempts| {
        let unused_for = model.clock.since(attempts.backoff_ends_at(*call));
        match *call {
            Call::Operation(pod, kind) => {
                let is_pending = is_unfinished(model, pod, kind, attempts);
                // The resources have grown and the member restarts next. Earlier failures must not
                // delay that launch.
                if !is_pending
                    && kind == OperationKind::Grow
                    && has_reserved_for_resize(model, pod)
                {
                    retries.streaks.remove(&pod);
                }
                // The reservation failed, but is not repeated because the pod moves on to another
                // agent. It still counts toward the pod's streak of failed operations.
                if !is_pending
                    && kind == OperationKind::Reserve
                    && !is_reserved(model, attempts)
                {
                    let (since, last_at) = (attempts.last_at, attempts.last_at);
                    retries
                        .streaks
                        .entry(pod)
                        .or_insert(FailureStreak { since, last_at });
                }
                unused_for < OPERATION_ATTEMPT_RETENTION && is_pending
            }
            _ => {
                unused_for < ATTEMPT_RETENTION
                    || model.is_in_flight(|effect| call_of(effect) == Some(*call))
            }
        }
    });
    retries.streaks.retain(|pod, streak| {
        let launch = model.running(*pod);
        let has_launched = launch.is_some_and(|launch| launch.issued >= streak.last_at)
            && model.task(*pod).is_some();
        !has_launched && model.clock.since(streak.last_at) < OPERATION_ATTEMPT_RETENTION
    });
    model.retries = retries;
}

/// Whether a slot holds one of the reservations that these attempts have tried to make.
fn is_reserved(model: &Model, attempts: &Attempts) -> bool {
    let mut held = model
        .state
        .slots()
        .names()
        .filter_map(|pod| model.state.reservation_of(pod));
    held.any(|id| attempts.reservations.contains(id))
}

fn has_reserved_for_resize(model: &Model, pod: SlotName) -> bool {
    let slot = model.state.slots().get(pod);
    let resize = slot.and_then(|slot| slot.placement()?.resize.as_ref());
    resize.is_some_and(|resize| {
        matches!(
            resize.stage,
            ResizeStage::Reserved | ResizeStage::AtNextLaunch
        )
    })
}

/// Whether the persisted state does not yet show the result of the operation.
fn is_unfinished(
    model: &Model,
    pod: SlotName,
    kind: OperationKind,
    attempts: &Attempts,
) -> bool {
    let slot = model.state.slots().get(pod);
    let placement = slot.and_then(|slot| slot.placement());
    let is_attempted = |placement: &&Placement| {
        attempts.reservations.contains(&placement.reservation_id)
    };
    let attempted_placement = placement.filter(is_attempted);
    let resize = attempted_placement.and_then(|placement| placement.resize.as_ref());
    match kind {
        OperationKind::Reserve => {
            let is_retried_for_replacement =
                slot.is_some_and(Slot::is_to_be_replaced) && attempts.count > 1;
            let is_unconfirmed = placement
                .is_none_or(|placement| placement.stage != PlacementStage::Confirmed);
            is_retried_for_replacement || slot.is_some() && is_unconfirmed
        }
        OperationKind::Launch => {
            attempted_placement.is_some()
                && !(model.runs(pod) && model.task(pod).is_some())
        }
        OperationKind::Grow => {
            let is_resize_requested = resize.is_some_and(|resize| {
                matches!(
                    resize.stage,
                    ResizeStage::Asked(_) | ResizeStage::Refused { .. }
                )
            });
            is_resize_requested || attempted_placement.is_some() && !model.runs(pod)
        }
        OperationKind::Shrink => {
            attempted_placement.is_some_and(|placement| placement.over_since.is_some())
        }
        OperationKind::ResizeVolume => resize.is_some() && !model.runs(pod),
        OperationKind::Release => model.state.left_volumes().iter().any(|former| {
            is_attempted(&former.placement())
                && former
                    .departure()
                    .is_some_and(|left| left.absent_since.is_none())
        }),
    }
}
