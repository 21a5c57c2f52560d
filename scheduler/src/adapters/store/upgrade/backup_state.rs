//! Converts the entry `backup-state` of releases before 2.0.0. Those releases kept backup pins in
//! the separate entry `backup-pins`, and listed every single archive that they had left in a
//! sandbox.

use std::path::Path;

use etcd_api::backups::{BackupPin, PinReason};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::adapters::store::{Entry, Store, StoreError};

const KEY: &str = "backup-state";
const PINS_KEY: &str = "backup-pins";

/// How long earlier releases kept the backup from before a key loss pinned after the warning about
/// the loss had ended.
const KEY_LOSS_PIN_DURATION_MS: u64 = 24 * 3600 * 1000;

impl Store {
    /// Adds the fields `pins` and `sandboxes` to the entry `backup-state`. The old data is kept,
    /// since release 1.7.0 may be started again before the upgrade is committed.
    pub(crate) fn upgrade_backup_state(&self, now_ms: u64) -> Result<(), StoreError> {
        let mut state = Entry::<Map<String, Value>>::read_or_default(self, KEY)?;
        let pins = Entry::<Vec<BackupPin>>::read_or_default(self, PINS_KEY)?;
        if state.is_empty() && pins.is_empty() {
            return Ok(());
        }
        state.insert("pins".to_owned(), convert_pins(pins, now_ms));
        let archives = state
            .get("sandbox_backups")
            .and_then(|list| Vec::deserialize(list).ok());
        state.insert(
            "sandboxes".to_owned(),
            group_by_sandbox(archives.unwrap_or_default()),
        );
        Entry::write(self, KEY, &state)
    }
}

/// Converts the stored pins into the field `pins`. They count as unwritten, so the scheduler keeps
/// them in its state until it has written a file for each.
fn convert_pins(mut pins: Vec<BackupPin>, now_ms: u64) -> Value {
    let mut volume_backups = Vec::new();
    for pin in &mut pins {
        pin.etcd_version = None;
        if pin.reason == PinReason::BeforeKeyLoss {
            pin.ends_at_ms
                .get_or_insert(now_ms + KEY_LOSS_PIN_DURATION_MS);
        }
        if pin.reason == PinReason::RetainedVolume {
            volume_backups.push(pin.backup.clone());
        }
    }
    json!({"unwritten": pins, "volume_backups": volume_backups})
}

/// An item of `sandbox_backups`.
#[derive(Deserialize)]
struct SandboxArchive {
    id: String,
    host: String,
    /// The path of the archive: `STORE/SERVICE/CLUSTER/ID/FILE`.
    archive: String,
    left_at_ms: Option<u64>,
}

/// Groups the archives by sandbox. `archives` is ordered oldest first, and the result newest first.
fn group_by_sandbox(archives: Vec<SandboxArchive>) -> Value {
    let store_of = |archive: &SandboxArchive| {
        let directory = Path::new(&archive.archive).ancestors().nth(4);
        (
            archive.host.clone(),
            directory.map(|path| path.display().to_string()),
        )
    };
    let mut stores = Vec::new();
    for group in archives
        .chunk_by(|one, next| store_of(one) == store_of(next))
        .rev()
    {
        if let (host, Some(directory)) = store_of(&group[0]) {
            let ids: Vec<&String> = group.iter().map(|archive| &archive.id).collect();
            stores.push(json!({"host": host, "directory": directory, "backups": ids, "left_at_ms": group[0].left_at_ms}));
        }
    }
    Value::Array(stores)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archives_are_grouped_by_their_sandbox() {
        let archives = json!([
            {"id": "1", "host": "a", "archive": "/s1/state/backups/etcd/c1/1/etcd_snapshot.tar.gz", "left_at_ms": 5},
            {"id": "2", "host": "b", "archive": "/s2/state/backups/etcd/c1/2/etcd_snapshot.tar.gz"},
            {"id": "3", "host": "b", "archive": "/s2/state/backups/etcd/import/3/etcd_snapshot.tar.gz"}
        ]);
        let expected = json!([
            {"host": "b", "directory": "/s2/state/backups", "backups": ["2", "3"], "left_at_ms": null},
            {"host": "a", "directory": "/s1/state/backups", "backups": ["1"], "left_at_ms": 5}
        ]);
        assert_eq!(
            group_by_sandbox(serde_json::from_value(archives).unwrap()),
            expected
        );
    }
}
