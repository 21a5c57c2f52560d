//! Triggers that set the input of the checks, because its source needs a server or is global to the process.

use std::time::Duration;

use etcd_api::status::StandbyStatus;
use etcd_backup::catalog::Warning;
use etcd_conditions::{Code, Condition};
use etcd_launch::SlotName;
use etcd_planner::Model;
use etcd_planner::model::state::IdLabel;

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
    conditions_of(&model_with_sdk_label(), trigger)
}

/// A healthy service whose `etcd-1` has a reservation of release 2.0.0.
fn model_with_sdk_label() -> Model {
    let mut model = samples::healthy_model();
    let slot = model.state.edit_slots().get_mut(SlotName::of(1)).unwrap();
    slot.edit_placement().id_label = IdLabel::ResourceId;
    model
}

#[test]
fn a_shared_role_is_reported_only_for_members_with_the_sdks_label() {
    let shared_role = |model: &Model| {
        let conditions = conditions_of(model, |facts| {
            facts.role.neighbours.insert("1".into(), "kafka".into());
        });
        conditions
            .into_iter()
            .find(|condition| condition.code == Code::SharedRole)
    };
    assert!(shared_role(&samples::healthy_model()).is_none());

    let condition = shared_role(&model_with_sdk_label()).unwrap();
    assert!(
        condition.cause.contains("resources of etcd-1. "),
        "{condition}"
    );
    let actions = &condition.remedies[0].actions;
    let commands: Vec<String> = actions.iter().map(ToString::to_string).collect();
    assert_eq!(commands, ["`pod replace etcd-1 --elsewhere`"]);
}

fn conditions_of(model: &Model, trigger: Trigger) -> Vec<Condition> {
    let mut scheduler = SchedulerFacts::default();
    trigger(&mut scheduler);
    evaluate(&Facts {
        published: &samples::published(model),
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
