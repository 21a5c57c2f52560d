//! Reservations that services like this one have left on agents.
//!
//! Nobody says that a service needs a reservation: its members may have stopped, and its scheduler may
//! be away. After a change of the leading master, Mesos does not even know its framework until that
//! scheduler subscribes again. So only what Mesos says of the framework can prove that it is gone.
//!
//! A removed framework is no proof for another service: an operator may have torn it down to shut that service down,
//! and then its volumes have its only data. Such a reservation is in doubt until an operator names it.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::SlotName;
use etcd_planner::PersistedState;
use etcd_planner::model::offer::{Hostname, Megabytes, ReservationId};
use mesos_v1::master::response::GetFrameworks;
use mesos_v1::master::response::get_agents::Agent;
use mesos_v1::master::response::get_frameworks::Framework;
use mesos_v1::v1;

use super::offers;
use super::reservations::{FRAMEWORK_ID, POD, SERVICE};

/// A reservation on one agent, with its volume, that no task uses.
#[derive(Clone, Debug)]
pub(crate) struct Idle {
    /// Its id.
    pub(crate) id: ReservationId,
    /// The agent.
    pub(crate) agent_id: v1::AgentId,
    /// The agent's host.
    pub(crate) host: Hostname,
    /// The role that it is for.
    pub(crate) role: String,
    /// The service that made it.
    pub(crate) service: String,
    /// The pod that it was made for.
    pub(crate) pod: SlotName,
    /// The size of its volume.
    pub(crate) volume: Megabytes,
    /// The framework that it was made for.
    pub(crate) framework_id: Option<String>,
    /// Whether it has this service's name, and Mesos lists its framework among those that it has removed.
    is_removed: bool,
    resources: Vec<v1::Resource>,
}

/// A reservation that may be freed, volume included. It can only be made from what Mesos has said, or
/// from what an operator has named.
#[derive(Clone, Debug)]
pub(crate) struct Unused(Idle);

/// The reservations that neither a task nor this state nor a service that Mesos knows needs. `service`
/// is the name of this one.
pub(crate) fn find(
    agents: &[Agent],
    known: &GetFrameworks,
    (service, state): (&str, &PersistedState),
) -> Vec<Idle> {
    let own = state.framework_id().map(|id| id.0.as_str());
    let made_for = state.reserved_as().map(|id| id.0.as_str());
    let is_named = |it: &Framework, found: &Idle| {
        let info = &it.framework_info;
        info.name == found.service || id(info) == found.framework_id.as_deref()
    };
    // Of this service, an earlier framework may still be registered, and its scheduler is gone.
    let is_another = |it: &Framework| {
        let info = &it.framework_info;
        id(info) != own && (info.name != service || it.connected)
    };
    // A master may hide frameworks from this scheduler. Then it hides this scheduler's own one, too.
    // Without a state, the scheduler has found that out already.
    let shows_us = |it: &Framework| id(&it.framework_info) == own;
    let shows_all = !state.has_begun() || known.frameworks.iter().any(shows_us);
    let is_removed = |found: &Idle| {
        let of = found.framework_id.as_deref();
        let mut removed = known.completed_frameworks.iter();
        let mut registered = known.frameworks.iter();
        shows_all
            && found.service == service
            && of.is_some()
            && of != own
            && of != made_for
            && removed.any(|it| id(&it.framework_info) == of)
            && !registered.any(|it| id(&it.framework_info) != own && is_named(it, found))
    };
    let found = agents.iter().flat_map(without_tasks);
    let found = found.filter(|found| {
        let mut others = known.frameworks.iter().filter(|it| is_another(it));
        !state.has_reservation(&found.id) && !others.any(|it| is_named(it, found))
    });
    found
        .map(|found| Idle {
            is_removed: is_removed(&found),
            ..found
        })
        .collect()
}

fn id(info: &v1::FrameworkInfo) -> Option<&str> {
    info.id.as_ref().map(|id| id.value.as_str())
}

/// The reservations of an agent that no task uses.
fn without_tasks(agent: &Agent) -> Vec<Idle> {
    let used = agent.allocated_resources.iter();
    let used: BTreeSet<ReservationId> = used.filter_map(offers::reservation_of).collect();
    let mut found: BTreeMap<ReservationId, Idle> = BTreeMap::new();
    for resource in &agent.total_resources {
        let Some(empty) = without_resources(resource, &agent.agent_info) else {
            continue;
        };
        if used.contains(&empty.id) {
            continue;
        }
        let idle = found.entry(empty.id.clone()).or_insert(empty);
        if let Some((_, size)) = offers::persistent_volume(resource) {
            idle.volume.0 += size.0;
        }
        idle.resources.push(as_taken(resource));
    }
    found.into_values().collect()
}

/// What the labels of a resource say, if a service like this one has reserved it.
fn without_resources(resource: &v1::Resource, agent: &v1::AgentInfo) -> Option<Idle> {
    let reservation = resource.reservations.last()?;
    let label = |key| offers::label(reservation, key);
    Some(Idle {
        id: offers::reservation_of(resource)?,
        agent_id: agent.id.clone()?,
        host: Hostname(agent.hostname.clone()),
        role: reservation.role.clone()?,
        service: label(SERVICE)?,
        pod: label(POD)?.parse().ok()?,
        volume: Megabytes(0),
        framework_id: label(FRAMEWORK_ID),
        is_removed: false,
        resources: Vec::new(),
    })
}

/// A resource as masters take it. They answer with an older form beside the newer one, and refuse
/// both together.
fn as_taken(resource: &v1::Resource) -> v1::Resource {
    v1::Resource {
        name: resource.name.clone(),
        r#type: resource.r#type,
        scalar: resource.scalar,
        ranges: resource.ranges.clone(),
        disk: resource.disk.clone(),
        provider_id: resource.provider_id.clone(),
        reservations: resource.reservations.clone(),
        ..Default::default()
    }
}

impl Idle {
    /// Returns it if it is of an earlier service of this name, whose framework Mesos has removed.
    pub(crate) fn if_removed(self) -> Option<Unused> {
        self.is_removed.then_some(Unused(self))
    }

    /// An operator has looked at this one, and says that no service needs it.
    pub(crate) fn into_named_by_operator(self) -> Unused {
        Unused(self)
    }

    /// Whether a service may need it, for all that Mesos says.
    pub(crate) fn is_in_doubt(&self) -> bool {
        !self.is_removed
    }
}

impl Unused {
    /// What it is.
    pub(crate) fn reservation(&self) -> &Idle {
        &self.0
    }

    /// Its persistent volumes.
    pub(crate) fn volumes(&self) -> Vec<v1::Resource> {
        let volumes = self.0.resources.iter();
        let volumes = volumes.filter(|it| offers::persistent_volume(it).is_some());
        volumes.cloned().collect()
    }

    /// All that is reserved once the volumes are destroyed.
    pub(crate) fn without_volumes(&self) -> Vec<v1::Resource> {
        let resources = self.0.resources.iter().cloned().map(|mut resource| {
            let source = resource.disk.take().and_then(|disk| disk.source);
            resource.disk = source.map(|source| v1::resource::DiskInfo {
                source: Some(source),
                ..Default::default()
            });
            resource
        });
        resources.collect()
    }
}

#[cfg(test)]
mod tests {
    use etcd_planner::model::offer::FrameworkId;

    use super::super::resources::{Made, scalar};
    use super::*;
    use crate::samples;

    const ROLE: &str = "etcd-role";

    fn reserved(id: &str, service: &str, framework: &str) -> [v1::Resource; 2] {
        // A service has reservations with either key.
        let key = if id == "earlier" {
            "resource_id"
        } else {
            "etcd_reservation_id"
        };
        let labels = [
            (key, id),
            ("framework_id", framework),
            ("service", service),
            ("pod", "etcd-1"),
        ];
        let disk = scalar("disk", 5120.0).volume("v");
        [scalar("cpus", 1.0), disk].map(|it| it.reserved(ROLE, false, &labels))
    }

    fn framework(id: &str, name: &str, connected: bool) -> Framework {
        Framework {
            framework_info: v1::FrameworkInfo {
                id: Some(v1::FrameworkId { value: id.into() }),
                name: name.into(),
                ..Default::default()
            },
            connected,
            ..Default::default()
        }
    }

    fn agent(total: Vec<[v1::Resource; 2]>, in_use: &[v1::Resource]) -> Agent {
        let others = scalar("cpus", 1.0).reserved(ROLE, false, &[("resource_id", "x")]);
        Agent {
            agent_info: v1::AgentInfo {
                id: Some(v1::AgentId { value: "S0".into() }),
                hostname: "10.0.0.3".into(),
                ..Default::default()
            },
            total_resources: total.into_iter().flatten().chain([others]).collect(),
            allocated_resources: in_use.to_vec(),
            ..Default::default()
        }
    }

    /// Those that are unused, and those that are in doubt.
    fn sorted(found: Vec<Idle>) -> [Vec<String>; 2] {
        let (doubted, unused): (Vec<Idle>, _) =
            found.into_iter().partition(Idle::is_in_doubt);
        [unused, doubted].map(|all| all.into_iter().map(|it| it.id.0).collect())
    }

    #[test]
    fn only_a_removed_service_of_the_same_name_is_known_to_be_unused() {
        let mut state = samples::formed_state();
        *state.edit_framework_id() = Some(FrameworkId("ours".into()));
        *state.edit_reserved_as() = Some(FrameworkId("taken-over".into()));
        let in_use = reserved("in-use", "etcd-gone", "gone");
        let total = vec![
            reserved("reservation-0", "etcd", "ours"),
            reserved("not-on-record", "etcd", "ours"),
            reserved("came-back", "etcd", "taken-over"),
            reserved("earlier", "etcd", "before"),
            reserved("left", "etcd-gone", "gone"),
            reserved("living", "etcd-prod", "away"),
            reserved("renamed", "etcd-old", "away"),
            reserved("adopted", "etcd-prod", "gone"),
            in_use.clone(),
        ];
        let agents = [agent(total, &in_use)];
        let mut known = GetFrameworks {
            frameworks: vec![
                framework("ours", "etcd", true),
                framework("before", "etcd", false),
                framework("away", "etcd-prod", false),
            ],
            completed_frameworks: ["gone", "taken-over"]
                .map(|id| framework(id, "any", false))
                .to_vec(),
            ..Default::default()
        };
        let own = ("etcd", &state);
        let found = find(&agents, &known, own);
        let in_doubt = ["came-back", "earlier", "left", "not-on-record"];
        assert_eq!(sorted(found), [&[][..], &in_doubt]);

        // A scheduler of the removed service's name may release its reservation.
        let own = ("etcd-gone", &state);
        let found = find(&agents, &known, own);
        let left = found.iter().find(|it| it.id.0 == "left").unwrap().clone();
        assert_eq!(sorted(found)[0], ["left"]);

        assert_eq!((left.role.as_str(), left.volume.0), (ROLE, 5120));
        let left = left.if_removed().unwrap();
        assert_eq!(left.volumes().len(), 1);
        let all = left.without_volumes();
        assert!(all.len() == 2 && all.iter().all(|it| it.disk.is_none()));

        let shown = GetFrameworks {
            frameworks: Vec::new(),
            ..known.clone()
        };
        let [unused, _] = sorted(find(&agents, &shown, own));
        assert_eq!(unused, [""; 0], "this scheduler's own framework is hidden");

        // Another master leads, and only this scheduler has subscribed again.
        known.frameworks.truncate(1);
        known.completed_frameworks.clear();
        let [unused, in_doubt] = sorted(find(&agents, &known, own));
        assert_eq!(unused, [""; 0]);
        assert_eq!(in_doubt.len(), 7);
    }
}
