//! The one list of conditions: those of the model, and those of the scheduler's own state.

mod backups;
mod members;
mod quota;
mod rebuild;
pub(super) mod role;
mod scheduler;
mod setup;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_backup::catalog::Warning;
use etcd_conditions::{Action, Code, Condition, Remedy};
use etcd_config::Options;
use etcd_launch::SlotName;

use super::ApiState;
use super::access::Access;
use crate::adapters::credential_file::{self, CredentialFile};
use crate::adapters::mesos;
use crate::adapters::mesos::credential::MesosCredentialStatus;
use crate::adapters::start_files;
use crate::adapters::store::{StandbyReport, ZooKeeper};
use crate::controllers::backups::reports;
use crate::controllers::certificates::KEY_FILE;
use crate::controllers::findings::PROBER_TASK;
use crate::state::published::Published;

/// All that the checks read.
struct Facts<'a> {
    published: &'a Published,
    /// Current for `backup` and for what only a start changes. All else is read from the target.
    options: &'a Options,
    scheduler: SchedulerFacts,
}

/// What the event loop does not publish.
#[derive(Default)]
struct SchedulerFacts {
    is_on_dcos: bool,
    /// Whether the next scheduler starts without the files of this one.
    has_temporary_sandbox: bool,
    is_api_open: bool,
    /// By the ACLs in ZooKeeper.
    is_state_world_writable: bool,
    other_state_users: BTreeSet<String>,
    standbys: Vec<StandbyReport>,
    /// The files that have changed since this scheduler's start.
    changed_here: Vec<String>,
    ca_failure: Option<String>,
    /// Pods with slow disks, and the milliseconds of a WAL fsync.
    slow_disks: Vec<(SlotName, u64)>,
    /// The age of the newest backup, if there is one.
    backup_age: Option<Duration>,
    backup_warnings: Vec<Warning>,
    last_verification: Option<bool>,
    unencrypted_backups: Option<String>,
    rebuild: rebuild::RebuildFacts,
    role: mesos::role::RoleFacts,
    /// What controllers have found themselves.
    reported: Vec<Condition>,
}

pub(super) const STORE_NOT_IN_FILE: &str = "Write the new backup.store into the options file and your copy of it, or a rebuild starts from the former store";

/// Every condition that holds, the most urgent first.
pub(crate) fn all(state: &ApiState, published: &Published) -> Vec<Condition> {
    let backups = &state.backups.facts();
    let mut options = Options::clone(&state.options);
    options.backup = backups.options().clone();
    let notice = |code, cause: Option<String>| {
        cause.map(|cause| Condition::of_service(code, cause))
    };
    let state_file = state.findings.borrow().state_file.clone();
    let reported = [
        state.certificates.expiry(published.state.authority()),
        state.tls.as_ref().and_then(|tls| tls.expiry()),
        state
            .tls
            .as_ref()
            .and_then(|tls| tls.reload_failure())
            .as_deref()
            .map(credential_file::unusable),
        state
            .access
            .token_file()
            .and_then(CredentialFile::condition),
        state.tls.as_ref().and_then(|tls| {
            state
                .certificates
                .shared_client_ca(published.state.authority(), tls)
        }),
        state.certificates.member_names_user(),
        state
            .certificates
            .key_condition()
            .filter(|_| !published.waits_for_state_copy()),
        state
            .store
            .zookeeper()
            .and_then(ZooKeeper::credentials_condition),
        state
            .mesos_credential
            .as_ref()
            .and_then(MesosCredentialStatus::condition),
        state_file,
        notice(
            Code::BackupTrouble,
            backups.moved.as_ref().map(ToString::to_string),
        ),
        backups::newer_data(backups, published),
        super::migration::condition(backups),
        backups
            .credentials_error
            .as_deref()
            .map(credential_file::unusable),
        notice(Code::TokensUnchecked, state.access.warning()),
        notice(Code::DatabaseFillsUp, quota::warning(published)),
        notice(Code::ComparisonFailed, backups::comparison_warning(backups)),
        notice(
            Code::PartialRestore,
            backups::prefix_restore_warning(backups),
        ),
    ];
    let outdated_files = state.findings.borrow().outdated_files.clone();
    let task_faults = state.task_faults.borrow().clone();
    let role = state.findings.borrow().role.clone();
    let slow_disk = |pod| Some((pod, state.history.slow_write_ms(pod)?));

    let catalog = &backups.catalog;
    let prober_fault = task_faults.get(PROBER_TASK).cloned();
    let mut conditions = evaluate(&Facts {
        published,
        options: &options,
        scheduler: SchedulerFacts {
            is_on_dcos: state.started.marathon.app.is_some(),
            has_temporary_sandbox: state.has_temporary_sandbox(),
            is_api_open: matches!(*state.access, Access::Open),
            is_state_world_writable: state
                .store
                .zookeeper()
                .is_some_and(|zookeeper| zookeeper.is_world_writable()),
            other_state_users: state
                .store
                .zookeeper()
                .map(ZooKeeper::other_users)
                .unwrap_or_default(),
            standbys: state.store.standby_reports().unwrap_or_default(),
            changed_here: start_files::changed(),
            ca_failure: state.ca_failure(),
            slow_disks: published.pods().into_iter().filter_map(slow_disk).collect(),
            backup_age: backups
                .newest_backup_at_ms()
                .map(|at| Duration::from_millis(published.at.0.saturating_sub(at))),
            backup_warnings: reports::warnings(backups, &state.members.breaker),
            last_verification: catalog.last_verification(),
            unencrypted_backups: catalog.unencrypted(),
            rebuild: rebuild::RebuildFacts::of(state, backups.options()),
            role,
            reported: reported
                .into_iter()
                .flatten()
                .chain(outdated_files)
                .chain(task_faults.into_values())
                .chain(backups.overdue_jobs.iter().map(backups::overdue))
                .collect(),
        },
    });
    if let Some(fault) = prober_fault {
        explain_missing_probes(&fault, &mut conditions);
    }
    if has_failed_update(published)
        && let Some(alternative) = &state.findings.borrow().alternative_to_cancel
    {
        replace_cancel(alternative, &mut conditions);
    }
    conditions
}

pub(super) fn has_failed_update(published: &Published) -> bool {
    let mut conditions = published.conditions.iter();
    conditions.any(|condition| condition.code == Code::UpdateFailed)
}

fn replace_cancel(alternative: &Remedy, conditions: &mut [Condition]) {
    for condition in conditions {
        for remedy in &mut condition.remedies {
            if remedy.actions.contains(&Action::CancelUpdate) {
                remedy.clone_from(alternative);
            }
        }
    }
}

/// Without its prober, the scheduler has no answers whatever the network and the members do.
fn explain_missing_probes(prober: &Condition, conditions: &mut [Condition]) {
    for condition in conditions {
        if condition.code == Code::ShutOut {
            condition.cause =
                format!("The members are not being checked. {}", prober.cause);
            condition.remedies.clone_from(&prober.remedies);
        }
    }
}

fn evaluate(facts: &Facts<'_>) -> Vec<Condition> {
    let mut conditions = facts.published.conditions.clone();
    if !facts.scheduler.changed_here.is_empty() {
        // It compares with a file that may have been corrected since.
        conditions.retain(|condition| condition.code != Code::OptionsOverridden);
    }
    conditions.extend_from_slice(&facts.scheduler.reported);
    for check in [
        backups::setup,
        backups::state,
        members::alarms,
        members::certificates,
        members::debug_flags,
        members::etcd_bugs,
        members::slow_disks,
        members::unsafe_flags,
        rebuild::check,
        role::neighbours,
        scheduler::access,
        scheduler::authorities,
        scheduler::restarts,
        scheduler::stalled,
        scheduler::standby_files,
        scheduler::standbys,
        setup::access,
        setup::availability,
        setup::database,
    ] {
        conditions.extend(check(facts));
    }
    explain_expiry(facts, &mut conditions);
    members::explain_outage(facts, &mut conditions);
    role::explain_quota(facts, &mut conditions);
    conditions.sort_by_key(|condition| condition.code);
    conditions
}

/// Drops the warnings about certificates that another condition explains better.
fn explain_expiry(facts: &Facts<'_>, conditions: &mut Vec<Condition>) {
    let find = |code| {
        conditions
            .iter()
            .find(|condition| condition.code == code)
            .cloned()
    };
    let (skew, expired, expires) = (
        find(Code::ClockSkew),
        find(Code::CaExpired),
        find(Code::CaExpires),
    );
    if skew.is_some_and(|skew| skew.pod().is_none()) {
        // The scheduler has judged them by its own clock.
        conditions.retain(|condition| {
            ![
                Code::CaExpired,
                Code::CaExpires,
                Code::CertificateExpires,
                Code::ApiCertificateExpires,
            ]
            .contains(&condition.code)
        });
    } else if let Some((_, expires)) = expired.zip(expires) {
        conditions.retain(|condition| {
            condition.code != Code::CaExpires || condition.pod().is_some()
        });
        // The warning knows whose CA it is.
        let is_rotating = facts.published.state.authority().rotation.is_some();
        for condition in conditions {
            if condition.code == Code::CaExpired && !is_rotating {
                condition.remedies.clone_from(&expires.remedies);
            }
        }
    }
}

/// A condition of the service that one command fixes.
fn risk(code: Code, cause: impl Into<String>, fix: Action) -> Condition {
    Condition::of_service(code, cause).with([Remedy::command("Run", fix)])
}

impl Facts<'_> {
    /// The option that names the CA encryption key, with a placeholder. The package has no option for a file.
    fn new_ca_key(&self) -> (&'static str, &'static str) {
        if self.scheduler.is_on_dcos {
            ("etcd.tls_ca_key_uri", "KEY_URL")
        } else {
            ("scheduler.ca_key_file", "KEY_FILE")
        }
    }

    /// The option and value that keep the key with which the CAs are encrypted now, and a sentence
    /// that says so. With any other key, no member could start again.
    fn current_ca_key(&self) -> ((&'static str, String), String) {
        let file = self
            .options
            .scheduler
            .state_dir
            .join(KEY_FILE)
            .display()
            .to_string();
        let (option, placeholder) = self.new_ca_key();
        if self.scheduler.is_on_dcos {
            let step = format!(
                "Keep the current key: serve the scheduler's file {file} at {placeholder} first"
            );
            ((option, placeholder.to_owned()), step)
        } else {
            ((option, file), "Keep the current key".to_owned())
        }
    }

    /// The command for options that only a start of the scheduler changes.
    fn set_at_start(&self, options: &[(&str, &str)]) -> Action {
        match Action::set(options) {
            Action::SetOptions { options } if !self.scheduler.is_on_dcos => {
                Action::RestartScheduler { options }
            }
            on_dcos => on_dcos,
        }
    }
}
