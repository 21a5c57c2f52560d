use etcd_api::backups::{BackupPin, PinReason};
use etcd_backup::catalog::{Origin, TimelineId};

use super::*;
use crate::release_1_7_0::{
    BACKUP, BACKUP_OF_VOLUME, FIRST_CLUSTER, FIRST_STORE, NEXT_STORE, RESTORE_SOURCE,
    RESTORED_CLUSTER, State,
};

fn model(state: &State) -> Model {
    let store = state.open();
    let persisted = store.load().unwrap().unwrap().state;
    let target = store.target(persisted.target()).unwrap().unwrap().target;
    Model::new(persisted.target().clone(), target, persisted)
}

#[test]
fn the_backup_state_of_1_7_0() {
    let state = State::with("entries/backup-state.json");
    let saved = Entry::<Persisted>::read(&state.open(), KEY).unwrap();
    assert_eq!(saved.store, NEXT_STORE);
    assert_eq!(
        saved.stores.keys().collect::<Vec<_>>(),
        [FIRST_STORE, NEXT_STORE]
    );
    assert_eq!(saved.last_begun_at_ms, 1_799_161_972_245);
    assert!(saved.attempt.is_none());
    let (backup, comparison) = saved.continuous.verified.as_ref().unwrap();
    assert_eq!(backup, "20270105-151252");
    assert_eq!(comparison.revision, Some(1_000_000_015));
    assert!(saved.continuous.progress != Progress::default());

    let [first, restored] = &saved.history[..] else {
        panic!("{:?}", saved.history);
    };
    assert_eq!(first.id, TimelineId::new(FIRST_CLUSTER));
    assert_eq!(first.origin, Origin::Empty);
    assert_eq!(restored.id, TimelineId::new(RESTORED_CLUSTER));
    assert_eq!(restored.origin, Origin::Restored(Some(first.id.clone())));
    assert_eq!(restored.installation, first.id);
}

#[test]
fn what_1_7_0_has_pinned_stays_pinned() {
    let state = State::with("entries/backup-pins.json");
    let store = state.open();
    store.upgrade_backup_state(0).unwrap();
    let held = Entry::<Persisted>::read(&store, KEY).unwrap().pins;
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
    assert!(held.unwritten().eq(&expected), "{held:?}");
}

#[test]
fn a_backup_that_1_7_0_has_begun() {
    let state = State::with("entries/backup-state.running.json");
    let saved = Entry::<Persisted>::read(&state.open(), KEY).unwrap();
    let attempt = saved.attempt.unwrap();
    assert_eq!(attempt.id, BACKUP);
    assert_eq!(attempt.state, etcd_api::backups::BackupState::Running);
    assert_eq!(saved.store, FIRST_STORE);
}

#[test]
fn a_volume_that_1_7_0_has_saved_keeps_its_backup() {
    let state = State::with("entries/retained-volumes.json");
    let model = model(&state);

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
    crate::release_2_0_0::assert_entry_is_whole::<Persisted>(KEY);
}
