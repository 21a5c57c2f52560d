//! Tests that the backup service can read its entry in the state store as earlier releases wrote
//! it.

use std::sync::Arc;

use etcd_api::backups::{Backup, BackupPin, BackupState, PinReason};
use etcd_backup::catalog::{Origin, TimelineId, TimelineInfo};
use etcd_backup_service::PersistedState;
use etcd_planner::Model;
use serde_json::{Value, from_value};

use super::host::STATE_KEY;
use crate::adapters::store::{Entry, Store};
use crate::release_1_7_0::{
    BACKUP, BACKUP_OF_VOLUME, FIRST_CLUSTER, FIRST_STORE, NEXT_STORE, RESTORE_SOURCE,
    RESTORED_CLUSTER, State,
};
use crate::samples;

/// Parses the backup service's entry, and serializes it to JSON again, since the fields of the
/// parsed value are private.
fn read_backup_entry(store: &Store) -> Value {
    serde_json::to_value(Entry::<PersistedState>::read(store, STATE_KEY).unwrap())
        .unwrap()
}

fn load_model(state: &State) -> Model {
    let store = state.open();
    let persisted = store.load().unwrap().unwrap().state;
    let target = store.target(persisted.target()).unwrap().unwrap().target;
    Model::new(persisted.target().clone(), target, persisted)
}

#[test]
fn the_backup_state_of_1_7_0() {
    let state = State::with_entry("entries/backup-state.json");
    let saved = read_backup_entry(&state.open());
    assert_eq!(saved["store"], NEXT_STORE);
    let stores = saved["stores"].as_object().unwrap();
    assert_eq!(stores.keys().collect::<Vec<_>>(), [FIRST_STORE, NEXT_STORE]);
    assert_eq!(saved["last_begun_at_ms"], 1_799_161_972_245_u64);
    assert!(saved["attempt"].is_null());

    let continuous = &saved["continuous"];
    assert_eq!(continuous["verified"][0], "20270105-151252");
    assert_eq!(continuous["verified"][1]["revision"], 1_000_000_015);
    assert!(!continuous["baselines"].as_object().unwrap().is_empty());

    let [first, restored]: [TimelineInfo; 2] =
        from_value(saved["history"].clone()).unwrap();
    assert_eq!(first.id, TimelineId::new(FIRST_CLUSTER));
    assert_eq!(first.origin, Origin::Empty);
    assert_eq!(restored.id, TimelineId::new(RESTORED_CLUSTER));
    assert_eq!(restored.origin, Origin::Restored(Some(first.id.clone())));
    assert_eq!(restored.installation, first.id);
}

#[test]
fn what_1_7_0_has_pinned_stays_pinned() {
    let state = State::with_entry("entries/backup-pins.json");
    let store = state.open();
    store.upgrade_backup_state(0).unwrap();
    let pins: Vec<BackupPin> =
        from_value(read_backup_entry(&store)["pins"]["unwritten"].take()).unwrap();
    let mut expected = [
        BackupPin::new(
            RESTORE_SOURCE,
            PinReason::RestoreSource,
            Some(1_799_248_276_890),
        ),
        BackupPin::new(BACKUP, PinReason::RestoreSource, Some(1_799_248_302_878)),
        BackupPin::new(BACKUP_OF_VOLUME, PinReason::RetainedVolume, None),
    ];
    expected.sort();
    assert_eq!(pins, expected);
}

#[test]
fn a_backup_that_1_7_0_has_begun() {
    let state = State::with_entry("entries/backup-state.running.json");
    let saved = read_backup_entry(&state.open());
    let attempt: Backup = from_value(saved["attempt"].clone()).unwrap();
    assert_eq!(attempt.id, BACKUP);
    assert_eq!(attempt.state, BackupState::Running);
    assert_eq!(saved["store"], FIRST_STORE);
}

#[test]
fn a_volume_that_1_7_0_has_saved_keeps_its_backup() {
    let state = State::with_entry("entries/retained-volumes.json");
    let model = load_model(&state);

    let mut backups = Vec::new();
    for volume in model.state.left_volumes() {
        let ids = volume
            .contents()
            .copies
            .iter()
            .filter_map(|copy| copy.backup_id());
        backups.extend(ids.map(|id| (volume.pod().0, id.clone())));
    }
    assert_eq!(backups, [(2, BACKUP_OF_VOLUME.to_owned())]);
}

#[test]
fn the_entry_of_2_0_0_opens_whole() {
    crate::release_2_0_0::assert_entry_round_trips::<PersistedState>(STATE_KEY);
}

#[test]
fn the_entry_with_pins_is_converted() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    let sample = r#"{"format": 1, "value": [
        {"backup": "20261229-070000", "reason": "restore_source", "ends_at_ms": 9, "revision": 7},
        {"backup": "20261229-080000", "reason": "before_upgrade", "ends_at_ms": 9,
            "etcd_version": "3.5.36", "target_id": "t1"},
        {"backup": "20261229-090000", "reason": "before_key_loss"}]}"#;
    store.put_sample("backup-pins", sample);
    store.upgrade_backup_state(1000).unwrap();
    assert_eq!(
        read_backup_entry(&store)["pins"]["unwritten"],
        serde_json::json!([
            {"backup": "20261229-070000", "reason": "restore_source", "ends_at_ms": 9, "revision": 7},
            {"backup": "20261229-080000", "reason": "before_upgrade", "ends_at_ms": 9, "target_id": "t1"},
            {"backup": "20261229-090000", "reason": "before_key_loss", "ends_at_ms": 86_401_000}
        ])
    );
}

#[test]
fn an_entry_of_a_newer_format_does_not_prevent_a_start() {
    let directory = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::open(directory.path()).unwrap());
    let attempt = Backup {
        state: BackupState::Failed,
        error: Some("access denied".to_owned()),
        ..Backup::default()
    };
    for (format, expected) in [
        (1, &["The last backup failed: access denied"][..]),
        (2, &[]),
    ] {
        let entry = serde_json::json!({"format": format, "value": {"attempt": attempt}});
        store.put_sample(STATE_KEY, &entry.to_string());
        let backups = samples::backups(
            directory.path(),
            &store,
            samples::published(&samples::healthy_model()),
        );
        let warnings: Vec<_> = backups
            .facts()
            .warnings()
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(warnings, expected);
    }
}
