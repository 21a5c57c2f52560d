//! Removes the whole service: stops its tasks, destroys its volumes, unreserves its
//! resources, and removes the framework from Mesos. Nothing is launched any more.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_launch::SlotName;

use crate::health::quorum_loss::is_agent_lost;
use crate::members::giving_up;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::offer::{AgentId, Hostname};
use crate::model::retries::Call;
use crate::model::state::{
    Goal, OperationResult, PersistedState, Placement, ReleaseDecision, StopCause,
    Uninstall, Volume,
};
use crate::model::time::Timestamp;
use crate::placement::giving_back;
use crate::quorum_guard::stopping;
use crate::reconcile::draft::Draft;
use crate::waiting::WaitingReason;

/// How long lost agents are waited for. Only a running agent can unreserve its resources.
const WAIT_FOR_LOST_AGENTS: Duration = Duration::from_secs(600);

/// Records that an operator asks for the removal. If it was asked for before, lost agents
/// can still be skipped.
pub(crate) fn ask(
    state: &mut PersistedState,
    by: String,
    skip_lost_agents: bool,
    now: Timestamp,
) {
    let uninstall = state.uninstall_mut().get_or_insert(Uninstall {
        since: now,
        by,
        skip_lost_agents,
        left_behind: BTreeSet::new(),
        complete: false,
    });
    uninstall.skip_lost_agents |= skip_lost_agents;
}

/// A new master may not know that the framework was removed, so it is removed again.
pub(crate) fn note_subscribed(state: &mut PersistedState) {
    if let Some(uninstall) = state.uninstall_mut() {
        uninstall.complete = false;
    }
}

/// Whether the service is being removed, or was removed.
pub(crate) fn is_asked(model: &Model) -> bool {
    model.state.uninstall().is_some()
}

/// Reports that the service was removed, if it was.
pub(crate) fn is_complete(draft: &mut Draft<'_>) -> bool {
    let uninstall = draft.state.uninstall();
    let Some(complete) = uninstall.filter(|uninstall| uninstall.complete) else {
        return false;
    };
    draft.service_waiting = Some(WaitingReason::Uninstalled {
        left_behind: complete.left_behind.iter().cloned().collect(),
    });
    true
}

/// Notes that Mesos has removed the framework. Places that are left then cannot be given
/// back any more.
pub(crate) fn note_framework_removed(state: &mut PersistedState, now: Timestamp) {
    let hosts: Vec<_> = state.placements().map(|it| it.hostname.clone()).collect();
    let Some(uninstall) = state.uninstall_mut() else {
        return;
    };
    uninstall.left_behind.extend(hosts);
    uninstall.complete = true;
    // On DC/OS the state is deleted next, and no pass follows.
    for operation in state
        .operations_mut()
        .running_mut()
        .filter(|operation| operation.goal == Goal::Uninstall)
    {
        operation.finish(OperationResult::Succeeded, now);
    }
    state.slots_mut().clear();
    state.take_left_volumes(|_| true);
}

/// Does the next steps. Quorum does not matter any more, so all members stop at once.
pub(crate) fn remove_service(draft: &mut Draft<'_>) {
    for index in draft.slot_names() {
        remove_pod(draft, index);
    }
    for volume in draft.state.left_volumes_mut() {
        // While it was kept, its offers were declined.
        draft.wants_declined_offers |= !volume.is_given_up();
        volume.disown(Some(ReleaseDecision::Discard));
    }
    giving_back::give_back_places(draft);
    leave_lost_agents(draft);
    let is_empty =
        draft.state.slots().is_empty() && draft.state.left_volumes().is_empty();
    let is_asked = |effect: &Effect| *effect == Effect::TearDown;
    if is_empty
        && !draft.model.is_in_flight(is_asked)
        && draft.backs_off(Call::TearDown).is_none()
    {
        draft.effects.push(Effect::TearDown);
    }
    draft.service_waiting = Some(reason(draft));
}

/// Stops the pod's task. Once the task has ended, only the pod's place is left.
fn remove_pod(draft: &mut Draft<'_>, index: SlotName) {
    let running = draft.slot(index).running();
    let agent_id = running.map(|launch| launch.agent_id.clone());
    if agent_id.is_some_and(|agent_id| !is_given_up(draft, &agent_id)) {
        stopping::stop_at_once(draft, index, StopCause::Uninstall);
    } else if !draft.accept_in_flight(index) {
        giving_up::abandon_placement(draft, index, "the service is uninstalled");
        draft.state.slots_mut().remove(index);
    }
}

/// Leaves out unwritable volumes and the places on lost agents, and remembers their hosts for the operator.
fn leave_lost_agents(draft: &mut Draft<'_>) {
    let left = draft.state.left_volumes().iter();
    let lost = left.filter(|volume| {
        is_given_up(draft, &volume.placement().agent_id) || volume.is_unwritable()
    });
    let lost: Vec<Volume> = lost.cloned().collect();
    draft
        .state
        .take_left_volumes(|volume| lost.contains(volume));
    if let Some(uninstall) = draft.state.uninstall_mut() {
        let hosts = lost
            .iter()
            .map(|volume| volume.placement().hostname.clone());
        uninstall.left_behind.extend(hosts);
    }
}

/// Whether the master does not have the agent, and it was waited for long enough. After a
/// change of masters, agents need some time to register again.
fn is_given_up(draft: &Draft<'_>, agent_id: &AgentId) -> bool {
    let (Some(session), Some(uninstall)) =
        (draft.model.session(), draft.state.uninstall())
    else {
        return false;
    };
    let waited = draft.now().since(uninstall.since.max(session.since));
    is_agent_lost(draft.model, agent_id)
        && (uninstall.skip_lost_agents || waited >= WAIT_FOR_LOST_AGENTS)
}

fn reason(draft: &Draft<'_>) -> WaitingReason {
    let places = draft.state.placements();
    let (lost, present): (Vec<_>, Vec<_>) =
        places.partition(|place| is_agent_lost(draft.model, &place.agent_id));
    let hosts = |places: Vec<&Placement>| -> BTreeSet<Hostname> {
        let hosts = places.into_iter().map(|place| place.hostname.clone());
        hosts.collect()
    };
    WaitingReason::Uninstalling {
        hosts: hosts(present).into_iter().collect(),
        lost: hosts(lost).into_iter().collect(),
    }
}
