//! Converts the facts of the backup service into the form that the planner's `status` function
//! reads.

use std::time::Duration;

use etcd_api::keys::{PartialRestore, PartialState};
use etcd_backup::catalog::{BackupKind, Warning};
use etcd_backup_service::{BackupFacts, JobKind, OverdueJob};
use etcd_planner::status::facts::{
    BackupStoreFacts, BackupWarning, BackupWarningKind, JobCancellation,
    OverdueBackupJob, PrefixRestoreFacts,
};

use crate::state::published::Published;

/// Builds the facts about backups for `status`. `warnings` has the backup service's warnings, and
/// those of the circuit breaker for requests to members.
pub(crate) fn collect(
    backups: &BackupFacts,
    warnings: &[Warning],
    published: &Published,
) -> BackupStoreFacts {
    let moved = backups.moved_store.iter().map(|moved| BackupWarning {
        kind: BackupWarningKind::Trouble,
        text: moved.to_string(),
    });
    let age =
        |taken_at_ms| Duration::from_millis(published.at.0.saturating_sub(taken_at_ms));
    BackupStoreFacts {
        newest_age: backups.newest_backup_at_ms().map(age),
        is_copying_from_old_sandbox: backups.is_fetching,
        last_verification: backups.catalog.did_last_verification_pass(),
        warnings: moved.chain(warnings.iter().map(classify)).collect(),
        unencrypted_warning: backups.catalog.unencrypted_files_message(),
        newer_safety_backup: newer_safety_backup(backups, published),
        is_migration_incomplete: backups.is_migration_incomplete,
        comparison_error: backups.comparison_error.clone(),
        prefix_restore: backups
            .prefix_restore
            .as_ref()
            .and_then(unfinished_restore_facts),
        overdue_jobs: backups.overdue_jobs.iter().map(overdue_job_facts).collect(),
    }
}

pub(crate) fn classify(warning: &Warning) -> BackupWarning {
    let kind = match warning {
        Warning::Unrestorable { .. } | Warning::RequestsSuspended(_) => {
            BackupWarningKind::FailureWithAdvice
        }
        _ if warning.is_failure() => BackupWarningKind::Failure,
        Warning::StoreChanged { .. } => BackupWarningKind::StoreChanged,
        _ => BackupWarningKind::Trouble,
    };
    BackupWarning {
        kind,
        text: warning.to_string(),
    }
}

/// Returns the ID of a safety backup that has newer writes than the data from which the cluster was
/// recovered. Returns `None` if there is no such backup, or once its keys have been restored.
fn newer_safety_backup(backups: &BackupFacts, published: &Published) -> Option<String> {
    let restore = published
        .state
        .restore()
        .filter(|restore| restore.saved_newer_data_at.is_some())?;
    let (catalog, cluster_id) = (&backups.catalog, published.cluster_id());
    let manifests = catalog
        .listing()
        .backups
        .iter()
        .map(|entry| &entry.manifest);
    let safety_backup = manifests
        .filter(|backup| {
            BackupKind::of(backup) == BackupKind::Safety
                && backup.cluster_id != cluster_id
                && backup.ended_at_ms >= restore.since.0
        })
        .max_by_key(|backup| backup.revision)?;
    let mut others = catalog
        .listing()
        .backups
        .iter()
        .map(|entry| &entry.manifest);
    let is_repeat = others.any(|other| {
        other.cluster_id == safety_backup.cluster_id
            && other.ended_at_ms < restore.since.0
            && other.revision >= safety_backup.revision
    });
    let is_merged = backups.prefix_restore.as_ref().is_some_and(|merge| {
        merge.state == PartialState::Complete && merge.order.backup == safety_backup.id
    });
    (!is_repeat && !is_merged).then(|| safety_backup.id.clone())
}

fn unfinished_restore_facts(restore: &PartialRestore) -> Option<PrefixRestoreFacts> {
    if matches!(
        restore.state,
        PartialState::Complete | PartialState::Stopped
    ) {
        return None;
    }
    Some(PrefixRestoreFacts {
        backup: restore.order.backup.clone(),
        state: restore.state.status_phrase().to_owned(),
        progress: restore.progress(),
    })
}

fn overdue_job_facts(job: &OverdueJob) -> OverdueBackupJob {
    OverdueBackupJob {
        description: job.kind.to_string(),
        cancellation: match &job.kind {
            JobKind::Backup(id) => JobCancellation::DeleteBackup(id.clone()),
            JobKind::RestoreCheck => JobCancellation::StopRestore,
            JobKind::PrefixRestore => JobCancellation::StopPrefixRestore,
            _ => JobCancellation::Reconfigure,
        },
        deadline: job.deadline,
        abandon_timeout: job.limit,
    }
}

#[cfg(test)]
mod tests {
    use etcd_conditions::Code;
    use etcd_planner::status::facts::ComponentFacts;

    use super::*;
    use crate::samples;

    fn warning(code: Code, backups: BackupStoreFacts) -> String {
        let facts = ComponentFacts {
            backups,
            ..ComponentFacts::default()
        };
        let conditions = samples::conditions(&samples::healthy_model(), facts);
        conditions
            .iter()
            .find(|condition| condition.code == code)
            .unwrap()
            .to_string()
    }

    #[test]
    fn the_warning_of_a_prefix_restore_names_no_key() {
        let mut restore = PartialRestore::default();
        (restore.order.backup, restore.order.prefix) = ("1".into(), "/secret/".into());
        let facts = BackupStoreFacts {
            prefix_restore: unfinished_restore_facts(&restore),
            ..BackupStoreFacts::default()
        };
        let warning = warning(Code::PartialRestore, facts);
        assert!(
            warning.contains("1 is in progress") && !warning.contains("secret"),
            "{warning}"
        );
    }

    #[test]
    fn an_overdue_backup_names_the_command_that_cancels_it() {
        let job = OverdueJob {
            kind: JobKind::Backup("20270101-000000".to_owned()),
            deadline: Duration::from_secs(300),
            limit: Duration::from_secs(1800),
        };
        let facts = BackupStoreFacts {
            overdue_jobs: vec![overdue_job_facts(&job)],
            ..BackupStoreFacts::default()
        };
        let warning = warning(Code::Overdue, facts);
        assert!(
            warning.contains("`backup delete 20270101-000000`"),
            "{warning}"
        );
    }
}
