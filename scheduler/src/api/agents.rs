//! `/v1/agents`: what the service has on each agent, and whether a host may be deleted.

use std::collections::BTreeMap;

use axum::extract::{Extension, State};
use axum::response::Response;
use etcd_api::agents::{Agent, AgentCommandResult, AgentState, AgentVolume};
use etcd_api::requests::agents::{ListAgents, MayDeleteAgent};
use etcd_launch::SlotName;
use etcd_planner::changes::agents::HostDeletionBlocker;
use etcd_planner::model::offer::{AgentId, Hostname};
use etcd_planner::model::state::Placement;

use super::refusal::{Answer, Refusal};
use super::routes::Routes;
use super::{ApiState, Authorized, answer, asking};
use crate::adapters::mesos::translate::agents::is_registered;
use crate::state::commands::{Actor, Command, CommandRefusal};
use crate::state::published::Published;

pub(crate) fn routes() -> Routes {
    Routes::new().add(list).add(may_delete)
}

async fn list(_: Authorized<ListAgents>, State(state): State<ApiState>) -> Response {
    answer::ok(&agents(&state.published()))
}

/// Returns every agent on which the service has a pod or a volume, sorted by hostname.
pub(crate) fn agents(published: &Published) -> Vec<Agent> {
    let persisted = &published.state;
    let mut agents_by_host: BTreeMap<(&Hostname, &AgentId), Agent> = BTreeMap::new();
    let pods = persisted.slots().iter();
    let in_use = pods.filter_map(|(pod, it)| Some((pod, it.placement()?, None)));
    let kept = persisted.left_volumes().iter().map(|old| {
        (
            old.pod().slot(),
            old.placement(),
            old.departure().map(|left| left.why.clone()),
        )
    });
    for (pod, placement, kept_because) in in_use.chain(kept) {
        let key = (&placement.hostname, &placement.agent_id);
        let agent = agents_by_host
            .entry(key)
            .or_insert_with(|| agent_without_pods(published, placement));
        if kept_because.is_none() {
            agent.pods.push(pod.to_string());
            if let Some(state) = agent_state_from_pod(published, pod) {
                agent.state = state;
            }
        }
        agent.volumes.push(AgentVolume {
            pod: pod.to_string(),
            volume_id: placement.volume_id.0.clone(),
            reservation_id: placement.reservation_id.0.clone(),
            size_mb: placement.volume_size().0,
            kept_because,
        });
    }
    agents_by_host.into_values().collect()
}

fn agent_without_pods(published: &Published, placement: &Placement) -> Agent {
    let listed = published.agents.as_ref();
    let facts = listed.and_then(|agents| agents.get(&placement.agent_id));
    Agent {
        host: placement.hostname.0.clone(),
        agent_id: placement.agent_id.0.clone(),
        state: match (listed, facts) {
            (None, _) => AgentState::Unknown,
            (Some(_), Some(facts)) if is_registered(facts) => AgentState::Reached,
            (Some(_), Some(_)) => AgentState::Unknown,
            (Some(_), None) => AgentState::Unreachable,
        },
        pods: Vec::new(),
        volumes: Vec::new(),
        maintenance_from_ms: facts
            .and_then(|facts| facts.unavailable_from)
            .map(|from| from.0),
        is_drained: facts.is_some_and(|facts| facts.is_drained),
    }
}

/// Returns the state of a pod's agent if an operator has declared the host gone, or if the pod's
/// task is unreachable. Both take precedence over the master's list of agents.
fn agent_state_from_pod(published: &Published, pod: SlotName) -> Option<AgentState> {
    if published
        .state
        .slots()
        .get(pod)?
        .reservation_flags()
        .host_gone
    {
        return Some(AgentState::Gone);
    }
    let is_lost = published.task_state(pod) == Some("TASK_UNREACHABLE");
    is_lost.then_some(AgentState::Unreachable)
}

/// Reports whether a host may be deleted. The response is an error unless the host is known to be
/// empty, so that no client can mistake a "no" for success.
async fn may_delete(
    Authorized(MayDeleteAgent { host }): Authorized<MayDeleteAgent>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let command = Command::MayDeleteHost {
        host: Hostname(host.clone()),
    };
    let mut result = asking::preview(&state, by, command).await;
    if let Err(Refusal::Command(CommandRefusal::HostNeeded(needed))) = &mut result
        && let HostDeletionBlocker::MemberIsMoving { pod, why } = needed
    {
        let published = state.published();
        *why = published.status.waiting.get(pod).map(ToString::to_string);
    }
    Ok(answer::ok(&AgentCommandResult {
        host,
        message: result?.unwrap_or_default(),
    }))
}
