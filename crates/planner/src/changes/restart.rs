//! Restarts that an operator asked for: one pod at a time, never at the cost of quorum. A
//! leader hands over the leadership first.

use etcd_conditions::{Action, Pod, Remedy, explanation};
use etcd_launch::SlotName;

use crate::changes::volumes::readers;
use crate::health::{assess, certificates, planned, quorum};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::retries::{Call, OperationKind};
use crate::model::state::{
    MembersPhase, ReplaceCause, ReplaceLocation, ReplaceOptions, RestartRequest,
    StopCause,
};
use crate::quorum_guard::{guard, plan_order, relaunch, stopping};
use crate::reconcile::draft::Draft;
use crate::waiting::{WaitingReason, WouldLoseQuorum};

/// Why a restart would never end.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestartError {
    /// The other members are too few.
    #[error(transparent)]
    WouldLoseQuorum(#[from] WouldLoseQuorum),
    /// Only executors see that they are enough.
    #[error("the scheduler cannot check the other members. Their executors report a quorum; to rely on that, run {}", Action::ForceRestartPod { pod: Pod(*.0) })]
    NeedsForce(SlotName),
    /// The task cannot be stopped, or could not start again.
    #[error("{}", explanation(.cause, .remedies))]
    Futile {
        /// What is in the way.
        cause: String,
        /// What helps instead.
        remedies: Vec<Remedy>,
    },
}

/// Whether a restart can proceed, at once or after the scheduler's work on other members.
pub(crate) fn validate(
    model: &Assessment<'_>,
    pod: SlotName,
    is_forced: bool,
) -> Result<(), RestartError> {
    if let Some((cause, repair)) = obstacle(model, pod) {
        let replace = Action::replace(pod);
        let mut remedies = vec![Remedy::manual(repair)];
        // A new member would get the same files.
        if certificates::file_error(model, pod).is_none()
            && super::replacement::validate(
                model,
                pod,
                ReplaceOptions::default(),
                ReplaceCause::Operator,
            )
            .is_ok()
        {
            remedies.push(Remedy::command("For a new member, run", replace));
        }
        return Err(RestartError::Futile { cause, remedies });
    }
    let status = model.status(pod);
    if status.is_serving() && awaits_successor(model, pod) {
        return Err(RestartError::Futile {
            cause: "its member is being replaced. Once stopped, it would leave before its successor has joined".to_owned(),
            remedies: vec![Remedy::manual("Wait until the replacement has ended")],
        });
    }
    let costs_nothing = !status.is_serving()
        && (!status.is_fault()
            || stopping::runs_no_etcd(model, &model.state, pod)
            // The fault is cleared when etcd starts or answers, so this task only checks the volume again.
            || model.state.volume_fault(pod).is_some()
            || quorum::possible_quorum(model, &[]).is_empty());
    match stopping::judge(model, pod) {
        Err(_) if costs_nothing => Ok(()),
        Err(cost) if cost.left + cost.unheard.len() >= quorum::majority(cost.voters) => {
            if is_forced {
                Ok(())
            } else {
                Err(RestartError::NeedsForce(pod))
            }
        }
        result => Ok(result?),
    }
}

/// Whether an operator has asked for a new member that is to join first, and has not been placed yet.
fn awaits_successor(model: &Model, pod: SlotName) -> bool {
    let replacement = model.state.slots().get(pod).map(|slot| slot.replacement());
    let request = replacement
        .filter(|replacement| !replacement.has_successor())
        .and_then(|replacement| replacement.request());
    request.is_some_and(|request| {
        matches!(request.cause, ReplaceCause::Operator | ReplaceCause::Drain)
            && !request.how.force
            && request.how.place != ReplaceLocation::InPlace
    })
}

/// What keeps a running task from stopping or from starting again, and how to repair that.
fn obstacle(model: &Assessment<'_>, pod: SlotName) -> Option<(String, String)> {
    let host = model
        .state
        .slots()
        .get(pod)
        .filter(|slot| slot.runs())?
        .hostname()?;
    if model.is_unreachable(pod) {
        return Some((
            "Mesos cannot reach its task".to_owned(),
            format!("Bring back agent {host}"),
        ));
    }
    if planned::is_stop_overdue(model, pod) {
        return Some((
            "its task does not stop".to_owned(),
            format!("End its processes on agent {host}"),
        ));
    }
    let is_silent = model.finding(pod).is_inactive();
    let reason = relaunch::obstacle(model, pod, StopCause::Restart, is_silent)?;
    Some((
        reason.to_string(),
        "Follow the next step of `status`".to_owned(),
    ))
}

/// Records an operator's request. The next launch has no backoff.
pub(crate) fn request(model: &mut Model, pod: SlotName, request: RestartRequest) {
    if model
        .state
        .slots()
        .get(pod)
        .is_some_and(|slot| slot.is_being_compared())
    {
        readers::reset_reader(model, pod);
    }
    if let Some(slot) = model.state.slots_mut().get_mut(pod) {
        slot.request_restart(request);
    }
    model
        .retries
        .calls
        .remove(&Call::Operation(pod, OperationKind::Launch));
    model.retries.streaks.remove(&pod);
}

/// Whether a pod may be restarted, at once or after other members that the scheduler is
/// working on.
///
/// # Errors
///
/// Which pods must come back first.
pub fn judge(model: &Model, index: SlotName) -> Result<(), WouldLoseQuorum> {
    let model = &assess(model);
    match validate(model, index, false) {
        Err(RestartError::WouldLoseQuorum(_) | RestartError::NeedsForce(_)) => {
            stopping::judge(model, index)
        }
        _ => Ok(()),
    }
}

/// Continues the restart that has begun, or begins the next one.
pub(crate) fn restart_one_pod(draft: &mut Draft<'_>) {
    if draft.state.cluster().phase() == MembersPhase::Stopping {
        return;
    }
    forget_restarts_of_stopped_pods(draft);
    let mut asked = draft.slot_names();
    asked.retain(|pod| draft.slot(*pod).restart().is_some());
    asked.retain(|pod| !is_held(draft, *pod));
    // One that cannot end does not hold up the others.
    let (stuck, asked): (Vec<SlotName>, Vec<SlotName>) = asked
        .into_iter()
        .partition(|pod| obstacle(draft.model, *pod).is_some());
    for pod in stuck {
        stopping::stop(draft, pod, StopCause::Restart);
    }
    let mut all = asked.iter().copied();
    let begun = all.find(|index| draft.slot(*index).is_stop_requested());
    // A healthy member may be unable to stop until one that is down has been restarted.
    // Without a quorum none is healthy, and only one that hangs may stop.
    let rank = |index: &SlotName| {
        (
            draft.status(*index).is_serving(),
            !guard::is_unresponsive(draft, *index),
        )
    };
    let Some(chosen) = begun.or_else(|| asked.iter().copied().min_by_key(rank)) else {
        return;
    };
    for index in asked.into_iter().filter(|index| *index != chosen) {
        draft.wait(index, WaitingReason::OneAtATime { busy: chosen });
    }
    stopping::stop(draft, chosen, StopCause::Restart);
}

/// Whether a restart waits, and says so, because its plan is paused. A restart of a deployed
/// pod does not wait for that. The order of the steps does not matter, since restarts are
/// done one by one in any case.
fn is_held(draft: &mut Draft<'_>, index: SlotName) -> bool {
    let slot = draft.slot(index);
    if slot.is_stop_requested() || slot.is_deployed() {
        return false;
    }
    let Some(reason) = plan_order::obstacle_to_repair(&draft.state, index) else {
        return false;
    };
    draft.wait(index, reason);
    true
}

/// A pod without a running task needs no stop. It is launched again without back-off.
fn forget_restarts_of_stopped_pods(draft: &mut Draft<'_>) {
    for index in draft.slot_names() {
        let slot = draft.slot_mut(index);
        if slot.restart().is_some() && !slot.runs() {
            slot.clear_restart();
            slot.clear_failures();
        }
    }
}
