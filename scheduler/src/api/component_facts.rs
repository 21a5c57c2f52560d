//! Collects the facts that the scheduler's components report, from which the planner's `status`
//! function derives conditions.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use etcd_admin::{known_data_bugs, update_against_bugs};
use etcd_backup_service::BackupFacts;
use etcd_config::{BackupOptions, Options};
use etcd_launch::EtcdVersion;
use etcd_planner::status::facts::{
    AccessFacts, CertificateFacts, ComponentFacts, CredentialProblem, EtcdBugs,
    ProcessFacts, RebuildFacts, StandbyFacts,
};

use super::ApiState;
use super::access::Access;
use crate::adapters::credential_file::CredentialFile;
use crate::adapters::mesos::credential::MesosCredentialStatus;
use crate::adapters::start_files;
use crate::adapters::store::{StandbyReport, ZooKeeper, this_scheduler};
use crate::controllers::backups::{reports, status_facts};
use crate::controllers::certificates::KEY_FILE;
use crate::state::published::Published;

pub(super) fn collect(state: &ApiState, published: &Published) -> ComponentFacts {
    let backups = &state.backups.facts();
    let mut options = Options::clone(&state.options);
    options.backup = backups.options().clone();
    let warnings = reports::warnings(backups, &state.etcd_client.breaker);
    let slow_disk = |pod| Some((pod, state.history.slow_write_ms(pod)?));
    let standbys = state.store.standby_reports().unwrap_or_default();
    // This borrow blocks the controllers that write `findings`, so it must end before any other
    // lock is taken.
    let (role, manual_rollback) = {
        let findings = state.findings.borrow();
        (findings.role.clone(), findings.manual_rollback.clone())
    };
    ComponentFacts {
        options,
        process: process_facts(state),
        access: access_facts(state, published),
        credential_problems: credential_problems(state, published, backups),
        certificates: CertificateFacts {
            ca_failure: state.ca_failure(),
            expiring_ca: state.certificates.expiry(published.state.ca_state()),
            expiring_api: state.tls.as_ref().and_then(|tls| tls.expiry()),
            default_key_file: state.options.scheduler.state_dir.join(KEY_FILE),
        },
        standbys: standbys.into_iter().map(standby_facts).collect(),
        backups: status_facts::collect(backups, &warnings, published),
        rebuild: rebuild_facts(state, backups.options()),
        role,
        slow_disks: published.pods().into_iter().filter_map(slow_disk).collect(),
        etcd_bugs: etcd_bugs(published),
        manual_rollback,
    }
}

fn process_facts(state: &ApiState) -> ProcessFacts {
    let crashed_tasks = state.crashed_tasks.borrow().clone();
    let deleted_state = state.findings.borrow().deleted_state.clone();
    ProcessFacts {
        name: this_scheduler(),
        version: env!("CARGO_PKG_VERSION"),
        is_on_dcos: state.start_options.marathon.app.is_some(),
        has_temporary_sandbox: state.has_temporary_sandbox(),
        changed_files: start_files::changed(),
        crashed_tasks,
        deleted_state,
    }
}

fn access_facts(state: &ApiState, published: &Published) -> AccessFacts {
    let (zookeeper, ca_generations) =
        (state.store.zookeeper(), published.state.ca_state());
    AccessFacts {
        is_api_open: matches!(*state.access, Access::Open),
        unchecked_tokens_warning: state.access.warning(),
        is_state_world_writable: zookeeper.is_some_and(ZooKeeper::is_world_writable),
        other_state_users: zookeeper.map(ZooKeeper::other_users).unwrap_or_default(),
        shares_client_ca: state
            .tls
            .as_ref()
            .is_some_and(|tls| state.certificates.shares_client_ca(ca_generations, tls)),
        users_named_like_members: state.certificates.users_matching_member_certificates(),
    }
}

fn credential_problems(
    state: &ApiState,
    published: &Published,
    backups: &BackupFacts,
) -> Vec<CredentialProblem> {
    let failures = [
        state.tls.as_ref().and_then(|tls| tls.reload_failure()),
        state.access.token_file().and_then(CredentialFile::failure),
        state
            .mesos_credential
            .as_ref()
            .and_then(MesosCredentialStatus::failure),
        backups.credentials_error.clone(),
    ];
    let mut problems = Vec::from_iter(
        failures
            .into_iter()
            .flatten()
            .map(CredentialProblem::Unusable),
    );
    if !published.waits_for_state_copy() {
        problems.extend(state.certificates.key_problem());
    }
    problems.extend(
        state
            .store
            .zookeeper()
            .and_then(ZooKeeper::credentials_problem),
    );
    let outdated = state.findings.borrow().outdated_files.clone();
    problems.extend(outdated.into_iter().map(CredentialProblem::Outdated));
    problems
}

fn standby_facts(report: StandbyReport) -> StandbyFacts {
    StandbyFacts {
        label: report.status.label().to_owned(),
        version: report.status.version,
        problems: report.status.problems,
        is_store_failing: report.is_store_failing,
        differences: report.status.differences,
        changed_files: report.changed_files,
        differing_secrets: report.other_secrets,
    }
}

fn rebuild_facts(state: &ApiState, options_in_use: &BackupOptions) -> RebuildFacts {
    let options_in_file = &state.start_options.options.backup;
    let has_key = state.certificates.has_provided_key();
    let findings = state.findings.borrow();
    RebuildFacts {
        has_encryption_key: has_key,
        copy_failure: findings.state_copy_failure.clone(),
        changed_files: findings.changed_since_safe_copy.clone(),
        is_store_overridden: (&options_in_use.store, &options_in_use.credentials)
            != (&options_in_file.store, &options_in_file.credentials),
    }
}

fn etcd_bugs(published: &Published) -> Vec<EtcdBugs> {
    let answers = published.probes.values().flat_map(|probe| &probe.answer);
    let versions: BTreeSet<_> = answers
        .filter_map(|answer| EtcdVersion::parse(&answer.version))
        .collect();
    let bugs_of = |version| EtcdBugs {
        version,
        bugs: known_data_bugs(version)
            .iter()
            .map(ToString::to_string)
            .collect(),
        fix: update_against_bugs(version)
            .map(|fixed| (fixed, known_data_bugs(fixed).len())),
    };
    versions.into_iter().map(bugs_of).collect()
}
