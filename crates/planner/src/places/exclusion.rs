//! Members on hosts that `node.placement_constraint` does not allow. A constraint that changes moves no member.

use etcd_config::placement::Constraint;
use etcd_launch::SlotName;

use super::constraints::{self, Spot};
use crate::model::Model;
use crate::model::state::PersistedState;

/// The first constraint that would refuse the agent of this member for a new one. `None` if Mesos does not list that
/// agent.
pub(crate) fn excluding_constraint<'m>(
    model: &'m Model,
    state: &PersistedState,
    pod: SlotName,
) -> Option<&'m Constraint> {
    let placement = state.slots().get(pod)?.placement()?;
    let agent = model.observed.agents.as_ref()?.get(&placement.agent_id)?;
    // While another pod has no agent, an even spread would look uneven. Only rules about the agent itself count then.
    let others: Option<Vec<Spot<'_>>> = (0..model.target.members)
        .map(SlotName::of)
        .filter(|other| *other != pod.current())
        .map(|other| state.slots().get(other)?.placement().map(Spot::from))
        .collect();
    let others = others.unwrap_or_default();
    let mut rules = model.target.placement.constraints().iter();
    rules.find(|rule| constraints::judge(rule, agent.into(), &others).is_err())
}
