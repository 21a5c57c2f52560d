//! Who this service is to Mesos: its roles, its claims, its framework.

use std::collections::BTreeSet;

use etcd_config::{Options, ServiceOptions};
use etcd_planner::PersistedState;
use etcd_planner::model::offer::FrameworkId;
use mesos_v1::v1;
use mesos_v1::v1::framework_info::capability::Type as Capability;

use crate::adapters::mesos::translate::offers::Claims;
use crate::adapters::mesos::translate::reservations::Reserver;
use crate::adapters::mesos::translate::tasks::LaunchFrame;
use crate::options_gate::target::dns_domain;

/// What we know how to live with. More would be a promise that nobody keeps.
const CAPABILITIES: [Capability; 4] = [
    Capability::MultiRole,
    Capability::PartitionAware,
    Capability::ReservationRefinement,
    // Without it, masters that say where they are offer nothing of agents in
    // other regions, even where the operator asks for those.
    Capability::RegionAware,
];

/// The role that new places are reserved for. Where an administrator has
/// reserved the resources, Mesos takes only a role below theirs on top, and the
/// SDK's is the service's own.
pub(crate) fn role_of_new_places(service: &ServiceOptions) -> String {
    match &service.pre_reserved_role {
        Some(pre_reserved) => format!("{pre_reserved}/{}", service.role()),
        None => service.role(),
    }
}

/// What of the offered resources is for this service.
pub(crate) fn claims(service: &ServiceOptions) -> Claims {
    Claims {
        service: service.name.as_str().to_owned(),
        role: role_of_new_places(service),
        pre_reserved_role: service.pre_reserved_role.clone(),
    }
}

/// The roles to subscribe with. A place that was reserved under other options is
/// offered to no other role than its own, and it may hold data.
pub(crate) fn roles(service: &ServiceOptions, state: &PersistedState) -> Vec<String> {
    let used = state
        .placements()
        .filter_map(|placement| placement.role.clone());
    let roles: BTreeSet<String> = [service.role(), role_of_new_places(service)]
        .into_iter()
        .chain(used)
        .collect();
    roles.into_iter().collect()
}

/// The framework as it subscribes.
pub(crate) fn framework_info(
    options: &Options,
    state: &PersistedState,
) -> v1::FrameworkInfo {
    let service = &options.service;
    let failover_timeout = options.scheduler.framework_failover_timeout;
    // DC/OS' masters offer nothing without a CPU and a port, but a member may need only more memory. An empty list
    // overrides their `--min_allocatable_resources`, from Mesos 1.8 on.
    let any_amount = v1::OfferFilters {
        min_allocatable_resources: Some(Default::default()),
    };
    let roles = roles(service, state);
    v1::FrameworkInfo {
        id: state.framework_id().map(|id| v1::FrameworkId {
            value: id.0.clone(),
        }),
        name: service.name.as_str().to_owned(),
        // Mesos refuses a framework that comes back with another one.
        user: state
            .framework_user()
            .map(str::to_owned)
            .unwrap_or_else(|| service.user.clone()),
        principal: Some(service.principal()),
        offer_filters: roles
            .iter()
            .map(|role| (role.clone(), any_amount.clone()))
            .collect(),
        roles,
        checkpoint: Some(true),
        failover_timeout: Some(failover_timeout.0 as f64),
        hostname: Some(host(options)),
        capabilities: CAPABILITIES
            .map(|capability| v1::framework_info::Capability {
                r#type: Some(capability.into()),
            })
            .to_vec(),
        ..Default::default()
    }
}

/// The scheduler's host, which `dcos service` shows: the one of its API, or else this machine's
/// name.
fn host(options: &Options) -> String {
    let url = options.scheduler.advertise_url.as_deref();
    let url = url.and_then(|url| reqwest::Url::parse(url).ok());
    let host = url.and_then(|url| url.host_str().map(str::to_owned));
    host.unwrap_or_else(|| {
        let machine = rustix::system::uname();
        machine.nodename().to_string_lossy().into_owned()
    })
}

/// What all launches have in common. The framework's id is not
/// known before the first subscription.
pub(crate) fn launch_frame(
    options: &Options,
    framework_id: Option<&FrameworkId>,
) -> LaunchFrame {
    let service = &options.service;
    let vip = options.vip_dns_name();
    LaunchFrame {
        reserver: Reserver {
            service: service.name.as_str().to_owned(),
            role: service.role(),
            principal: service.principal(),
            framework_id: framework_id.map(|id| id.0.clone()).unwrap_or_default(),
            // Set with the subscription.
            reserved_as: String::new(),
        },
        framework_host: dns_domain(options),
        // `api.` stands before it.
        framework_vip_host: vip
            .split_once('.')
            .map(|(_, host)| host.to_owned())
            .unwrap_or_default(),
    }
}

/// A pod's name in a Mesos-DNS with the default domain.
pub(crate) fn mesos_dns_name(service: &str, pod: etcd_launch::SlotName) -> String {
    format!(
        "{}.{}.mesos",
        pod.task_name(),
        service.replace('/', "").replace('_', "-")
    )
}

#[cfg(test)]
mod tests {
    use etcd_planner::model::offer::AgentId;

    use super::*;
    use crate::samples;

    fn options(role: Option<&str>, pre_reserved: Option<&str>) -> ServiceOptions {
        ServiceOptions {
            role: role.map(str::to_owned),
            pre_reserved_role: pre_reserved.map(str::to_owned),
            ..ServiceOptions::default()
        }
    }

    #[test]
    fn roles_by_options() {
        let cases = [
            (None, None, "etcd-role"),
            (Some("team"), None, "team"),
            (
                None,
                Some("slave_public"),
                "etcd-role slave_public/etcd-role",
            ),
            (Some("team/db"), Some("ssd"), "ssd/team/db team/db"),
        ];
        for (role, pre_reserved, expected) in cases {
            let state =
                PersistedState::new(etcd_planner::model::state::TargetId("t".into()));
            let roles = roles(&options(role, pre_reserved), &state);
            assert_eq!(roles.join(" "), expected, "{role:?} {pre_reserved:?}");
        }
    }

    #[test]
    fn roles_of_old_places_are_kept() {
        let mut state = samples::formed_state();
        let mut pods = state.edit_slots().values_mut();
        let mut place = |role: &str| {
            let placement = pods.next().unwrap().edit_placement();
            placement.role = Some(role.to_owned());
            placement.agent_id = AgentId("elsewhere".into());
        };
        place("before");
        place("etcd-role");
        drop(pods);
        let found = roles(&options(None, Some("dedicated")), &state);
        assert_eq!(found.join(" "), "before dedicated/etcd-role etcd-role");
    }

    #[test]
    fn says_what_it_can() {
        let mut options = Options::default();
        options.scheduler.advertise_url = Some("http://10.0.0.5:8080".to_owned());
        let state = samples::formed_state();
        let info = framework_info(&options, &state);
        assert_eq!(info.hostname.as_deref(), Some("10.0.0.5"));
        let capabilities: Vec<&str> = info
            .capabilities
            .iter()
            .map(|capability| capability.r#type().as_str_name())
            .collect();
        assert_eq!(
            capabilities.join(" "),
            "MULTI_ROLE PARTITION_AWARE RESERVATION_REFINEMENT REGION_AWARE"
        );
        assert_eq!(info.id.unwrap().value, samples::FRAMEWORK_ID);
    }
}
