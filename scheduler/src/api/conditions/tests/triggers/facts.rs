//! Triggers that set the input of the checks, because its source needs a server or is global to the process.

use std::time::Duration;

use etcd_api::status::StandbyStatus;
use etcd_backup::catalog::Warning;
use etcd_conditions::{Code, Condition};
use etcd_launch::SlotName;

use crate::adapters::mesos::role::Headroom;
use crate::adapters::store::StandbyReport;
use crate::api::conditions::{Facts, SchedulerFacts, evaluate};
use crate::samples;

type Trigger = fn(&mut SchedulerFacts);

pub(super) const TRIGGERS: &[(Code, Trigger)] = &[
    (Code::SlowDisk, |facts| {
        facts.slow_disks.push((SlotName::of(0), 900))
    }),
    (Code::SharedRole, |facts| {
        facts.role.neighbours.insert("1".into(), "kafka".into());
    }),
    (Code::RoleQuota, |facts| {
        facts.role.headroom.push(Headroom {
            role: "team".into(),
            resource: "cpus".into(),
            left: 0.0,
        })
    }),
    (Code::CaUnusable, |facts| {
        facts.ca_failure = Some("no key".into())
    }),
    (Code::RestartNeeded, |facts| {
        facts.changed_here.push("options.json".into())
    }),
    (Code::SharedState, |facts| {
        facts.other_state_users.insert("digest:admin".into());
    }),
    (Code::OpenState, |facts| {
        facts.is_state_world_writable = true
    }),
    (Code::StandbyNotValidated, |facts| {
        facts.standbys.push(standby(None, &[]))
    }),
    (Code::StandbyDiffers, |facts| {
        facts.standbys.push(standby(Some("9.0.0"), &[]))
    }),
    (Code::StandbyNotReady, |facts| {
        facts.standbys.push(standby(None, &["no key"]))
    }),
    (Code::SecretsDiffer, |facts| {
        facts.standbys.push(StandbyReport {
            other_secrets: vec!["scheduler.token_file".into()],
            ..StandbyReport::default()
        });
    }),
    (Code::StateCopyFails, |facts| {
        facts.rebuild.copy_failure = Some("no answer".into())
    }),
    (Code::KeptFilesOutdated, |facts| {
        facts.rebuild.has_key = true;
        facts
            .rebuild
            .changed_files
            .push("scheduler.token_file".into());
    }),
    (Code::UnencryptedBackups, |facts| {
        facts.unencrypted_backups = Some("one".into())
    }),
    (Code::BackupsFail, |facts| {
        facts.backup_warnings.push(Warning::Late(9))
    }),
    (Code::BackupTrouble, |facts| {
        facts
            .backup_warnings
            .push(Warning::NotVerified("no".into()));
    }),
    (Code::BackupTrouble, |facts| {
        facts.backup_warnings.push(Warning::NotDeleted {
            count: 1,
            why: "denied".into(),
        });
    }),
    (Code::BackupStoreChanged, |facts| {
        facts.backup_warnings.push(Warning::StoreChanged {
            url: "u".into(),
            count: 1,
        });
    }),
    (Code::NoVerifiedBackup, |facts| {
        facts.backup_age = Some(Duration::ZERO)
    }),
    (Code::BackupDamaged, |facts| {
        facts.backup_age = Some(Duration::ZERO);
        facts.last_verification = Some(false);
    }),
];

pub(super) fn conditions_after(trigger: Trigger) -> Vec<Condition> {
    let mut scheduler = SchedulerFacts::default();
    trigger(&mut scheduler);
    evaluate(&Facts {
        published: &samples::published(&samples::healthy_model()),
        options: &samples::options(),
        scheduler,
    })
}

fn standby(version: Option<&str>, problems: &[&str]) -> StandbyReport {
    let status = StandbyStatus {
        version: version.map(str::to_owned),
        problems: problems.iter().map(ToString::to_string).collect(),
        ..StandbyStatus::default()
    };
    StandbyReport {
        status,
        ..StandbyReport::default()
    }
}
