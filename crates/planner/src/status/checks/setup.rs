//! Checks whether the cluster's options are fit for production.

use std::collections::BTreeMap;

use crate::health::alarms::megabytes;
use crate::model::Model;
use crate::model::overrides::PlanName;
use crate::model::target::Target;
use crate::status::facts::ComponentFacts;
use etcd_conditions::{Action, Code, Condition, PlanCommand, Pod};
use etcd_config::Signer;
use etcd_launch::spec::AutoCompaction;
use etcd_launch::{SlotName, TlsStage};

use super::fixable_condition;

pub(super) fn conditions(model: &Model, facts: &ComponentFacts) -> Vec<Condition> {
    [
        access_conditions(model, facts),
        availability_conditions(model, facts),
        database_conditions(model),
    ]
    .concat()
}

fn database_conditions(model: &Model) -> Vec<Condition> {
    let target = &model.target;
    let mut conditions = Vec::new();
    if target.keeps_history && target.tuning.auto_compaction.is_none() {
        conditions.push(fixable_condition(
            Code::NoCompaction,
            "Compaction is off, so history fills the quota and writes then fail",
            Action::set_options(&[("etcd.reclaim_history", "true")]),
        ));
    }
    conditions.extend(unsafe_compaction(target));
    let largest = model
        .last_answers()
        .map(|(_, answer)| answer.db_size_bytes)
        .max();
    let (size, memory) = (megabytes(largest.unwrap_or_default()), target.needs.mem.0);
    if size > memory {
        let cause = format!(
            "The database has {size} MB and a member {memory} MB of memory, so reads wait for the disk and a start takes minutes"
        );
        let suggested_memory = (size * 3 / 2).next_multiple_of(256).to_string();
        conditions.push(fixable_condition(
            Code::DatabaseExceedsMemory,
            cause,
            Action::set_options(&[("node.mem", &suggested_memory)]),
        ));
    }
    conditions
}

/// Warns if etcd's own auto-compaction is enabled. etcd compacts at any revision, whereas the
/// scheduler's compaction avoids the revisions at which an etcd bug loses keys.
fn unsafe_compaction(target: &Target) -> Option<Condition> {
    let option = match target.tuning.auto_compaction? {
        AutoCompaction::Revisions(_) => "etcd.auto_compaction_revisions",
        AutoCompaction::Seconds(_) => "etcd.auto_compaction_period",
    };
    let mut changes = vec![(option, "0")];
    if target.keeps_history {
        changes.push(("etcd.reclaim_history", "true"));
    }
    let cause = format!(
        "{option} enables etcd's own compaction, which can crash all members and lose keys after a transaction \
         that deletes with --from-key and puts the same keys again (etcd#22376). The scheduler's compaction avoids that bug"
    );
    Some(fixable_condition(
        Code::UnsafeCompaction,
        cause,
        Action::set_options(&changes),
    ))
}

/// Reports missing access protection. TLS, client certificates and authentication are listed in
/// this order, because each requires the previous one.
fn access_conditions(model: &Model, facts: &ComponentFacts) -> Vec<Condition> {
    let target = &model.target;
    let mut conditions = Vec::from_iter(encryption_condition(model, facts));
    if !target.tuning.client_cert_auth {
        let cause = "Anyone who reaches a member can read and write all keys. Enable TLS and give each client a certificate (`tls issue`) first";
        conditions.push(fixable_condition(
            Code::NoClientCertificates,
            cause,
            Action::set_options(&[("etcd.client_cert_auth", "true")]),
        ));
    }
    if !target.authentication {
        let cause = "Authentication is off, so every client has full access. Require client certificates and give each client a user with a role first";
        conditions.push(fixable_condition(
            Code::NoAuth,
            cause,
            Action::set_options(&[("etcd.auth_enabled", "true")]),
        ));
    }
    if target.user == "root" {
        let cause = "etcd runs as root. Changing `service.user` replaces the members, one at a time";
        conditions.push(fixable_condition(
            Code::RunsAsRoot,
            cause,
            Action::set_options(&[("service.user", "nobody")]),
        ));
    }
    conditions
}

fn encryption_condition(model: &Model, facts: &ComponentFacts) -> Option<Condition> {
    let (target, state) = (&model.target, &model.state);
    if facts.options.signer() == Signer::Members {
        return Some(self_signed_condition(model, facts));
    }
    if target.tls == TlsStage::Off {
        let mut with_tls = facts.options.clone();
        with_tls.etcd.tls_enabled = true;
        let lacks_ca_key = with_tls
            .check()
            .0
            .iter()
            .any(|problem| problem.option == "scheduler.ca_key_file");
        let enable = ("etcd.tls_enabled", "true");
        let fix = if lacks_ca_key {
            facts.startup_options_action(&[enable, facts.new_ca_key_option()])
        } else {
            Action::set_options(&[enable])
        };
        return Some(fixable_condition(
            Code::NoTls,
            "Client and peer traffic is not encrypted",
            fix,
        ));
    }
    let mut launch_configs = state
        .slots()
        .values()
        .filter_map(|slot| slot.last_launch_config());
    launch_configs.any(|launch_config| launch_config.tls != TlsStage::On).then(|| {
        let cause = "Members still accept http. When the plan switch-tls pauses, move all clients to https first";
        fixable_condition(Code::PlaintextAccepted, cause, Action::plan(PlanCommand::Resume, PlanName::SwitchTls))
    })
}

/// Warns about self-signed certificates, and advises the next step towards a CA. TLS has to be
/// disabled first, because the CA can change only while no member has certificates.
fn self_signed_condition(model: &Model, facts: &ComponentFacts) -> Condition {
    let (target, state) = (&model.target, &model.state);
    let (instruction, fix) = if target.tls != TlsStage::Off {
        (
            "To change to a CA, disable TLS first",
            Action::set_options(&[("etcd.tls_enabled", "false")]),
        )
    } else if state
        .launch_configs()
        .any(|launch_config| launch_config.tls.has_certificates())
    {
        (
            "When the plan switch-tls pauses, move all clients to http first",
            Action::plan(PlanCommand::Resume, PlanName::SwitchTls),
        )
    } else {
        (
            "TLS is off; change to a CA before you enable it",
            facts.startup_options_action(&[("etcd.use_auto_tls", "false")]),
        )
    };
    fixable_condition(
        Code::SelfSigned,
        format!("Self-signed certificates authenticate nobody. {instruction}"),
        fix,
    )
}

fn availability_conditions(model: &Model, facts: &ComponentFacts) -> Vec<Condition> {
    let (target, state) = (&model.target, &model.state);
    let mut zones: BTreeMap<Option<&str>, Vec<SlotName>> = BTreeMap::new();
    for (pod, slot) in state.slots().iter().filter(|(pod, _)| !pod.is_leaving()) {
        if let Some(placement) = slot.placement() {
            zones
                .entry(placement.domain.as_ref().map(|domain| domain.zone.as_str()))
                .or_default()
                .push(pod);
        }
    }
    let mut conditions = Vec::new();
    if target.members == 1 {
        conditions.push(fixable_condition(
            Code::OneMember,
            "A single member tolerates no failure",
            Action::set_options(&[("node.count", "3")]),
        ));
    } else if let Some((zone, pods)) = zones
        .iter()
        .find(|(_, pods)| 2 * pods.len() > target.members.into())
    {
        let cause = match zone {
            Some(zone) => format!("{} of {} members are in zone {zone}, so its loss costs the quorum", pods.len(), target.members),
            None => "The agents have no fault domain (--domain), so all members may be in one zone".to_owned(),
        };
        let fix = Action::ReplacePod {
            pod: Pod(pods[pods.len() - 1]),
            elsewhere: true,
        };
        conditions.push(fixable_condition(
            Code::OneZone,
            format!("{cause}. Provide an agent in a zone without a member first"),
            fix,
        ));
    }
    conditions.extend(state_on_one_disk(model, facts));
    conditions
}

fn state_on_one_disk(model: &Model, facts: &ComponentFacts) -> Option<Condition> {
    if facts.options.scheduler.zookeeper.is_some() {
        return None;
    }
    let mut cause = if facts.process.has_temporary_sandbox {
        "The scheduler's state, including the CAs, is in its sandbox, and is lost with each restart. Also after this update, the next scheduler has to adopt the members"
    } else {
        "The scheduler's state, including the CAs, is on one disk. A restart with this option moves it to ZooKeeper"
    }
    .to_owned();
    let mut options = vec![("scheduler.zookeeper", "ZK_URL")];
    let ((key_option, key), keep_key_advice) = facts.current_ca_key_option();
    let has_cas = model.target.tls.has_certificates()
        && facts.options.signer() == Signer::Scheduler;
    if has_cas && !facts.rebuild.has_encryption_key {
        options.insert(0, (key_option, &key));
        cause = format!("{cause}. {keep_key_advice}");
    }
    Some(fixable_condition(
        Code::StateOnOneDisk,
        cause,
        facts.startup_options_action(&options),
    ))
}

/// Helpers for remedies that set options, whose commands differ between DC/OS and plain Mesos.
impl ComponentFacts {
    /// Returns the option that names the CA encryption key, and a placeholder for its value. The
    /// DC/OS package has no option for a key file, so it takes a URL.
    pub(super) fn new_ca_key_option(&self) -> (&'static str, &'static str) {
        if self.process.is_on_dcos {
            ("etcd.tls_ca_key_uri", "KEY_URL")
        } else {
            ("scheduler.ca_key_file", "KEY_FILE")
        }
    }

    /// Returns the option and value that keep the current CA encryption key, and a sentence that
    /// asks the operator to keep it. With any other key, no member could start again.
    pub(super) fn current_ca_key_option(&self) -> ((&'static str, String), String) {
        let file = self.certificates.default_key_file.display().to_string();
        let (option, placeholder) = self.new_ca_key_option();
        if self.process.is_on_dcos {
            let step = format!(
                "Keep the current key: serve the scheduler's file {file} at {placeholder} first"
            );
            ((option, placeholder.to_owned()), step)
        } else {
            ((option, file), "Keep the current key".to_owned())
        }
    }

    /// Returns the action that sets options which take effect only when the scheduler starts.
    pub(super) fn startup_options_action(&self, options: &[(&str, &str)]) -> Action {
        match Action::set_options(options) {
            Action::SetOptions { options } if !self.process.is_on_dcos => {
                Action::RestartScheduler { options }
            }
            on_dcos => on_dcos,
        }
    }
}
