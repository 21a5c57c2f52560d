//! Converts the entry `backup-state` of releases before 2.0.0, which kept their pins in the entry `backup-pins`.

use etcd_api::backups::{BackupPin, PinReason};
use serde_json::{Map, Value, json};

use crate::adapters::store::{Entry, Store, StoreError};

const KEY: &str = "backup-state";
const PINS_KEY: &str = "backup-pins";

/// How long the pin of a key loss lasted after the end of its warning.
const AFTER_KEY_LOSS_MS: u64 = 24 * 3600 * 1000;

impl Store {
    /// Adds the fields that have replaced the earlier forms. It is one write, and does nothing a second time.
    pub(crate) fn upgrade_backup_state(&self, now_ms: u64) -> Result<(), StoreError> {
        let mut state = Entry::<Map<String, Value>>::read_or_default(self, KEY)?;
        if state.contains_key("pins") {
            return Ok(());
        }
        let pins = Entry::<Vec<BackupPin>>::read_or_default(self, PINS_KEY)?;
        if state.is_empty() && pins.is_empty() {
            return Ok(());
        }
        state.insert("pins".to_owned(), held_pins(pins, now_ms));
        Entry::write(self, KEY, &state)
    }
}

/// The scheduler holds these until it has written their files.
fn held_pins(mut pins: Vec<BackupPin>, now_ms: u64) -> Value {
    let mut volume_backups = Vec::new();
    for pin in &mut pins {
        pin.etcd_version = None;
        if pin.reason == PinReason::BeforeKeyLoss {
            pin.ends_at_ms.get_or_insert(now_ms + AFTER_KEY_LOSS_MS);
        }
        if pin.reason == PinReason::RetainedVolume {
            volume_backups.push(pin.backup.clone());
        }
    }
    json!({"unwritten": pins, "volume_backups": volume_backups})
}
