use super::*;
use crate::adapters::store;
use crate::release_1_7_0::{BACKUP, BACKUP_OF_VOLUME, RESTORE_SOURCE, State};

#[test]
fn the_pins_of_1_7_0() {
    let state = State::with("entries/backup-pins.json");
    let pins = store::Entry::<Pins>::read(&state.open(), "backup-pins").unwrap();
    let expected = [
        BackupPin::new(
            RESTORE_SOURCE,
            PinReason::RestoreSource,
            Some(1_799_248_276_890),
        ),
        BackupPin::new(BACKUP, PinReason::RestoreSource, Some(1_799_248_302_878)),
        BackupPin::new(BACKUP_OF_VOLUME, PinReason::RetainedVolume, None),
    ];
    assert_eq!(pins.stored, expected);
}
