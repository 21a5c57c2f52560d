//! Triggers that provoke a condition by setting `ComponentFacts` directly, because the real source
//! of the fact needs a server or is global to the process.

use std::time::Duration;

use etcd_backup::catalog::Warning;
use etcd_conditions::{Code, Condition};
use etcd_launch::SlotName;
use etcd_planner::Model;
use etcd_planner::model::state::IdLabel;
use etcd_planner::status::facts::{ComponentFacts, Headroom, StandbyFacts};

use crate::controllers::backups::status_facts::classify;
use crate::samples;

type Trigger = fn(&mut ComponentFacts);

pub(super) const TRIGGERS: &[(Code, Trigger)] = &[
    (Code::SlowDisk, |facts| {
        facts.slow_disks.push((SlotName::of(0), 900))
    }),
    (Code::SharedRole, |facts| {
        facts
            .role
            .other_frameworks
            .insert("1".into(), "kafka".into());
    }),
    (Code::RoleQuota, |facts| {
        facts.role.headroom.push(Headroom {
            role: "team".into(),
            resource: "cpus".into(),
            unused: 0.0,
        })
    }),
    (Code::CaUnusable, |facts| {
        facts.certificates.ca_failure = Some("no key".into())
    }),
    (Code::RestartNeeded, |facts| {
        facts.process.changed_files.push("options.json".into())
    }),
    (Code::SharedState, |facts| {
        facts.access.other_state_users.insert("digest:admin".into());
    }),
    (Code::OpenState, |facts| {
        facts.access.is_state_world_writable = true
    }),
    (Code::StandbyNotValidated, |facts| {
        facts.standbys.push(standby_facts(None, &[]))
    }),
    (Code::StandbyDiffers, |facts| {
        facts.standbys.push(standby_facts(Some("9.0.0"), &[]))
    }),
    (Code::StandbyNotReady, |facts| {
        facts.standbys.push(standby_facts(None, &["no key"]))
    }),
    (Code::SecretsDiffer, |facts| {
        facts.standbys.push(StandbyFacts {
            differing_secrets: vec!["scheduler.token_file".into()],
            ..StandbyFacts::default()
        });
    }),
    (Code::StateCopyFails, |facts| {
        facts.rebuild.copy_failure = Some("no answer".into())
    }),
    (Code::KeptFilesOutdated, |facts| {
        facts.rebuild.has_encryption_key = true;
        facts
            .rebuild
            .changed_files
            .push("scheduler.token_file".into());
    }),
    (Code::UnencryptedBackups, |facts| {
        facts.backups.unencrypted_warning = Some("one".into())
    }),
    (Code::BackupsFail, |facts| {
        facts.backups.warnings.push(classify(&Warning::Late(9)))
    }),
    (Code::BackupTrouble, |facts| {
        facts
            .backups
            .warnings
            .push(classify(&Warning::NotVerified("no".into())));
    }),
    (Code::BackupTrouble, |facts| {
        facts.backups.warnings.push(classify(&Warning::NotDeleted {
            count: 1,
            why: "denied".into(),
        }));
    }),
    (Code::BackupStoreChanged, |facts| {
        facts
            .backups
            .warnings
            .push(classify(&Warning::StoreChanged {
                url: "u".into(),
                count: 1,
            }));
    }),
    (Code::NoVerifiedBackup, |facts| {
        facts.backups.newest_age = Some(Duration::ZERO)
    }),
    (Code::BackupDamaged, |facts| {
        facts.backups.newest_age = Some(Duration::ZERO);
        facts.backups.last_verification = Some(false);
    }),
];

pub(super) fn conditions_after(trigger: Trigger) -> Vec<Condition> {
    conditions_of(&model_with_sdk_label(), trigger)
}

/// Returns a healthy model in which the reservation of `etcd-1` has the SDK's label `resource_id`,
/// as release 2.0.0 wrote it.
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
            facts
                .role
                .other_frameworks
                .insert("1".into(), "kafka".into());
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
    let mut facts = ComponentFacts {
        options: samples::options(),
        ..ComponentFacts::default()
    };
    facts.process.version = env!("CARGO_PKG_VERSION");
    trigger(&mut facts);
    samples::conditions(model, facts)
}

fn standby_facts(version: Option<&str>, problems: &[&str]) -> StandbyFacts {
    StandbyFacts {
        version: version.map(str::to_owned),
        problems: problems.iter().map(ToString::to_string).collect(),
        ..StandbyFacts::default()
    }
}
