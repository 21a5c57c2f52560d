//! Polls the quota of the service's Mesos role, and the other frameworks that use the role. The
//! results only feed the conditions that `status` shows.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_planner::status::facts::{Headroom, RoleFacts};
use mesos_v1::OperatorClient;
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use crate::state::published::PublishedReceiver;

const INTERVAL_WHILE_WAITING: Duration = Duration::from_secs(5);
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default, Deserialize)]
struct RolesResponse {
    roles: Vec<Role>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Role {
    name: String,
    frameworks: Vec<String>,
    quota: Quota,
}

/// The quota of a role, by resource name. Mesos reports these fields since version 1.9.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Quota {
    limit: BTreeMap<String, f64>,
    consumed: BTreeMap<String, f64>,
}

impl RolesResponse {
    /// Returns how much of each resource is left under the quotas of `own_role` and of its
    /// parent roles, which apply too.
    fn headroom(&self, own_role: &str) -> Vec<Headroom> {
        let roles = self.roles.iter().filter(|role| {
            role.name == own_role || own_role.starts_with(&format!("{}/", role.name))
        });
        let limits = roles
            .flat_map(|role| role.quota.limit.iter().map(move |limit| (role, limit)));
        limits
            .map(|(role, (resource, limit))| Headroom {
                role: role.name.clone(),
                resource: resource.clone(),
                unused: (limit - role.quota.consumed.get(resource).unwrap_or(&0.0))
                    .max(0.0),
            })
            .collect()
    }
}

/// Polls the master's `/roles` endpoint, and passes the role's remaining quota and its other
/// frameworks to `publish`. Runs until the event loop ends.
pub(crate) async fn watch(
    master: OperatorClient,
    role: String,
    mut published: PublishedReceiver,
    publish: impl Fn(RoleFacts),
) {
    let mut facts = RoleFacts::default();
    while published.has_changed().is_ok() {
        sleep(INTERVAL_WHILE_WAITING).await;
        let response = master.roles_page().await.unwrap_or_default();
        let response: RolesResponse =
            serde_json::from_slice(&response).unwrap_or_default();
        facts.headroom = response.headroom(&role);
        let own_framework_id = published.borrow().state.framework_id().cloned();
        let ids = response
            .roles
            .into_iter()
            .filter(|listed| listed.name == role)
            .flat_map(|listed| listed.frameworks);
        let others: Vec<String> = ids
            .filter(|id| own_framework_id.as_ref().is_some_and(|own| own.0 != *id))
            .collect();
        // The list of frameworks can be large, so it is requested only to get the name of a
        // framework that is new in the role.
        if others
            .iter()
            .any(|id| !facts.other_frameworks.contains_key(id))
        {
            facts.other_frameworks =
                others.iter().map(|id| (id.clone(), id.clone())).collect();
            let frameworks = master.get_frameworks().await.unwrap_or_default().frameworks;
            let infos = frameworks
                .into_iter()
                .map(|framework| framework.framework_info);
            facts
                .other_frameworks
                .extend(infos.filter_map(|info| Some((info.id?.value, info.name))));
        }
        facts.other_frameworks.retain(|id, _| others.contains(id));
        publish(facts.clone());
        let _ = timeout(IDLE_INTERVAL, published.wait_for(|now| now.is_waiting())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_of_a_parent_role_applies() {
        let quota = serde_json::json!({"limit": {"mem": 900.0}, "consumed": {"mem": 800.0, "cpus": 1.0}});
        let response = serde_json::json!({"roles": [{"name": "team", "quota": quota}, {"name": "te", "quota": quota}, {"name": "team/etcd"}]});
        let response: RolesResponse = serde_json::from_value(response).unwrap();
        assert_eq!(
            response.headroom("team/etcd"),
            [Headroom {
                role: "team".into(),
                resource: "mem".into(),
                unused: 100.0
            }]
        );
    }
}
