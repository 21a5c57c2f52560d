//! Finds the reservations that this or other etcd services have left behind on agents.
//!
//! A reservation without a task may still be needed: the service's members may have stopped, and
//! its scheduler may be down. After a master failover, Mesos does not even know a framework until
//! its scheduler subscribes again. So a reservation counts as unused only if Mesos lists its
//! framework as removed.
//!
//! For a service with another name, even a removed framework is not enough. An operator may have
//! torn the framework down to shut that service down, and its volumes then hold the only copy of
//! its data. Such a reservation stays "in doubt", and is freed only if an operator names it
//! explicitly.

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

/// A reservation on one agent, with its volume, that no task uses. A service may still need it.
#[derive(Clone, Debug)]
pub(crate) struct IdleReservation {
    pub(crate) id: ReservationId,
    pub(crate) agent_id: v1::AgentId,
    pub(crate) host: Hostname,
    pub(crate) role: String,
    /// The name of the service that made the reservation.
    pub(crate) service: String,
    /// The pod that the reservation was made for.
    pub(crate) pod: SlotName,
    /// The size of the reservation's persistent volume, or 0 if it has none.
    pub(crate) volume: Megabytes,
    /// The ID of the framework that made the reservation, from its labels.
    pub(crate) framework_id: Option<String>,
    /// Whether the reservation is labelled with this service's name, and Mesos lists its framework
    /// as removed.
    is_framework_removed: bool,
    resources: Vec<v1::Resource>,
}

/// A reservation that may be freed, together with its volume. A value can only be constructed if
/// Mesos lists the reservation's framework as removed, or if an operator has named the reservation.
#[derive(Clone, Debug)]
pub(crate) struct FreeableReservation(IdleReservation);

/// Returns the reservations that no task uses, that are not in `state`, and that belong to no other
/// service known to Mesos. `service` is the name of this service.
pub(crate) fn find(
    agents: &[Agent],
    frameworks: &GetFrameworks,
    (service, state): (&str, &PersistedState),
) -> Vec<IdleReservation> {
    let own_framework_id = state.framework_id().map(|id| id.0.as_str());
    let reserved_as = state.reservation_framework_id().map(|id| id.0.as_str());
    let may_own = |it: &Framework, found: &IdleReservation| {
        let info = &it.framework_info;
        info.name == found.service
            || framework_id_of(info) == found.framework_id.as_deref()
    };
    // A disconnected framework with this service's name is an earlier framework of this service
    // whose scheduler is gone, so it does not count as another service.
    let is_other_service = |it: &Framework| {
        let info = &it.framework_info;
        framework_id_of(info) != own_framework_id
            && (info.name != service || it.connected)
    };
    // A master that hides frameworks from this scheduler also hides the scheduler's own framework.
    // A scheduler without state has no framework yet, but it has already checked that none are
    // hidden.
    let is_own_framework =
        |it: &Framework| framework_id_of(&it.framework_info) == own_framework_id;
    let are_all_visible =
        !state.has_begun() || frameworks.frameworks.iter().any(is_own_framework);
    let is_removed = |found: &IdleReservation| {
        let framework_id = found.framework_id.as_deref();
        let mut removed = frameworks.completed_frameworks.iter();
        let mut registered = frameworks.frameworks.iter();
        let is_of_earlier_framework = found.service == service
            && framework_id.is_some()
            && framework_id != own_framework_id
            && framework_id != reserved_as;
        if !are_all_visible || !is_of_earlier_framework {
            return false;
        }
        let is_listed_as_removed =
            removed.any(|it| framework_id_of(&it.framework_info) == framework_id);
        is_listed_as_removed
            && !registered.any(|it| {
                framework_id_of(&it.framework_info) != own_framework_id
                    && may_own(it, found)
            })
    };
    let found = agents.iter().flat_map(idle_reservations);
    let found = found.filter(|found| {
        let mut others = frameworks
            .frameworks
            .iter()
            .filter(|it| is_other_service(it));
        !state.has_reservation(&found.id) && !others.any(|it| may_own(it, found))
    });
    found
        .map(|found| IdleReservation {
            is_framework_removed: is_removed(&found),
            ..found
        })
        .collect()
}

fn framework_id_of(info: &v1::FrameworkInfo) -> Option<&str> {
    info.id.as_ref().map(|id| id.value.as_str())
}

/// Returns the reservations on `agent` that no task uses.
fn idle_reservations(agent: &Agent) -> Vec<IdleReservation> {
    let used = agent.allocated_resources.iter();
    let used: BTreeSet<ReservationId> = used.filter_map(offers::reservation_of).collect();
    let mut found: BTreeMap<ReservationId, IdleReservation> = BTreeMap::new();
    for resource in &agent.total_resources {
        let Some(empty) = reservation_from_labels(resource, &agent.agent_info) else {
            continue;
        };
        if used.contains(&empty.id) {
            continue;
        }
        let idle = found.entry(empty.id.clone()).or_insert(empty);
        if let Some((_, size)) = offers::persistent_volume(resource) {
            idle.volume.0 += size.0;
        }
        idle.resources.push(to_request_format(resource));
    }
    found.into_values().collect()
}

/// Builds a reservation from the labels of `resource`, with an empty list of resources. Returns
/// `None` unless an etcd service has reserved the resource.
fn reservation_from_labels(
    resource: &v1::Resource,
    agent: &v1::AgentInfo,
) -> Option<IdleReservation> {
    let reservation = resource.reservations.last()?;
    let label = |key| offers::label(reservation, key);
    Some(IdleReservation {
        id: offers::reservation_of(resource)?,
        agent_id: agent.id.clone()?,
        host: Hostname(agent.hostname.clone()),
        role: reservation.role.clone()?,
        service: label(SERVICE)?,
        pod: label(POD)?.parse().ok()?,
        volume: Megabytes(0),
        framework_id: label(FRAMEWORK_ID),
        is_framework_removed: false,
        resources: Vec::new(),
    })
}

/// Converts a resource from a master's response into the form that the master accepts in calls.
/// Responses have both the older and the newer reservation fields, and the master refuses a
/// resource with both.
fn to_request_format(resource: &v1::Resource) -> v1::Resource {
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

impl IdleReservation {
    /// Marks the reservation as safe to free if it belongs to an earlier service of this name whose
    /// framework Mesos has removed. Returns `None` otherwise.
    pub(crate) fn into_freeable_if_removed(self) -> Option<FreeableReservation> {
        self.is_framework_removed
            .then_some(FreeableReservation(self))
    }

    /// Marks the reservation as safe to free, because an operator has confirmed that no service
    /// needs it.
    pub(crate) fn into_freeable_by_operator(self) -> FreeableReservation {
        FreeableReservation(self)
    }

    /// Whether a service may still need the reservation, as far as Mesos can tell.
    pub(crate) fn is_in_doubt(&self) -> bool {
        !self.is_framework_removed
    }
}

impl FreeableReservation {
    pub(crate) fn reservation(&self) -> &IdleReservation {
        &self.0
    }

    /// Returns the resources of the reservation that are persistent volumes.
    pub(crate) fn volumes(&self) -> Vec<v1::Resource> {
        let volumes = self.0.resources.iter();
        let volumes = volumes.filter(|it| offers::persistent_volume(it).is_some());
        volumes.cloned().collect()
    }

    /// Returns the reserved resources as they will be once the volumes are destroyed, which is the
    /// form needed to unreserve them.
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
        // The reservation ID may be under either of two label keys.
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

    /// Returns the IDs of the unused reservations, and the IDs of the reservations that are in
    /// doubt.
    fn split_by_doubt(found: Vec<IdleReservation>) -> [Vec<String>; 2] {
        let (doubted, unused): (Vec<IdleReservation>, _) =
            found.into_iter().partition(IdleReservation::is_in_doubt);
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
        assert_eq!(split_by_doubt(found), [&[][..], &in_doubt]);

        // A scheduler that has the name of the removed service may release that service's
        // reservation.
        let own = ("etcd-gone", &state);
        let found = find(&agents, &known, own);
        let left = found.iter().find(|it| it.id.0 == "left").unwrap().clone();
        assert_eq!(split_by_doubt(found)[0], ["left"]);

        assert_eq!((left.role.as_str(), left.volume.0), (ROLE, 5120));
        let left = left.into_freeable_if_removed().unwrap();
        assert_eq!(left.volumes().len(), 1);
        let all = left.without_volumes();
        assert!(all.len() == 2 && all.iter().all(|it| it.disk.is_none()));

        let shown = GetFrameworks {
            frameworks: Vec::new(),
            ..known.clone()
        };
        let [unused, _] = split_by_doubt(find(&agents, &shown, own));
        assert_eq!(unused, [""; 0], "this scheduler's own framework is hidden");

        // After a master failover, only this scheduler has subscribed again.
        known.frameworks.truncate(1);
        known.completed_frameworks.clear();
        let [unused, in_doubt] = split_by_doubt(find(&agents, &known, own));
        assert_eq!(unused, [""; 0]);
        assert_eq!(in_doubt.len(), 7);
    }
}
