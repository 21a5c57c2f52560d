//! `/v1/configurations`: what the service is brought to, as the DC/OS SDK
//! writes a service's specification.
//!
//! What the SDK has and we do not is `null`, empty, or the one value that it
//! can have with us; the fields say which.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::pods::ResourceValue;

/// `GET /v1/configurations/target` and `GET /v1/configurations/{id}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct ServiceSpec {
    /// The service's name.
    pub name: String,
    /// The Mesos role that its reservations belong to.
    pub role: Option<String>,
    /// Its Mesos principal.
    pub principal: Option<String>,
    /// The user on the agents.
    pub user: Option<String>,
    /// Always `RUNNING`.
    pub goal: String,
    /// The region that members must be in; null for the one of the masters.
    pub region: Option<String>,
    /// Always null.
    pub web_url: Option<String>,
    /// Always null: the state is in a file of the scheduler.
    pub zookeeper: Option<String>,
    /// Always null: nothing is replaced by itself.
    pub replacement_failure_policy: Option<String>,
    /// One entry: the members.
    pub pod_specs: Vec<PodSpec>,
}

/// A kind of pods.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct PodSpec {
    /// `etcd`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The user on the agents.
    pub user: Option<String>,
    /// How many.
    pub count: u16,
    /// Whether there may be fewer later.
    pub allow_decommission: bool,
    /// Always null: members run on the agent's own file system.
    pub image: Option<String>,
    /// The names of the networks that members are on; empty for that of the
    /// agents.
    pub networks: Vec<String>,
    /// Always empty.
    pub rlimits: Vec<String>,
    /// Always empty: the addresses from which agents fetch are secrets of one
    /// launch each.
    pub uris: Vec<String>,
    /// Where they may be placed; null for anywhere.
    pub placement_rule: Option<PlacementRule>,
    /// The role that resources were reserved for beforehand; `*` for none.
    pub pre_reserved_role: String,
    /// Always empty.
    pub secrets: Vec<String>,
    /// Always false.
    pub share_pid_namespace: bool,
    /// One entry: etcd.
    pub task_specs: Vec<TaskSpec>,
}

/// Where pods may be placed. The SDK has a tree of rules here; we have the
/// list of constraints that the operator wrote.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "@type")]
pub enum PlacementRule {
    /// Constraints in Marathon's grammar, all of which must hold.
    MarathonConstraints {
        /// Each is a field, an operator and, with some, a parameter.
        constraints: Vec<Vec<String>>,
    },
}

/// A task of a pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct TaskSpec {
    /// `node`.
    pub name: String,
    /// Always `RUNNING`.
    pub goal: String,
    /// Always true.
    pub essential: bool,
    /// What it takes from its agent.
    pub resource_set: ResourceSet,
    /// What it runs.
    pub command_spec: CommandSpec,
    /// Always null: the executor watches etcd, and the scheduler asks it.
    pub health_check_spec: Option<String>,
    /// Always null.
    pub readiness_check_spec: Option<String>,
    /// Always empty.
    pub config_files: Vec<String>,
    /// Always null: DNS names are made from the names of the tasks.
    pub discovery_spec: Option<String>,
    /// Seconds.
    pub kill_grace_period: u64,
    /// Always empty.
    pub transport_encryption: Vec<String>,
}

/// What a task takes from its agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct ResourceSet {
    /// `node-resource-set`.
    pub id: String,
    /// Without volumes.
    pub resource_specifications: Vec<ResourceSpec>,
    /// One entry: the data.
    pub volume_specifications: Vec<VolumeSpec>,
}

/// A resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "@type", rename_all_fields = "kebab-case")]
pub enum ResourceSpec {
    /// An amount.
    DefaultResourceSpec {
        /// `cpus`, `mem` or `disk` (without the volume).
        name: String,
        /// How much.
        value: ResourceValue,
        /// The role that it is reserved for.
        role: Option<String>,
        /// The role that it was reserved for beforehand; `*` for none.
        pre_reserved_role: String,
        /// The principal that reserves it.
        principal: Option<String>,
    },
    /// A port.
    PortSpec {
        /// `ports`.
        name: String,
        /// Which.
        value: ResourceValue,
        /// The role that it is reserved for.
        role: Option<String>,
        /// The role that it was reserved for beforehand; `*` for none.
        pre_reserved_role: String,
        /// The principal that reserves it.
        principal: Option<String>,
        /// The variable that named it in the original package.
        env_key: String,
        /// `peer`.
        port_name: String,
        /// Who may find it.
        visibility: String,
        /// As in [`PodSpec::networks`].
        network_names: Vec<String>,
    },
    /// A port behind a virtual address.
    NamedVIPSpec {
        /// `ports`.
        name: String,
        /// Which.
        value: ResourceValue,
        /// The role that it is reserved for.
        role: Option<String>,
        /// The role that it was reserved for beforehand; `*` for none.
        pre_reserved_role: String,
        /// The principal that reserves it.
        principal: Option<String>,
        /// The variable that named it in the original package.
        env_key: String,
        /// `api`.
        port_name: String,
        /// Who may find it.
        visibility: String,
        /// As in [`PodSpec::networks`].
        network_names: Vec<String>,
        /// `tcp`.
        protocol: String,
        /// First part of the virtual address' name.
        vip_name: String,
        /// The port of the virtual address.
        vip_port: u16,
    },
}

/// A volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "@type", rename_all_fields = "kebab-case")]
pub enum VolumeSpec {
    /// A persistent volume.
    DefaultVolumeSpec {
        /// `ROOT`, `PATH` or `MOUNT`.
        #[serde(rename = "type")]
        kind: String,
        /// `etcd-data`, in the task's sandbox.
        container_path: String,
        /// Profiles of MOUNT disks, one of which the disk must have.
        profiles: Vec<String>,
        /// `disk`.
        name: String,
        /// How large at least, megabytes of 2^20 bytes.
        value: ResourceValue,
        /// The role that it is reserved for.
        role: Option<String>,
        /// The role that it was reserved for beforehand; `*` for none.
        pre_reserved_role: String,
        /// The principal that reserves it.
        principal: Option<String>,
    },
}

/// What a task runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CommandSpec {
    /// The binary. Its arguments are made for each launch.
    pub value: String,
    /// etcd's settings that do not differ between members, under the names that
    /// etcd has for them. They are passed as arguments.
    pub environment: BTreeMap<String, String>,
}

/// `PUT /v1/configurations/target`, when it was accepted or would be.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TargetChange {
    /// The id of the target that the service is brought to from now on.
    pub target_id: String,
    /// The id of the target before.
    pub previous_id: String,
    /// Nothing was changed: this is what would be.
    pub dry_run: bool,
    /// What changes.
    pub changes: Vec<OptionChange>,
    /// Whether members that run are restarted or replaced for it.
    pub restarts_members: bool,
    /// If so, which ones, in the order of their restarts as the members are now: those that are not
    /// well, then followers, the leader last.
    pub order: Vec<String>,
    /// What the operator should know of the new options.
    pub warnings: Vec<String>,
    /// What clients will notice, and what they need first.
    #[serde(default)]
    pub client_impact: Vec<String>,
}

impl TargetChange {
    /// Which members restart, in words. None if such a change restarts no member.
    #[must_use]
    pub fn restarts(&self) -> Option<String> {
        if self.restarts_members && !self.order.is_empty() {
            let order = self.order.join(", ");
            return Some(format!("Members restart in this order: {order}"));
        }
        // On the way back from an update that has hardly begun.
        let classes = ["rolling_restart", "resize", "rolling_replace"];
        let mut changes = self.changes.iter();
        let restarts = changes.any(|change| classes.contains(&&*change.class));
        restarts.then(|| "No restart needed".to_owned())
    }
}

/// `PUT /v1/configurations/target`, when it was accepted or would be.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TargetChange")]
pub struct ChangePreview {
    /// What changes.
    #[serde(flatten)]
    pub change: TargetChange,
    /// The pods in `order` that get a new member.
    #[serde(default)]
    pub replaced: Vec<String>,
    /// How often a member restarts in place, at most.
    #[serde(default)]
    pub restart_rounds: usize,
    /// What the change will wait for.
    #[serde(default)]
    pub waits_for: Vec<String>,
    /// What it would mean for each operation that runs. Absent if none does.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub running: Vec<String>,
    /// Whether DC/OS restarts the scheduler for the change. Absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restarts_scheduler: bool,
    /// Whether it replaces stored options that cannot be read. On DC/OS, the scheduler then accepts the request itself,
    /// and has to get it before Cosmos does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces_unreadable: bool,
    /// The pods that join the cluster before a healthy member restarts. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub added: Vec<String>,
    /// The pods that leave the cluster. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<String>,
    /// The pods whose member is about to be removed, so that they may or may not get a new one. Absent if there are
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undecided: Vec<String>,
    /// How the next member is chosen, if the order depends on what happens meanwhile. `order` and `replaced` then only
    /// say which members change. Absent otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_rule: Option<String>,
    /// For a cancel after the update has completed, which change it undoes. Absent otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<String>,
    /// The etcd version that the members have, and that of each step. Absent if the version stays.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upgrade_path: Vec<String>,
}

/// Describes the way from the first of these etcd versions through each of the others.
#[must_use]
pub fn describe_upgrade_path(path: &[String]) -> String {
    format!(
        "The version of etcd changes, with a backup before each step: {}",
        path.join(" => ")
    )
}

impl From<TargetChange> for ChangePreview {
    fn from(change: TargetChange) -> Self {
        ChangePreview {
            change,
            replaced: Vec::new(),
            restart_rounds: 0,
            waits_for: Vec::new(),
            running: Vec::new(),
            restarts_scheduler: false,
            replaces_unreadable: false,
            added: Vec::new(),
            removed: Vec::new(),
            undecided: Vec::new(),
            order_rule: None,
            undoes: None,
            upgrade_path: Vec::new(),
        }
    }
}

impl ChangePreview {
    /// Whether the scheduler restarts, and then [`Self::member_changes`].
    #[must_use]
    pub fn restarts(&self) -> Vec<String> {
        let scheduler = "DC/OS restarts the scheduler, while the members keep running";
        let scheduler = self.restarts_scheduler.then(|| scheduler.to_owned());
        scheduler.into_iter().chain(self.member_changes()).collect()
    }

    /// Which members join, leave, are replaced and restart, a sentence for each.
    #[must_use]
    pub fn member_changes(&self) -> Vec<String> {
        let in_order = match self.order_rule {
            Some(_) => "one at a time",
            None => "in this order",
        };
        let lists = [
            ("Members join first".to_owned(), &self.added),
            ("Members leave".to_owned(), &self.removed),
            (format!("Members are replaced {in_order}"), &self.replaced),
        ];
        let mut sentences = Vec::new();
        for (title, pods) in lists {
            if !pods.is_empty() {
                sentences.push(format!("{title}: {}", pods.join(", ")));
            }
        }
        if !self.upgrade_path.is_empty() {
            sentences.push(describe_upgrade_path(&self.upgrade_path));
        }
        sentences.extend(self.restarts_in_place());
        if let Some(rule) = &self.order_rule {
            sentences.push(format!("The order is decided at each step: {rule}"));
        }
        for pod in &self.undecided {
            sentences.push(format!(
                "The old member of {pod} is about to be removed. If it is too late to keep it, {pod} gets a new one"
            ));
        }
        sentences
    }

    fn restarts_in_place(&self) -> Option<String> {
        let all = self.change.order.join(", ");
        let mut kept = self.change.order.clone();
        kept.retain(|pod| !self.replaced.contains(pod));
        let (replaces, is_ordered) =
            (!self.replaced.is_empty(), self.order_rule.is_none());
        Some(match self.restart_rounds {
            0 if replaces => return None,
            1 if replaces && kept.is_empty() => {
                "A new member that joins with the old settings restarts once".to_owned()
            }
            1 if replaces => format!("These restart in place: {}", kept.join(", ")),
            0 | 1 if is_ordered => return self.change.restarts(),
            0 | 1 => format!("Members restart one at a time: {all}"),
            rounds if is_ordered => {
                format!(
                    "Members restart in {rounds} rounds, the first in this order: {all}"
                )
            }
            rounds => format!("Members restart in {rounds} rounds: {all}"),
        })
    }
}

/// One option that changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OptionChange {
    /// Its name, like `node.count`.
    pub option: String,
    /// Its value so far.
    pub from: serde_json::Value,
    /// Its new value.
    pub to: serde_json::Value,
    /// The unit of both values: `ms`, `s`, `bytes`, `MB`, `%` or `CPUs`. Absent if they have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// `free`, `rolling_restart`, `resize`, `rolling_replace`, `scale`, `scheduler` or
    /// `refused`.
    pub class: String,
    /// The class in words.
    pub meaning: String,
}

impl OptionChange {
    /// The old and the new value as text, each with its unit.
    #[must_use]
    pub fn values(&self) -> [String; 2] {
        [&self.from, &self.to].map(|value| match &self.unit {
            Some(unit) => format!("{value} {unit}"),
            None => value.to_string(),
        })
    }
}

/// `PUT /v1/configurations/target`, when it was rejected. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeRefused {
    /// A stable code, for scripts: `not_understood`, `refused`, `managed_elsewhere`,
    /// `no_previous`.
    pub code: String,
    /// All reasons, one a line.
    pub message: String,
    /// Each reason with its option.
    pub reasons: Vec<ChangeReason>,
}

/// One reason against a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeReason {
    /// The option; null where what was sent is no options at all.
    pub option: Option<String>,
    /// The reason, and what to do instead.
    pub reason: String,
    /// The same without the option's name and value, if `reason` has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// `GET /v1/configurations/{id}/diff/{other}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigurationDiff {
    /// The id of the one.
    pub from: String,
    /// The id of the other.
    pub to: String,
    /// What differs.
    pub changes: Vec<OptionChange>,
    /// Whether a change from the one to the other restarts members.
    pub restarts_members: bool,
}

/// `GET /v1/configurations/target/options`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigurationOptions {
    /// The target's id.
    pub target_id: String,
    /// The options that were set explicitly, as an options file holds it: what changes are merged
    /// onto. Null for targets of releases that did not note it.
    pub given: Option<serde_json::Value>,
    /// All options.
    pub options: serde_json::Value,
}
