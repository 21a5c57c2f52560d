//! Decides whether an operator may delete a host. Missing information never counts as approval:
//! Mesos has to confirm that the service has nothing left on the host, and all members have to be
//! observed healthy without it.

use etcd_launch::SlotName;

use super::{is_changing_membership, is_on_host, leaves_agent, pods_on};
use crate::health::assess;
use crate::model::Model;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::state::{PersistedState, Slot};
use crate::model::time::Turn;
use crate::placement::giving_back;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;

/// Why a host may not be deleted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostDeletionBlocker {
    /// The host has a member, and has not been drained.
    #[error("{0} has its member there, so the host needs `agent drain` first")]
    HasMember(SlotName),
    /// The host was drained, but its member only stopped, because no other agent can take it.
    #[error(
        "{0} stays there with its data, and its etcd is stopped. Add an agent, run \
         `debug pod resume {0}`, and drain the host again"
    )]
    HasStoppedMember(SlotName),
    /// The replacement of the host's member was abandoned.
    #[error("{pod} is still there: {why}")]
    NotMoved { pod: SlotName, why: String },
    /// The member has left the service, and its volume is retained until an operator releases it.
    #[error(
        "the volume of {0} is kept there. Unless `status` warns about it, delete it: `plan resume decommission {0}`"
    )]
    HasKeptVolume(SlotName),
    /// Mesos does not list the agent. The name may be mistyped.
    #[error("Mesos lists no agent {0}, so nothing is known of that host")]
    AgentNotListed(Hostname),
    /// The scheduler has no list of agents from the master.
    #[error(
        "the Mesos master does not list its agents, so it is not known what is there"
    )]
    NoAgentList,
    /// The member is leaving the host.
    #[error("waiting until {pod} has moved to another agent{}", reason_suffix(why))]
    MemberIsMoving {
        pod: SlotName,
        /// What the move is waiting for, if that is known.
        why: Option<String>,
    },
    /// The host has a former member's volume, which may still hold the newest data.
    #[error("waiting until the old volume of {0} there is deleted")]
    HasOldVolume(SlotName),
    /// Mesos still lists a reservation on the host. The master may not know yet that it was
    /// released.
    #[error(
        "waiting until Mesos lists reservation {0} there no more. If it stays, see \
         `debug reservations`"
    )]
    HasReservation(ReservationId),
    /// The scheduler is not connected to the master, or the agent has not re-registered since the
    /// last master failover.
    #[error("waiting until the Mesos master says what is reserved there")]
    ReservationsNotReported,
    /// The host is empty, but the other members are not all healthy yet.
    #[error("nothing of this service is there. But before the next step: {0}")]
    OthersNotHealthy(Cause),
}

fn reason_suffix(why: &Option<String>) -> String {
    let why = why.as_ref().map(|why| format!(": {why}"));
    why.unwrap_or_default()
}

impl HostDeletionBlocker {
    /// Whether this obstacle may clear without an operator's action, so that waiting makes sense.
    pub fn may_clear_by_itself(&self) -> bool {
        match self {
            HostDeletionBlocker::HasMember(_)
            | HostDeletionBlocker::HasStoppedMember(_)
            | HostDeletionBlocker::NotMoved { .. }
            | HostDeletionBlocker::HasKeptVolume(_)
            | HostDeletionBlocker::AgentNotListed(_)
            | HostDeletionBlocker::NoAgentList => false,
            HostDeletionBlocker::MemberIsMoving { .. }
            | HostDeletionBlocker::HasOldVolume(_)
            | HostDeletionBlocker::HasReservation(_)
            | HostDeletionBlocker::ReservationsNotReported
            | HostDeletionBlocker::OthersNotHealthy(_) => true,
        }
    }
}

/// Checks that a host may be deleted.
///
/// # Errors
///
/// What still needs the host, or which information is missing.
pub fn validate_host_deletion(
    model: &Model,
    host: &Hostname,
) -> Result<(), HostDeletionBlocker> {
    let state = &model.state;
    if let Some(pod) = pods_on(state, host).first() {
        return Err(obstacle_for_slot(*pod, &state.slots()[*pod]));
    }
    let mut old = state.left_volumes().iter();
    if let Some(old) = old.find(|old| is_on_host(old.placement(), host)) {
        return Err(
            match state.volumes_retained_for_operator().any(|it| it == old) {
                true => HostDeletionBlocker::HasKeptVolume(old.pod().slot()),
                false => HostDeletionBlocker::HasOldVolume(old.pod().slot()),
            },
        );
    }
    check_nothing_reserved(model, host)?;
    let turn = Turn {
        now: model.clock,
        entropy: 0,
        identify_initial_members: |_, _| Err(String::new()),
    };
    match why_not_healthy(&Draft::new(&assess(model), &turn)) {
        Some(why) => Err(HostDeletionBlocker::OthersNotHealthy(why)),
        None => Ok(()),
    }
}

fn obstacle_for_slot(index: SlotName, slot: &Slot) -> HostDeletionBlocker {
    let name = index.current();
    if leaves_agent(index, slot) || slot.reservation_flags().host_gone {
        HostDeletionBlocker::MemberIsMoving {
            pod: name,
            why: None,
        }
    } else if slot.paused().is_some() {
        HostDeletionBlocker::HasStoppedMember(name)
    } else if let Some(why) = slot.replacement().given_up_reason().cloned() {
        HostDeletionBlocker::NotMoved { pod: name, why }
    } else {
        HostDeletionBlocker::HasMember(name)
    }
}

/// Checks that the master lists no reservation of this service on the host. The persisted state
/// alone is no proof, because it may have been lost and rebuilt at some point.
fn check_nothing_reserved(
    model: &Model,
    host: &Hostname,
) -> Result<(), HostDeletionBlocker> {
    if model.session().is_none() {
        return Err(HostDeletionBlocker::ReservationsNotReported);
    }
    let Some(agents) = &model.observed.agents else {
        return Err(HostDeletionBlocker::NoAgentList);
    };
    let mut agents = agents.values().filter(|it| it.is_named(host)).peekable();
    if agents.peek().is_none() {
        return Err(HostDeletionBlocker::AgentNotListed(host.clone()));
    }
    for agent in agents {
        // Every agent has resources, so an empty list means that the agent has not reported them.
        if agent.reservations.is_empty() {
            return Err(HostDeletionBlocker::ReservationsNotReported);
        }
        // Only the reservations of a service with this name have an ID.
        if let Some(id) = agent.reservations.keys().find_map(|of| of.id.clone()) {
            return Err(HostDeletionBlocker::HasReservation(id));
        }
    }
    Ok(())
}

/// Returns why the cluster is not ready to lose another host, or `None` if all members are healthy
/// voters.
fn why_not_healthy(draft: &Draft<'_>) -> Option<Cause> {
    let state: &PersistedState = &draft.state;
    if !state.cluster().is_formed() {
        return Some(Cause::ClusterIsForming);
    }
    let votes = |pod: &SlotName| state.slots().get(*pod).is_some_and(Slot::votes);
    let mut slots = state.slots().iter();
    let busy = slots.find(|(index, pod)| is_changing_membership(*index, pod));
    if let Some((index, _)) = busy {
        return Some(Cause::JoiningOrLeaving(index.current()));
    }
    if let Some(pod) = draft.wanted_pods().find(|pod| !votes(pod)) {
        return Some(Cause::NotVoter(pod));
    }
    giving_back::unproved(draft)
}
