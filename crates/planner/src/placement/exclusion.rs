//! Finds members on hosts that `node.placement_constraint` does not allow. This can happen because
//! changing the constraint does not move existing members.

use etcd_config::placement::Constraint;
use etcd_launch::SlotName;

use super::constraints::{self, Spot};
use crate::model::Model;
use crate::model::state::PersistedState;

/// Returns the first placement constraint that would reject this pod's agent for a new member.
/// Returns `None` if all constraints allow the agent, or if Mesos does not list it.
pub(crate) fn excluding_constraint<'m>(
    model: &'m Model,
    state: &PersistedState,
    pod: SlotName,
) -> Option<&'m Constraint> {
    let placement = state.slots().get(pod)?.placement()?;
    let agent = model.observed.agents.as_ref()?.get(&placement.agent_id)?;
    // While another pod has no agent, an even spread would look uneven. In that case the other pods
    // are ignored, so only constraints on the agent itself apply.
    let others: Option<Vec<Spot<'_>>> = (0..model.target.members)
        .map(SlotName::of)
        .filter(|other| *other != pod.current())
        .map(|other| state.slots().get(other)?.placement().map(Spot::from))
        .collect();
    let others = others.unwrap_or_default();
    let mut rules = model.target.placement.constraints().iter();
    rules.find(|rule| constraints::judge(rule, agent.into(), &others).is_err())
}
