//! Whether the data would survive the loss of all members.

use etcd_api::keys::PartialState;
use etcd_backup::catalog::{BackupKind, Warning};
use etcd_conditions::{Action, Code, Condition, Remedy, Severity};
use etcd_planner::changes::restore::notices;

use super::{Facts, STORE_NOT_IN_FILE, risk};
use crate::api::ApiState;
use crate::state::published::Published;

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
pub(super) fn newer_data(state: &ApiState, published: &Published) -> Option<Condition> {
    let restore = published
        .state
        .restore()
        .filter(|restore| restore.saved_newer_data_at.is_some())?;
    let (catalog, cluster_id) = (
        state.backups.repository.catalog(),
        state.backups.context.cluster_id(),
    );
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
    let is_merged = state
        .backups
        .prefix_restore
        .partial_restore()
        .is_ok_and(|merge| {
            merge.state == PartialState::Complete && merge.order.backup == safety.id
        });
    notices::newer_data(&published.state, published.at, &safety.id)
        .filter(|_| !is_repeat && !is_merged)
}
