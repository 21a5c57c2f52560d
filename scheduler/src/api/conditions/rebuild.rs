//! Whether the service could be rebuilt from the backup store and the files that its operator keeps.

use etcd_conditions::{Action, Code, Condition, Remedy};
use etcd_config::{BackupOptions, Signer};

use super::{Facts, risk};
use crate::api::ApiState;

#[derive(Default)]
pub(super) struct RebuildFacts {
    pub(super) has_key: bool,
    pub(super) copy_failure: Option<String>,
    /// The options whose files have changed since the operator copied them.
    pub(super) changed_files: Vec<String>,
    /// Whether only the state knows where its copies are.
    pub(super) is_store_overridden: bool,
}

impl RebuildFacts {
    pub(super) fn of(state: &ApiState, in_use: &BackupOptions) -> Self {
        let in_file = &state.started.options.backup;
        let findings = state.findings.borrow();
        RebuildFacts {
            has_key: state.certificates.has_provided_key(),
            copy_failure: findings.state_copy_failure.clone(),
            changed_files: findings.changed_since_kept.clone(),
            is_store_overridden: (&in_use.store, &in_use.credentials)
                != (&in_file.store, &in_file.credentials),
        }
    }
}

pub(super) fn check(facts: &Facts<'_>) -> Vec<Condition> {
    let rebuild = &facts.scheduler.rebuild;
    let mut conditions = Vec::from_iter(missing_copy(facts));
    conditions.extend(rebuild.copy_failure.iter().map(|why| {
        Condition::of_service(
            Code::StateCopyFails,
            format!("The CAs and options cannot be copied to the backup store: {why}"),
        )
        .with([Remedy::manual(
            "Correct that, and the scheduler tries again by itself",
        )])
    }));
    if !rebuild.has_key || facts.scheduler.is_on_dcos {
        return conditions;
    }
    if !rebuild.changed_files.is_empty() {
        let cause = format!(
            "Your copy of the scheduler's files is outdated: {} changed. Copy them off this host again first",
            rebuild.changed_files.join(", ")
        );
        conditions.push(risk(Code::KeptFilesOutdated, cause, Action::MarkFilesKept));
    }
    if rebuild.is_store_overridden {
        let cause = "The options file lacks the backup.store or backup.credentials in use, so a rebuild would not find the backups";
        let remedy = Remedy::manual(
            "Write both into that file and your copy of it, and restart the schedulers",
        );
        conditions
            .push(Condition::of_service(Code::KeptFilesOutdated, cause).with([remedy]));
    }
    conditions
}

fn missing_copy(facts: &Facts<'_>) -> Option<Condition> {
    let (has_store, scheduler) = (facts.options.backup.store.is_some(), &facts.scheduler);
    let has_cas = facts.published.target.tls.has_certificates()
        && facts.options.signer() == Signer::Scheduler;
    // DC/OS keeps the options. Without a store, `local_backups` comes first.
    if has_store && scheduler.rebuild.has_key
        || !has_cas && (scheduler.is_on_dcos || !has_store)
    {
        return None;
    }
    let cause = if has_cas {
        "The CAs and options are in no backup, so a loss of the scheduler's state locks out all clients"
    } else {
        "The options are in no backup, so a loss of the scheduler's state undoes each `update start`"
    };
    Some(if has_store {
        let cause =
            format!("{cause}. Their copies need a key that you keep off this host");
        if has_cas {
            let ((option, key), keep_key) = facts.current_ca_key();
            risk(
                Code::NoStateCopy,
                format!("{cause}. {keep_key}"),
                facts.set_at_start(&[(option, &key)]),
            )
        } else {
            risk(
                Code::NoStateCopy,
                cause,
                facts.set_at_start(&[facts.new_ca_key()]),
            )
        }
    } else {
        risk(
            Code::NoStateCopy,
            cause,
            Action::set(&[
                ("backup.store", "STORE_URL"),
                ("backup.credentials", "CREDENTIALS"),
            ]),
        )
    })
}
