//! Checks whether the backups would preserve the data if all members were lost.

use etcd_conditions::{Action, Code, Condition, Remedy, Severity};
use etcd_launch::EtcdVersion;

use super::{fixable_condition, replaced_data};
use crate::changes::lifecycle::rebuild::awaits_backup;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::status::facts::{
    BackupWarningKind, ComponentFacts, JobCancellation, OverdueBackupJob,
};

/// The advice for an operator whose options file names another backup store than the one in use.
pub const STORE_NOT_IN_FILE_ADVICE: &str = "Write the new backup.store into the options file and your copy of it, or a rebuild starts from the former store";

pub(super) fn conditions(
    model: &Assessment<'_>,
    facts: &ComponentFacts,
) -> Vec<Condition> {
    [
        unfinished_work(model, facts),
        setup_conditions(model, facts),
        backup_health_conditions(model, facts),
    ]
    .concat()
}

fn setup_conditions(model: &Model, facts: &ComponentFacts) -> Vec<Condition> {
    let backup = &facts.options.backup;
    let use_remote_store = Action::set_options(&[
        ("backup.store", "STORE_URL"),
        ("backup.credentials", "CREDENTIALS"),
    ]);
    let mut conditions = Vec::new();
    match &backup.store {
        None => {
            let cause = if facts.process.has_temporary_sandbox {
                "Backups are in the scheduler's sandbox, and are lost with its agent"
            } else {
                "Backups are on the scheduler's disk, and are lost with it"
            };
            conditions.push(
                fixable_condition(Code::LocalBackups, cause, use_remote_store)
                    .with_severity(Severity::Serious),
            );
        }
        Some(url) if url.starts_with("file:") => {
            let cause = "Backups are lost with the scheduler's host, unless their directory is a network mount";
            conditions.push(fixable_condition(
                Code::LocalBackups,
                cause,
                use_remote_store,
            ));
        }
        Some(_) => {}
    }
    conditions.extend(facts.backups.unencrypted_warning.iter().map(|cause| {
        let remedy = Remedy::manual(
            "They expire with the retention. Once a newer backup is verified, \
             `backup delete ID` removes one",
        );
        Condition::of_service(Code::UnencryptedBackups, cause).with_remedies([remedy])
    }));
    if backup.schedule.is_empty() {
        let hourly = Action::set_options(&[("backup.schedule", "@hourly")]);
        conditions.push(fixable_condition(
            Code::NoBackupSchedule,
            "No backups are scheduled",
            hourly,
        ));
    }
    let version = model.target.program.version;
    if !version.is_none_or(EtcdVersion::supports_continuous_backup) {
        let code = if backup.continuous {
            Code::BackupsFail
        } else {
            Code::NoContinuousBackup
        };
        let cause = "Writes since the newest backup are lost if all members fail: backup.continuous needs etcd 3.5";
        let upgrade = Action::set_options(&[
            ("etcd.version", "3.5.NEWEST_PATCH"),
            ("etcd.uri", "ARCHIVE_URL"),
            ("etcd.sha256", "SHA256"),
        ]);
        conditions.push(fixable_condition(code, cause, upgrade));
    } else if !backup.continuous {
        let current_exposure = facts
            .backups
            .newest_age
            .map(|age| format!(": now the last {} s", age.as_secs()));
        let cause = format!(
            "Writes since the newest backup are lost if all members fail{}",
            current_exposure.unwrap_or_default()
        );
        conditions.push(fixable_condition(
            Code::NoContinuousBackup,
            cause,
            Action::set_options(&[("backup.continuous", "true")]),
        ));
    }
    conditions
}

fn backup_health_conditions(model: &Model, facts: &ComponentFacts) -> Vec<Condition> {
    let (create, verify) = (Action::CreateBackup, Action::VerifyBackup);
    let new_backup = if facts.options.backup.verify {
        Remedy::command("Once the cause is fixed, run", create.clone())
    } else {
        Remedy::new(
            format!("Once the cause is fixed, run {create} and {verify}"),
            [create.clone(), verify.clone()],
        )
    };
    let (mut conditions, mut is_failing) = (Vec::new(), false);
    for warning in &facts.backups.warnings {
        let (code, remedy) = match warning.kind {
            BackupWarningKind::Failure => (Code::BackupsFail, Some(new_backup.clone())),
            BackupWarningKind::FailureWithAdvice => (Code::BackupsFail, None),
            BackupWarningKind::StoreChanged => {
                let is_file_outdated =
                    facts.rebuild.is_store_overridden && !facts.process.is_on_dcos;
                (
                    Code::BackupStoreChanged,
                    is_file_outdated.then(|| Remedy::manual(STORE_NOT_IN_FILE_ADVICE)),
                )
            }
            BackupWarningKind::Trouble => (Code::BackupTrouble, None),
        };
        is_failing |= code == Code::BackupsFail;
        conditions.push(Condition::of_service(code, &warning.text).with_remedies(remedy));
    }
    let has_no_cluster_yet = awaits_backup(&model.state, &model.target);
    if has_no_cluster_yet || is_failing || facts.backups.is_copying_from_old_sandbox {
        return conditions;
    }
    conditions.extend(
        match (facts.backups.newest_age, facts.backups.last_verification) {
            (None, _) => Some(fixable_condition(
                Code::NoBackup,
                "The store has no backup of this cluster",
                create,
            )),
            (_, Some(false)) => {
                let cause = "The backup that was verified last cannot be restored";
                Some(
                    Condition::of_service(Code::BackupDamaged, cause)
                        .with_remedies([new_backup]),
                )
            }
            (_, None) => Some(fixable_condition(
                Code::NoVerifiedBackup,
                "No backup has been verified by a test restore",
                verify,
            )),
            (_, Some(true)) => None,
        },
    );
    conditions
}

/// Reports overdue backup jobs, and the unfinished work of a migration, a recovery or a prefix
/// restore.
fn unfinished_work(model: &Model, facts: &ComponentFacts) -> Vec<Condition> {
    let backups = &facts.backups;
    let mut conditions =
        Vec::from_iter(backups.overdue_jobs.iter().map(overdue_job_condition));
    if let Some(id) = &backups.newer_safety_backup {
        conditions.extend(replaced_data::newer_data_condition(
            &model.state,
            model.clock,
            id,
        ));
    }
    if backups.is_migration_incomplete {
        let cause = "A migration is running, was interrupted, or has found differences. This service may lack data of the source";
        let remedy = "Keep the source, and move no clients until `migrate` has exited with 0. To give the migration up, run \
                      `debug dismiss-migration`";
        conditions.push(
            Condition::of_service(Code::MigrationIncomplete, cause)
                .with_remedies([Remedy::manual(remedy)]),
        );
    }
    if let Some(why) = &backups.comparison_error {
        let cause =
            format!("The members' data could not be compared, which is retried: {why}");
        conditions.push(Condition::of_service(Code::ComparisonFailed, cause));
    }
    if let Some(restore) = &backups.prefix_restore {
        let cause = format!(
            "The partial restore of backup {} {}: {}. See `partial-restore status`",
            restore.backup, restore.state, restore.progress
        );
        conditions.push(Condition::of_service(Code::PartialRestore, cause));
    }
    conditions
}

fn overdue_job_condition(job: &OverdueBackupJob) -> Condition {
    let how_to_cancel = match &job.cancellation {
        JobCancellation::DeleteBackup(id) => format!("run `backup delete {id}`"),
        JobCancellation::StopRestore => "run `plan stop restore`".to_owned(),
        JobCancellation::StopPrefixRestore => "run `partial-restore stop`".to_owned(),
        JobCancellation::Reconfigure => {
            "run `backup create`, or change a backup option".to_owned()
        }
    };
    let cause = format!(
        "no progress for over {} s: {}",
        job.deadline.as_secs(),
        job.description
    );
    let remedy = format!(
        "Check the backup store and the scheduler's disk. The job is abandoned after {} min. To cancel it now, {how_to_cancel}",
        job.abandon_timeout.as_secs() / 60
    );
    Condition::of_service(Code::Overdue, cause).with_remedies([Remedy::manual(remedy)])
}
