//! Detects options that would let others than the operator's clients access the data in etcd.
//!
//! On DC/OS, client certificates protect nothing while every task can rewrite the options in
//! ZooKeeper, or can read a backup from the scheduler's sandbox. So the gate refuses a change that
//! introduces such a combination. A scheduler without state may be about to adopt a service that
//! already has the combination. In that case the gate only warns, and reports to the planner which
//! protections a new cluster would lack.

use etcd_config::{Change, ChangeClass, Options, Refusal, Value};
use etcd_planner::model::target::MissingProtection;

use super::{Configuration, Platform, Proposal, ValidationContext};

/// Returns a refusal for each bypass of client certificates that the `proposed` options introduce
/// on DC/OS.
pub(super) fn validate(
    current: Option<&Configuration>,
    proposed: &Options,
    context: &ValidationContext<'_>,
) -> Vec<Refusal> {
    if context.platform == Platform::Mesos {
        return Vec::new();
    }
    let mut new_bypasses = bypasses(proposed, context.findings.lacks_backup_key);
    let mut option = "etcd.client_cert_auth";
    if let Some(Configuration {
        options: current, ..
    }) = current
        && current.etcd.client_cert_auth
    {
        if proposed.etcd.auth_enabled && !current.etcd.auth_enabled {
            option = "etcd.auth_enabled";
        } else {
            let existing_bypasses =
                bypasses(current, context.findings.current_lacks_backup_key);
            new_bypasses.retain(|bypass| !existing_bypasses.contains(bypass));
        }
    }
    let refuse = |bypass| {
        let reason = if bypass == MissingProtection::ZooKeeperCredentials {
            "any task could switch it off through the scheduler's state in ZooKeeper. Set scheduler.zookeeper_credentials, \
             which the same update may do"
        } else {
            "backups would lie unencrypted in the scheduler's sandbox, where everyone who may read logs gets all keys. Set \
             backup.store, or backup.credentials with an AGE_SECRET_KEY, which the same update may do"
        };
        Refusal {
            option,
            from: Some(Value::Switch(false)),
            to: Value::Switch(true),
            reason: reason.to_owned(),
        }
    };
    new_bypasses.into_iter().map(refuse).collect()
}

/// Returns the missing protections through which client certificates could be bypassed on DC/OS
/// with these options.
fn bypasses(options: &Options, lacks_backup_key: bool) -> Vec<MissingProtection> {
    let mut bypasses = Vec::new();
    if !options.etcd.client_cert_auth {
        return bypasses;
    }
    if options.scheduler.zookeeper.is_some()
        && options.scheduler.zookeeper_credentials.is_none()
    {
        bypasses.push(MissingProtection::ZooKeeperCredentials);
    }
    if options.backup.store.is_none()
        && (options.backup.credentials.is_none() || lacks_backup_key)
    {
        bypasses.push(MissingProtection::BackupEncryption);
    }
    bypasses
}

/// Returns the protections that the proposed options lack. The planner does not bootstrap the first
/// cluster while any protection is missing.
pub(super) fn missing_protections(
    proposal: &Proposal,
    context: &ValidationContext<'_>,
) -> Vec<MissingProtection> {
    let options = &proposal.requested;
    match context.platform {
        Platform::Mesos => Vec::from_iter(omitted_protection(options, |option| {
            proposal.given.contains(option)
        })),
        // A rebuild from `backup.restore_from` is exempt, because it brings back a service that has
        // already run with these options.
        Platform::Dcos if options.backup.restore_from.is_none() => {
            bypasses(options, context.findings.lacks_backup_key)
        }
        Platform::Dcos | Platform::LocalDcos => Vec::new(),
    }
}

/// Returns the protection (TLS or client certificates) that is off although the operator has not
/// switched it off explicitly. On plain Mesos, a new cluster may be unprotected only by the
/// operator's explicit choice.
fn omitted_protection(
    options: &Options,
    is_given: impl Fn(&str) -> bool,
) -> Option<MissingProtection> {
    let etcd = &options.etcd;
    if !etcd.tls_enabled && !is_given("etcd.tls_enabled") {
        return Some(MissingProtection::Tls);
    }
    if etcd.tls_enabled && !etcd.client_cert_auth && !is_given("etcd.client_cert_auth") {
        return Some(MissingProtection::ClientCertificates);
    }
    None
}

/// Returns a change if the proposal explicitly sets TLS or client certificates to `false`, and the
/// first cluster has been waiting for that consent. The option's value stays the same, but the
/// consent lets the cluster bootstrap, so it counts as a change.
pub(super) fn consent_change(
    current: &Configuration,
    proposal: &Proposal,
    context: &ValidationContext<'_>,
) -> Option<Change> {
    if context.platform != Platform::Mesos || context.state.has_begun() {
        return None;
    }
    let option = match omitted_protection(&current.options, |option| {
        current.given.contains(option)
    })? {
        MissingProtection::Tls if !proposal.requested.etcd.tls_enabled => {
            "etcd.tls_enabled"
        }
        MissingProtection::ClientCertificates
            if !proposal.requested.etcd.client_cert_auth =>
        {
            "etcd.client_cert_auth"
        }
        _ => return None,
    };
    let change = Change {
        option,
        from: Value::Unset,
        to: Value::Switch(false),
        class: ChangeClass::Free,
    };
    proposal.given.contains(option).then_some(change)
}
