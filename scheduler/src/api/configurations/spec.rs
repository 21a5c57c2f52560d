//! From a stored target to the SDK's words for it. What the SDK has and we do not is left at its
//! default.

use std::collections::BTreeMap;

use etcd_api::ServiceSpec;
use etcd_api::configurations::{
    CommandSpec, PlacementRule, PodSpec, ResourceSet, ResourceSpec, TaskSpec, VolumeSpec,
};
use etcd_api::pods::ResourceValue;
use etcd_config::ServiceOptions;
use etcd_launch::DATA_DIRECTORY;
use etcd_planner::Target;
use etcd_planner::model::target::{DiskRequirement, Network};
use serde_json::Value;

/// The one kind of pods that we have, and the program that it runs.
const ETCD: &str = "etcd";

/// The SDK's goal state, and the only one of ours.
const RUNNING: &str = "RUNNING";

/// Whom resources belong to, as far as the options that were stored with the
/// target still tell.
struct Owner {
    role: Option<String>,
    principal: Option<String>,
    /// As the SDK writes it: none is a word, too.
    pre_reserved_role: String,
}

/// The SDK's specification of the service that a target and its options stand
/// for.
pub(crate) fn service_spec(target: &Target, options: &Value) -> ServiceSpec {
    // Options of a newer release may hold what this one does not know.
    let options = crate::adapters::store::option_keys::read(options).ok();
    let service = options.map(|it| it.service);
    let pre_reserved_role = service.as_ref().and_then(|it| it.pre_reserved_role.clone());
    let owner = Owner {
        role: service.as_ref().map(ServiceOptions::role),
        principal: service.as_ref().map(ServiceOptions::principal),
        pre_reserved_role: pre_reserved_role.unwrap_or_else(|| "*".to_owned()),
    };
    let user = service.map(|it| it.user);
    ServiceSpec {
        name: target.service.clone(),
        role: owner.role.clone(),
        principal: owner.principal.clone(),
        user: user.clone(),
        goal: RUNNING.to_owned(),
        region: target.region.clone(),
        pod_specs: vec![PodSpec {
            kind: ETCD.to_owned(),
            user,
            count: target.members,
            allow_decommission: target.allow_scale_in,
            networks: networks(target),
            placement_rule: placement_rule(target),
            pre_reserved_role: owner.pre_reserved_role.clone(),
            task_specs: vec![task_spec(target, &owner)],
            ..PodSpec::default()
        }],
        ..ServiceSpec::default()
    }
}

fn networks(target: &Target) -> Vec<String> {
    match &target.network {
        Network::Host => Vec::new(),
        Network::Virtual(network) => vec![network.name.clone()],
    }
}

fn placement_rule(target: &Target) -> Option<PlacementRule> {
    let constraints = target.placement.constraints().iter().map(|constraint| {
        let rule = &constraint.rule;
        let words = [constraint.field.to_string(), rule.operator().to_owned()];
        words.into_iter().chain(rule.parameter()).collect()
    });
    let constraints: Vec<Vec<String>> = constraints.collect();
    (!constraints.is_empty())
        .then_some(PlacementRule::MarathonConstraints { constraints })
}

fn task_spec(target: &Target, owner: &Owner) -> TaskSpec {
    TaskSpec {
        name: "node".to_owned(),
        goal: RUNNING.to_owned(),
        essential: true,
        resource_set: ResourceSet {
            id: "node-resource-set".to_owned(),
            resource_specifications: resources(target, owner),
            volume_specifications: vec![volume(target, owner)],
        },
        command_spec: CommandSpec {
            value: ETCD.to_owned(),
            environment: environment(target),
        },
        // Whole seconds are all that the SDK has; a part of one counts.
        kill_grace_period: target.stop_grace_ms.div_ceil(1000),
        ..TaskSpec::default()
    }
}

/// What a pod takes, the executor's share included: that is what is reserved.
fn resources(target: &Target, owner: &Owner) -> Vec<ResourceSpec> {
    let needs = &target.needs;
    let amount = |name: &str, value: f64| ResourceSpec::DefaultResourceSpec {
        name: name.to_owned(),
        value: ResourceValue::scalar(value),
        role: owner.role.clone(),
        pre_reserved_role: owner.pre_reserved_role.clone(),
        principal: owner.principal.clone(),
    };
    vec![
        amount("cpus", needs.total_cpus().0 as f64 / 1000.0),
        amount("mem", needs.total_mem().0 as f64),
        amount("disk", needs.executor_disk.0 as f64),
        ResourceSpec::NamedVIPSpec {
            name: "ports".to_owned(),
            value: ResourceValue::ports(&[needs.client_port]),
            role: owner.role.clone(),
            pre_reserved_role: owner.pre_reserved_role.clone(),
            principal: owner.principal.clone(),
            env_key: "PORT_CLIENT".to_owned(),
            port_name: "api".to_owned(),
            visibility: "EXTERNAL".to_owned(),
            network_names: networks(target),
            protocol: "tcp".to_owned(),
            vip_name: "api".to_owned(),
            vip_port: needs.client_port,
        },
        ResourceSpec::PortSpec {
            name: "ports".to_owned(),
            value: ResourceValue::ports(&[needs.peer_port]),
            role: owner.role.clone(),
            pre_reserved_role: owner.pre_reserved_role.clone(),
            principal: owner.principal.clone(),
            env_key: "PORT_PEER".to_owned(),
            port_name: "peer".to_owned(),
            visibility: "CLUSTER".to_owned(),
            network_names: networks(target),
        },
    ]
}

fn volume(target: &Target, owner: &Owner) -> VolumeSpec {
    let (kind, profiles) = match &target.disk {
        DiskRequirement::Root => ("ROOT", Vec::new()),
        DiskRequirement::Path => ("PATH", Vec::new()),
        DiskRequirement::Mount { profiles } => ("MOUNT", profiles.clone()),
    };
    VolumeSpec::DefaultVolumeSpec {
        kind: kind.to_owned(),
        container_path: DATA_DIRECTORY.to_owned(),
        profiles,
        name: "disk".to_owned(),
        value: ResourceValue::scalar(target.needs.volume.0 as f64),
        role: owner.role.clone(),
        pre_reserved_role: owner.pre_reserved_role.clone(),
        principal: owner.principal.clone(),
    }
}

/// etcd takes each flag from a variable, too.
fn environment(target: &Target) -> BTreeMap<String, String> {
    let flags = target.tuning.flags().into_iter();
    let variable = |flag: &str| format!("ETCD_{}", flag.replace('-', "_").to_uppercase());
    let mut variables: BTreeMap<String, String> =
        flags.map(|(flag, value)| (variable(flag), value)).collect();
    // Tools compare two specifications to learn whether tasks will restart.
    variables.insert("PROTOCOL".to_owned(), target.tls.client_scheme().to_owned());
    if let Some(version) = target.program.version {
        variables.insert("ETCD_VERSION".to_owned(), version.to_string());
    }
    variables
}
