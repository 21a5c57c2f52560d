//! The overview's section on members: the zones, their agents, and the pods and retained volumes on
//! each agent.

use std::collections::BTreeMap;

use etcd_api::ServiceStatus;
use etcd_api::agents::{Agent, AgentState};
use etcd_api::requests::Scope;
use etcd_api::status::{PodStatus, Role};
use etcd_planner::model::state::Placement;
use maud::{Html, html};

use super::actions::button;
use super::quantities::{bytes, timestamp};
use super::remedies::unlisted_reason;
use crate::api::agents::agents;
use crate::state::published::Published;

/// The lag, in Raft entries, below which a member is shown as in sync. Some lag is normal, because
/// members are probed at different times and clients write in between.
const IN_SYNC_LAG_ENTRIES: u64 = 1000;

pub(super) fn render(
    published: &Published,
    status: &ServiceStatus,
    scope: Scope,
) -> Html {
    let mut zones: BTreeMap<String, Vec<Agent>> = BTreeMap::new();
    for agent in agents(published) {
        let zone = zone_of(published, &agent);
        zones.entry(zone).or_default().push(agent);
    }
    let has_no_agent = |pod: &&PodStatus| pod.host.is_none();
    let without_agent: Vec<&PodStatus> =
        status.pods.iter().filter(has_no_agent).collect();
    for agents in zones.values_mut() {
        // Agents that have only retained volumes and no pod come last.
        agents.sort_by_key(|agent| (agent.pods.is_empty(), agent.pods.first().cloned()));
    }
    html! {
        @for (zone, agents) in &zones {
            @if !zone.is_empty() { h3 { "Zone " (zone) } }
            ul.agents {
                @for agent in agents { (render_agent(published, status, agent, scope)) }
            }
        }
        @if !without_agent.is_empty() {
            @if !zones.is_empty() { h3 { "Without an agent" } }
            ul.agents {
                @for pod in without_agent { li { (pod_card(published, status, pod)) } }
            }
        }
    }
}

/// Returns the zone that the agent was in when a reservation was made on it, or an empty string if
/// that is unknown.
fn zone_of(published: &Published, agent: &Agent) -> String {
    let pods = published.state.slots().values();
    let retained = published
        .state
        .left_volumes()
        .iter()
        .map(|old| old.placement());
    let mut placements = pods.filter_map(|pod| pod.placement()).chain(retained);
    let is_on_agent = |placement: &&Placement| placement.agent_id.0 == agent.agent_id;
    let domain = placements
        .find(is_on_agent)
        .and_then(|placement| placement.domain.as_ref());
    domain.map_or_else(String::new, |domain| domain.zone.clone())
}

fn render_agent(
    published: &Published,
    status: &ServiceStatus,
    agent: &Agent,
    scope: Scope,
) -> Html {
    let state = match agent.state {
        AgentState::Reached | AgentState::Unknown => None,
        AgentState::Unreachable => Some("not reached"),
        AgentState::Gone => Some("gone"),
    };
    let is_on_agent = |pod: &&PodStatus| agent.pods.contains(&pod.name);
    html! {
        li {
            div.agent {
                span { "Agent " (agent.host) }
                @if let Some(state) = state { span.mark.bad { (state) } }
                @if !agent.pods.is_empty() && can_stop_members(status) { (button(scope, "drain", &agent.host, "Drain")) }
            }
            @if let Some(from) = agent.maintenance_from_ms {
                p { "Maintenance from " (timestamp(from, status.at_ms)) }
            }
            @for pod in status.pods.iter().filter(is_on_agent) {
                (pod_card(published, status, pod))
            }
            @for volume in &agent.volumes {
                @if let Some(why) = &volume.kept_because {
                    p.kept {
                        "Old volume of " (volume.pod) ", " (volume.size_mb) " MB, is kept: "
                        (why)
                    }
                }
            }
        }
    }
}

/// Whether to show the buttons that stop members. Without a healthy member there is no quorum, and
/// the quorum guard refuses every stop.
pub(super) fn can_stop_members(status: &ServiceStatus) -> bool {
    status.pods.iter().any(|pod| pod.healthy)
}

/// Returns the label for the pod's role in the etcd cluster.
pub(super) fn role(pod: &PodStatus) -> &'static str {
    match pod.role {
        _ if pod.leader => "leader",
        Role::Absent => "no member yet",
        Role::Founder => "founder",
        Role::Adding => "being added",
        Role::Learner => "learner",
        Role::Voter => "voter",
        Role::Lost => "lost",
    }
}

/// Returns the CSS class and the label for the pod's health.
fn health_class_and_label(pod: &PodStatus) -> (&'static str, &'static str) {
    match pod.role {
        _ if pod.healthy && !pod.alarms.is_empty() => ("bad", "refuses writes"),
        _ if pod.healthy => ("good", "healthy"),
        Role::Voter | Role::Lost => ("bad", "not healthy"),
        Role::Absent | Role::Founder | Role::Adding | Role::Learner => {
            ("busy", "not ready yet")
        }
    }
}

/// Renders the pod's health as a coloured label, whose text is clear without the colour.
pub(super) fn health_badge(pod: &PodStatus) -> Html {
    let (css_class, label) = health_class_and_label(pod);
    html! { span class={ "mark " (css_class) } { (label) } }
}

/// Describes how far the member's Raft index is behind the highest one in the cluster. Returns
/// `None` without a leader, since no member is in sync then.
pub(super) fn lag(status: &ServiceStatus, pod: &PodStatus) -> Option<String> {
    status.leader.as_ref()?;
    let newest = status.pods.iter().filter_map(|pod| pod.raft_index).max()?;
    Some(match newest - pod.raft_index? {
        0..IN_SYNC_LAG_ENTRIES => "in sync".to_owned(),
        behind => format!("{behind} log entries behind"),
    })
}

/// Returns the number of days until the first of the pod's certificates expires.
pub(super) fn certificate_days(published: &Published, pod: &PodStatus) -> Option<u64> {
    let days = published.days_left();
    let own = days.filter(|(index, ..)| index.to_string() == pod.name);
    own.map(|(.., days)| days).min()
}

fn pod_card(published: &Published, status: &ServiceStatus, pod: &PodStatus) -> Html {
    let (css_class, _) = health_class_and_label(pod);
    let why = pod.waiting.as_ref().and_then(|waiting| {
        unlisted_reason(
            &published.status.conditions,
            &pod.name,
            waiting.condition_code(),
            &waiting.text,
        )
    });
    html! {
        article class={ "member " (css_class) } {
            h4 { a href={ "pod?name=" (pod.name) } { (pod.name) } }
            p { (role(pod)) " " (health_badge(pod)) }
            @if let Some(why) = why { p.why { (why) } }
            dl {
                @if let Some(version) = &pod.etcd_version { dt { "etcd" } dd { (version) } }
                @if let Some(size) = pod.db_size_bytes {
                    dt { "Database" }
                    dd { (database_size_bar(size, pod.db_quota_bytes)) }
                }
                @if let Some(lag) = lag(status, pod) { dt { "Log" } dd { (lag) } }
                @if let Some(days) = certificate_days(published, pod) {
                    dt { "Certificate" } dd { (days) " days left" }
                }
            }
        }
    }
}

/// Renders a database size, with a bar that shows its share of the quota.
pub(super) fn database_size_bar(size: u64, quota: Option<u64>) -> Html {
    let quota = quota.filter(|quota| *quota > 0);
    let share = quota.map(|quota| (size.saturating_mul(100) / quota).min(100));
    html! {
        (bytes(size))
        @if let (Some(quota), Some(share)) = (quota, share) {
            " of " (bytes(quota))
            svg.bar viewBox="0 0 100 4" preserveAspectRatio="none" aria-hidden="true" {
                rect.all width="100" height="4" {}
                rect.part width=(share.max(1)) height="4" {}
            }
        }
    }
}
