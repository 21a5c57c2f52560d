//! Checks whether the service could be rebuilt from the backup store and the files that its
//! operator keeps.

use etcd_conditions::{Action, Code, Condition, Remedy};
use etcd_config::Signer;

use super::fixable_condition;
use crate::model::Model;
use crate::status::facts::ComponentFacts;

pub(super) fn conditions(model: &Model, facts: &ComponentFacts) -> Vec<Condition> {
    let rebuild = &facts.rebuild;
    let mut conditions = Vec::from_iter(missing_state_copy_condition(model, facts));
    conditions.extend(rebuild.copy_failure.iter().map(|why| {
        Condition::of_service(
            Code::StateCopyFails,
            format!("The CAs and options cannot be copied to the backup store: {why}"),
        )
        .with_remedies([Remedy::manual(
            "Correct that, and the scheduler tries again by itself",
        )])
    }));
    if !rebuild.has_encryption_key || facts.process.is_on_dcos {
        return conditions;
    }
    if !rebuild.changed_files.is_empty() {
        let cause = format!(
            "Your copy of the scheduler's files is outdated: {} changed. Copy them off this host again first",
            rebuild.changed_files.join(", ")
        );
        conditions.push(fixable_condition(
            Code::KeptFilesOutdated,
            cause,
            Action::MarkFilesKept,
        ));
    }
    if rebuild.is_store_overridden {
        let cause = "The options file lacks the backup.store or backup.credentials in use, so a rebuild would not find the backups";
        let remedy = Remedy::manual(
            "Write both into that file and your copy of it, and restart the schedulers",
        );
        conditions.push(
            Condition::of_service(Code::KeptFilesOutdated, cause).with_remedies([remedy]),
        );
    }
    conditions
}

fn missing_state_copy_condition(
    model: &Model,
    facts: &ComponentFacts,
) -> Option<Condition> {
    let has_store = facts.options.backup.store.is_some();
    let has_cas = model.target.tls.has_certificates()
        && facts.options.signer() == Signer::Scheduler;
    // Without CAs, only the options need a copy, and DC/OS keeps those itself. If there is no
    // backup store, the condition `local_backups` has to be fixed first.
    let needs_no_copy = !has_cas && (facts.process.is_on_dcos || !has_store);
    let has_copy = has_store && facts.rebuild.has_encryption_key;
    if has_copy || needs_no_copy {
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
            let ((option, key), keep_key_advice) = facts.current_ca_key_option();
            fixable_condition(
                Code::NoStateCopy,
                format!("{cause}. {keep_key_advice}"),
                facts.startup_options_action(&[(option, &key)]),
            )
        } else {
            fixable_condition(
                Code::NoStateCopy,
                cause,
                facts.startup_options_action(&[facts.new_ca_key_option()]),
            )
        }
    } else {
        fixable_condition(
            Code::NoStateCopy,
            cause,
            Action::set_options(&[
                ("backup.store", "STORE_URL"),
                ("backup.credentials", "CREDENTIALS"),
            ]),
        )
    })
}
