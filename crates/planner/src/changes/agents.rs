//! The operator commands for a whole agent: `agent gone` declares its host permanently lost, and
//! `agent drain` moves all members off it.
//!
//! The members on a host that is gone are removed, and their pods move to other agents. If the
//! cluster has no quorum without them, removing them would not help, and the host may still come
//! back. In that case its members only count as fenced, for a restore.

mod deletion;

pub use deletion::{HostDeletionBlocker, validate_host_deletion};
use etcd_launch::SlotName;

use crate::changes::replacement::ReplaceRefusal;
use crate::changes::{pause, replacement};
use crate::health::{assess, quorum};
use crate::model::Model;
use crate::model::offer::Hostname;
use crate::model::state::{
    Initiator, Lifecycle, PersistedState, Placement, PlacementStage, ReplaceCause,
    ReplaceLocation, ReplaceOptions, Slot, Volume,
};
use crate::model::time::Timestamp;
use crate::waiting::Cause;

/// Why a command for an agent is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgentRefusal {
    /// No pod is on the agent. The name may be mistyped.
    #[error("no pod is on agent {0}. See `agent list`")]
    NoPodOnAgent(Hostname),
    /// A member on the host still responds, so the host is not gone.
    #[error(
        "{0} still answers there, so the host is not gone. To empty it, use `agent drain`"
    )]
    MemberStillResponds(SlotName),
    /// Another membership change has to finish first. Otherwise, automation that deletes each host
    /// after draining it could delete the data too.
    #[error(
        "{0}. Hosts are drained one at a time; `agent drain --wait` waits for its turn"
    )]
    OtherChangeInProgress(Cause),
    /// A member can neither move nor stop.
    #[error("{pod} has to stay: {why}")]
    Stays { pod: SlotName, why: String },
}

/// What happens to a pod when its agent is drained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainOutcome {
    /// The pod gets a new member on another agent.
    Moves,
    /// No other agent can take the pod, so its etcd stops until an operator resumes it.
    Stops,
}

/// Whether a placement is on `host`, which may be the agent's host name or its address.
fn is_on_host(placement: &Placement, host: &Hostname) -> bool {
    placement.hostname == *host || placement.address == host.0
}

/// Returns the pods that have a reservation on this agent.
pub(crate) fn pods_on(state: &PersistedState, host: &Hostname) -> Vec<SlotName> {
    let is_on_agent = |slot: &Slot| {
        let placement = slot.placement();
        placement.is_some_and(|placement| is_on_host(placement, host))
    };
    let slots = state.slots().iter().filter(|(_, slot)| is_on_agent(slot));
    slots.map(|(index, _)| index).collect()
}

fn require_pods_on(
    model: &Model,
    host: &Hostname,
) -> Result<Vec<SlotName>, AgentRefusal> {
    match pods_on(&model.state, host) {
        pods if pods.is_empty() => Err(AgentRefusal::NoPodOnAgent(host.clone())),
        pods => Ok(pods),
    }
}

/// Whether a retained volume is on `host` and may hold the data to recover from. While no cluster
/// is known, the recovery advice waits for such a volume.
fn is_recovery_candidate_on(
    state: &PersistedState,
    former: &Volume,
    host: &Hostname,
) -> bool {
    (state.is_adopting() || state.lifecycle().lacks_source())
        && !former.is_given_up()
        && is_on_host(former.placement(), host)
}

/// Validates `agent gone`, and returns the pods that it affects.
///
/// # Errors
///
/// If the host has no pod, or a member on it still responds.
pub fn validate_agent_gone(
    model: &Model,
    host: &Hostname,
) -> Result<Vec<SlotName>, AgentRefusal> {
    let model = &assess(model);
    let state = &model.state;
    let retained = state
        .left_volumes()
        .iter()
        .filter(|former| is_recovery_candidate_on(state, former, host));
    let retained: Vec<SlotName> = retained.map(|former| former.pod().slot()).collect();
    if pods_on(state, host).is_empty() && !retained.is_empty() {
        return Ok(retained);
    }
    let pods = require_pods_on(model, host)?;
    let mut candidates = pods.iter();
    let is_alive = |pod: &&SlotName| {
        let serves = model.is_seen_serving(**pod);
        serves || model.responds(**pod)
    };
    match candidates.find(is_alive) {
        Some(pod) => Err(AgentRefusal::MemberStillResponds(*pod)),
        None => Ok(pods),
    }
}

/// Records the operator's declaration that a host is permanently gone.
pub(crate) fn mark_host_gone(state: &mut PersistedState, host: &Hostname) {
    for position in 0..state.left_volumes().len() {
        if is_recovery_candidate_on(state, &state.left_volumes()[position], host) {
            state.left_volumes_mut()[position].placement_mut().stage =
                PlacementStage::GivenUp;
        }
    }
    for index in pods_on(state, host) {
        if let Some(slot) = state.slots_mut().get_mut(index) {
            slot.update_reservation_flags(|notes| notes.host_gone = true);
        }
    }
}

/// Withdraws the `agent gone` mark of a pod whose executor has read its WAL, which proves that the
/// host is back.
///
/// Without a quorum, the member's etcd may never answer, so a recovery would otherwise ignore its
/// data. During a restore the mark stays, because the restore relies on the operator's declaration
/// until the new cluster has formed.
pub(crate) fn clear_host_gone(model: &mut Model, pod: SlotName) {
    let is_switching =
        model.state.is_restoring() && model.state.lifecycle() != Lifecycle::Joining;
    let is_data_needed = model.observed.without_quorum_since.is_some() && !is_switching;
    if let Some(slot) = model.state.slots_mut().get_mut(pod)
        && is_data_needed
    {
        slot.update_reservation_flags(|notes| notes.host_gone = false);
    }
}

/// Whether a member's host was declared gone and the member can be abandoned now. A voter of a
/// formed cluster is abandoned only if the other voters have a quorum without it.
pub(crate) fn can_abandon_member(model: &Model, index: SlotName) -> bool {
    let state = &model.state;
    let Some(slot) = state
        .slots()
        .get(index)
        .filter(|slot| slot.reservation_flags().host_gone)
    else {
        return false;
    };
    let is_formed = state.cluster().is_formed();
    let others = quorum::count_without(&assess(model), state, index);
    !is_formed || !slot.membership().has_vote() || others.is_majority()
}

/// Validates `agent drain`, and returns whether each pod on the agent would move or stop.
///
/// # Errors
///
/// If the agent has no pod, another change has to finish first, or a pod can neither move nor stop.
pub fn validate_drain(
    model: &Model,
    host: &Hostname,
) -> Result<Vec<(SlotName, DrainOutcome)>, AgentRefusal> {
    let pods = require_pods_on(model, host)?.into_iter();
    if let Some(busy) = blocking_change(&model.state, host) {
        return Err(AgentRefusal::OtherChangeInProgress(busy));
    }
    let drained = pods.map(|pod| {
        let validation = validate_move(model, pod);
        if matches!(
            validation,
            Ok(_)
                | Err(ReplaceRefusal::BeingReplaced(_) | ReplaceRefusal::AlmostReplaced)
        ) {
            return Ok((pod, DrainOutcome::Moves));
        }
        match pause::judge(model, pod) {
            Ok(()) => Ok((pod, DrainOutcome::Stops)),
            Err(why) => Err(AgentRefusal::Stays {
                pod,
                why: why.to_string(),
            }),
        }
    });
    drained.collect()
}

fn validate_move(
    model: &Model,
    pod: SlotName,
) -> Result<ReplaceLocation, ReplaceRefusal> {
    replacement::validate(
        &assess(model),
        pod,
        DRAIN_REPLACE_OPTIONS,
        ReplaceCause::Operator,
    )
}

/// Returns the membership change that has to finish before `host` can be drained, if any. A member
/// that is already leaving `host` does not count.
fn blocking_change(state: &PersistedState, host: &Hostname) -> Option<Cause> {
    let is_blocking = |(index, slot): &(SlotName, &Slot)| {
        let is_on_agent = slot.placement().is_some_and(|it| is_on_host(it, host));
        is_changing_membership(*index, slot)
            && !(is_on_agent && leaves_agent(*index, slot))
    };
    if let Some((busy, _)) = state.slots().iter().find(is_blocking) {
        return Some(Cause::JoiningOrLeaving(busy.current()));
    }
    let mut former_volumes = state.left_volumes().iter();
    let is_replacement_unfinished = former_volumes
        .any(|old| old.awaits_replacement() && !is_on_host(old.placement(), host));
    is_replacement_unfinished.then_some(Cause::LastReplacement)
}

/// Whether a pod's member is joining, leaving, lost, or about to be replaced.
fn is_changing_membership(index: SlotName, slot: &Slot) -> bool {
    let changes = slot.membership().is_joining() || slot.membership().is_lost();
    index.is_leaving() || changes || slot.is_to_be_replaced()
}

/// Whether a pod's member is leaving, or is to be replaced by a member on another agent.
pub(super) fn leaves_agent(index: SlotName, slot: &Slot) -> bool {
    let request = slot.replacement().request();
    index.is_leaving()
        || request.is_some_and(|it| it.how.place == ReplaceLocation::Elsewhere)
}

pub(super) const DRAIN_REPLACE_OPTIONS: ReplaceOptions = ReplaceOptions {
    place: ReplaceLocation::Elsewhere,
    force: false,
};

/// Requests that each pod on an agent moves or stops. The quorum guard decides when that happens.
pub(crate) fn drain(model: &mut Model, host: &Hostname, requester: &str, now: Timestamp) {
    let outcomes = validate_drain(model, host).unwrap_or_default();
    for (index, outcome) in outcomes {
        let needs_request = validate_move(model, index).is_ok();
        let Some(slot) = model.state.slots_mut().get_mut(index) else {
            continue;
        };
        match outcome {
            DrainOutcome::Moves if !needs_request => {}
            DrainOutcome::Moves => replacement::request(
                slot,
                DRAIN_REPLACE_OPTIONS,
                ReplaceCause::Drain,
                now,
            ),
            DrainOutcome::Stops => {
                slot.pause(Initiator::Operator(requester.to_owned()), now)
            }
        }
    }
}
