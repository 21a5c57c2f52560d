//! `pod replace --to HOST`: a replacement whose new member may only be placed on the named agent.
//!
//! The old member stays, even if it is down, until that agent has offered enough resources.
//! Meanwhile `placement/placing/elsewhere.rs` refuses the offers of all other agents.

use etcd_launch::SlotName;

use super::{ReplaceRefusal, facts};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::offer::{AgentFacts, Hostname};
use crate::model::state::{ReplaceCause, ReplaceLocation, ReplaceOptions};
use crate::model::time::Timestamp;
use crate::placement::placing;

/// Checks a request to move the pod's member to `host`, and returns the options for the
/// replacement.
///
/// # Errors
///
/// Fails if the agent can never hold the new member, or if the member cannot be replaced at all.
pub(crate) fn validate(
    model: &Assessment<'_>,
    pod: SlotName,
    host: &Hostname,
    force: bool,
) -> Result<ReplaceOptions, ReplaceRefusal> {
    let replace_options = options(force);
    let unsuitable = |why: String| ReplaceRefusal::UnsuitableHost {
        host: host.clone(),
        why,
    };
    let result = super::validate(model, pod, replace_options, ReplaceCause::Operator);
    let is_placement_refusal = matches!(
        result,
        Err(ReplaceRefusal::NowhereElse | ReplaceRefusal::ExcludedHost { .. })
    );
    if !is_placement_refusal {
        result.clone()?;
    }
    if model.state.slots()[pod].placement().is_none() {
        return Err(unsuitable(
            "the pod has no member, and takes the first agent that fits".to_owned(),
        ));
    }
    let leaves_first =
        facts::for_new_request(model, pod, replace_options, ReplaceCause::Operator)
            .request
            .leaves_first();
    let Some(agent) = find_agent(model, host) else {
        return Err(unsuitable(
            "the Mesos master lists no agent with this host name or address".to_owned(),
        ));
    };
    if let Some(why) = placing::obstacle_on(model, &model.state, pod, agent, leaves_first)
    {
        return Err(unsuitable(why));
    }
    result.map(|_| replace_options)
}

/// Records a request to move the pod's member to `host`. [`validate`] must have accepted it.
pub(crate) fn request(
    model: &mut Model,
    pod: SlotName,
    host: &Hostname,
    force: bool,
    now: Timestamp,
) {
    let hostname = find_agent(model, host)
        .map_or(host, |agent| &agent.hostname)
        .clone();
    if let Some(slot) = model.state.slots_mut().get_mut(pod) {
        super::request(slot, options(force), ReplaceCause::Operator, now);
        slot.set_destination(hostname);
    }
}

fn options(force: bool) -> ReplaceOptions {
    ReplaceOptions {
        place: ReplaceLocation::Elsewhere,
        force,
    }
}

fn find_agent<'a>(model: &'a Model, host: &Hostname) -> Option<&'a AgentFacts> {
    let agents = model.observed.agents.as_ref()?;
    agents.values().find(|agent| agent.is_named(host))
}
