//! Whether the data would survive the loss of all members.

use etcd_api::keys::PartialState;
use etcd_backup::catalog::{BackupKind, Warning};
use etcd_conditions::{Action, Code, Condition, Remedy, Severity};
use etcd_planner::changes::restore::notices;

use super::{Facts, STORE_NOT_IN_FILE, risk};

use crate::state::published::Published;
use etcd_backup_service::{BackupFacts, JobKind, OverdueJob};

pub(super) fn setup(facts: &Facts<'_>) -> Vec<Condition> {
    let backup = &facts.options.backup;
    let off_host = Action::set(&[
        ("backup.store", "STORE_URL"),
        ("backup.credentials", "CREDENTIALS"),
    ]);
    let mut conditions = Vec::new();
    match &backup.store {
        None => {
            let cause = if facts.scheduler.has_temporary_sandbox {
                "Backups are in the scheduler's sandbox, and are lost with its agent"
            } else {
                "Backups are on the scheduler's disk, and are lost with it"
            };
            conditions.push(
                risk(Code::LocalBackups, cause, off_host)
                    .with_severity(Severity::Serious),
            );
        }
        Some(url) if url.starts_with("file:") => {
            let cause = "Backups are lost with the scheduler's host, unless their directory is a network mount";
            conditions.push(risk(Code::LocalBackups, cause, off_host));
        }
        Some(_) => {}
    }
    conditions.extend(facts.scheduler.unencrypted_backups.iter().map(|cause| {
        let remedy = Remedy::manual(
            "They expire with the retention. Once a newer backup is verified, \
             `backup delete ID` removes one",
        );
        Condition::of_service(Code::UnencryptedBackups, cause).with([remedy])
    }));
    if backup.schedule.is_empty() {
        let hourly = Action::set(&[("backup.schedule", "@hourly")]);
        conditions.push(risk(
            Code::NoBackupSchedule,
            "No backups are scheduled",
            hourly,
        ));
    }
    if !facts.published.supports_continuous_backup() {
        let code = if backup.continuous {
            Code::BackupsFail
        } else {
            Code::NoContinuousBackup
        };
        let cause = "Writes since the newest backup are lost if all members fail: backup.continuous needs etcd 3.5";
        let upgrade = Action::set(&[
            ("etcd.version", "3.5.NEWEST_PATCH"),
            ("etcd.uri", "ARCHIVE_URL"),
            ("etcd.sha256", "SHA256"),
        ]);
        conditions.push(risk(code, cause, upgrade));
    } else if !backup.continuous {
        let now = facts
            .scheduler
            .backup_age
            .map(|age| format!(": now the last {} s", age.as_secs()));
        let cause = format!(
            "Writes since the newest backup are lost if all members fail{}",
            now.unwrap_or_default()
        );
        conditions.push(risk(
            Code::NoContinuousBackup,
            cause,
            Action::set(&[("backup.continuous", "true")]),
        ));
    }
    conditions
}

pub(super) fn state(facts: &Facts<'_>) -> Vec<Condition> {
    let (create, verify) = (Action::CreateBackup, Action::VerifyBackup);
    let new_backup = if facts.options.backup.verify {
        Remedy::command("Once the cause is fixed, run", create.clone())
    } else {
        Remedy::new(
            format!("Once the cause is fixed, run {create} and {verify}"),
            [create.clone(), verify.clone()],
        )
    };
    let warnings = &facts.scheduler.backup_warnings;
    let mut conditions = Vec::from_iter(warnings.iter().map(|warning| {
        match warning {
            // It has its own advice.
            Warning::Unrestorable { .. } => {
                Condition::of_service(Code::BackupsFail, warning.to_string())
            }
            // Its text ends with the command.
            Warning::RequestsSuspended(_) => {
                Condition::of_service(Code::BackupsFail, warning.to_string())
            }
            _ if warning.is_failure() => {
                Condition::of_service(Code::BackupsFail, warning.to_string())
                    .with([new_backup.clone()])
            }
            Warning::StoreChanged { .. } => {
                Condition::of_service(Code::BackupStoreChanged, warning.to_string()).with(
                    (facts.scheduler.rebuild.is_store_overridden
                        && !facts.scheduler.is_on_dcos)
                        .then(|| Remedy::manual(STORE_NOT_IN_FILE)),
                )
            }
            _ => Condition::of_service(Code::BackupTrouble, warning.to_string()),
        }
    }));
    let has_no_cluster_yet =
        etcd_planner::awaits_backup(&facts.published.state, &facts.published.target);
    if has_no_cluster_yet || warnings.iter().any(Warning::is_failure) {
        return conditions;
    }
    conditions.extend(
        match (
            facts.scheduler.backup_age,
            facts.scheduler.last_verification,
        ) {
            (None, _) => Some(risk(
                Code::NoBackup,
                "The store has no backup of this cluster",
                create,
            )),
            (_, Some(false)) => {
                let cause = "The backup that was verified last cannot be restored";
                Some(Condition::of_service(Code::BackupDamaged, cause).with([new_backup]))
            }
            (_, None) => Some(risk(
                Code::NoVerifiedBackup,
                "No backup has been verified by a test restore",
                verify,
            )),
            (_, Some(true)) => None,
        },
    );
    conditions
}

/// Names the safety backup that has newer data than a recovery began with, until its keys have been restored.
pub(super) fn newer_data(
    backups: &BackupFacts,
    published: &Published,
) -> Option<Condition> {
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
    let safety = manifests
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
        other.cluster_id == safety.cluster_id
            && other.ended_at_ms < restore.since.0
            && other.revision >= safety.revision
    });
    let is_merged = backups.prefix_restore.as_ref().is_some_and(|merge| {
        merge.state == PartialState::Complete && merge.order.backup == safety.id
    });
    notices::newer_data(&published.state, published.at, &safety.id)
        .filter(|_| !is_repeat && !is_merged)
}

pub(super) fn comparison_warning(backups: &BackupFacts) -> Option<String> {
    let why = backups.comparison_error.as_ref()?;
    Some(format!(
        "The members' data could not be compared, which is retried: {why}"
    ))
}

/// What `status` says of a prefix restore that is in progress, or has failed.
pub(super) fn prefix_restore_warning(backups: &BackupFacts) -> Option<String> {
    let restore = backups.prefix_restore.as_ref()?;
    if matches!(
        restore.state,
        PartialState::Complete | PartialState::Stopped
    ) {
        return None;
    }
    Some(format!(
        "The partial restore of backup {} {}: {}. See `partial-restore status`",
        restore.order.backup,
        restore.state.said(),
        restore.progress()
    ))
}

pub(super) fn overdue(job: &OverdueJob) -> Condition {
    let how_to_cancel = match &job.kind {
        JobKind::Backup(id) => format!("run `backup delete {id}`"),
        JobKind::RestoreCheck => "run `plan stop restore`".to_owned(),
        JobKind::PrefixRestore => "run `partial-restore stop`".to_owned(),
        _ => "run `backup create`, or change a backup option".to_owned(),
    };
    let cause = format!(
        "no progress for over {} s: {}",
        job.deadline.as_secs(),
        job.kind
    );
    let remedy = format!(
        "Check the backup store and the scheduler's disk. The job is abandoned after {} min. To cancel it now, {how_to_cancel}",
        job.limit.as_secs() / 60
    );
    Condition::of_service(Code::Overdue, cause).with([Remedy::manual(remedy)])
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use etcd_api::keys::PartialRestore;

    use super::*;
    use crate::http::tests::Service;
    use crate::samples;

    #[test]
    fn the_warning_of_a_prefix_restore_names_no_key() {
        let service = Service::showing(samples::published(&samples::healthy_model()));
        let mut restore = PartialRestore::default();
        (restore.order.backup, restore.order.prefix) = ("1".into(), "/secret/".into());
        let mut facts = service.state.backups.facts();
        facts.prefix_restore = Some(restore);
        let warning = prefix_restore_warning(&facts).unwrap();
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
        let condition = overdue(&job).to_string();
        assert!(
            condition.contains("`backup delete 20270101-000000`"),
            "{condition}"
        );
    }
}
