//! Pin files, which exempt a backup from retention. Each is named
//! `pin.REASON.INSTALLATION.END[.rREVISION][.tTARGET]`, and lies in the folder of its backup.
//!
//! The name contains everything that retention needs. So a listing does not have to read pin files,
//! and a pin expires even in a store that refuses to delete its file. The content is only a
//! description for people.

use etcd_api::backups::BackupPin;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use serde_json::Value;

use super::{STORE_RESPONSE_TIMEOUT, Store, StoreError};
use crate::Manifest;
use crate::catalog::{TimelineId, format_utc};

const PREFIX: &str = "pin.";
const NO_EXPIRY: &str = "never";

/// A pin file that is in the store, or is about to be written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PinFile {
    /// The pin, without its `etcd_version`. That version is in the backup's manifest.
    pub pin: BackupPin,
    /// The installation that wrote the pin. No other installation removes the pin while its backup
    /// exists.
    pub installation: TimelineId,
    /// The file name as it was listed. It cannot be rebuilt from `pin`, because a later release may
    /// add reasons and fields.
    name: String,
}

impl PinFile {
    /// Creates the description of a new pin file, including its name. This writes nothing to the
    /// store.
    #[must_use]
    pub fn new(pin: BackupPin, installation: TimelineId) -> Self {
        let reason = serde_json::to_value(pin.reason).unwrap_or_default();
        let reason = reason.as_str().unwrap_or_default();
        let end = pin
            .ends_at_ms
            .map_or(NO_EXPIRY.to_owned(), |end| end.to_string());
        let mut name = format!("{PREFIX}{reason}.{installation}.{end}");
        if let Some(revision) = pin.revision {
            name += &format!(".r{revision}");
        }
        if let Some(target) = &pin.target_id {
            name += &format!(".t{target}");
        }
        PinFile {
            pin,
            installation,
            name,
        }
    }

    pub(super) fn parse(file: &ObjectMeta) -> Option<Self> {
        let mut path = file.location.as_ref().rsplit('/');
        let (name, backup) = (path.next()?, path.next()?);
        let mut fields = name.strip_prefix(PREFIX)?.split('.');
        let reason = serde_json::from_value(Value::from(fields.next()?)).ok()?;
        let installation = TimelineId::new(fields.next()?);
        let ends_at_ms = match fields.next()? {
            NO_EXPIRY => None,
            end => Some(end.parse().ok()?),
        };
        let mut pin = BackupPin::new(backup, reason, ends_at_ms);
        for field in fields {
            if let Some(revision) = field.strip_prefix('r') {
                pin.revision = revision.parse().ok();
            } else if let Some(target) = field.strip_prefix('t') {
                pin.target_id = Some(target.to_owned());
            }
        }
        Some(PinFile {
            pin,
            installation,
            name: name.to_owned(),
        })
    }
}

impl Store {
    fn pin_path(&self, backup: &Manifest, file: &PinFile) -> Path {
        self.folder_of(backup).join(file.name.as_str())
    }

    /// Writes a pin file into the folder of its backup.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the write or does not answer.
    pub async fn put_pin(
        &self,
        backup: &Manifest,
        file: &PinFile,
    ) -> Result<(), StoreError> {
        let (store, path) = (self.of(backup), self.pin_path(backup, file));
        (store.fence)()?;
        let content = file.pin.describe(format_utc) + "\n";
        let put = store.store.put(&path, content.into());
        store
            .with_response_timeout(STORE_RESPONSE_TIMEOUT, put)
            .await
            .map(drop)
    }

    /// Deletes a pin file.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the deletion or does not answer.
    pub async fn delete_pin(
        &self,
        backup: &Manifest,
        file: &PinFile,
    ) -> Result<(), StoreError> {
        self.of(backup).remove(self.pin_path(backup, file)).await
    }
}

#[cfg(test)]
mod tests {
    use etcd_api::backups::PinReason;

    use super::*;

    fn parse(name: &str) -> Option<PinFile> {
        PinFile::parse(&ObjectMeta {
            location: Path::from(format!("etcd/c1/20270105-120000/{name}")),
            last_modified: Default::default(),
            size: 0,
            e_tag: None,
            version: None,
        })
    }

    #[test]
    fn the_names_of_format_1() {
        let pin = |reason, end| BackupPin::new("20270105-120000", reason, end);
        let source = BackupPin {
            revision: Some(7),
            ..pin(PinReason::RestoreSource, Some(9))
        };
        let upgrade = BackupPin {
            target_id: Some("a-b".to_owned()),
            ..pin(PinReason::BeforeUpgrade, Some(9))
        };
        for (name, pin) in [
            ("pin.operator.c0.never", pin(PinReason::Operator, None)),
            (
                "pin.safety_backup.c0.9",
                pin(PinReason::SafetyBackup, Some(9)),
            ),
            ("pin.restore_source.c0.9.r7", source),
            ("pin.before_upgrade.c0.9.ta-b", upgrade),
        ] {
            assert_eq!(parse(name), Some(PinFile::new(pin, TimelineId::new("c0"))));
        }
        let later = parse("pin.legal_hold.c0.9.x1").unwrap();
        assert_eq!(later.pin, pin(PinReason::Unknown, Some(9)));
        assert_eq!(later.name, "pin.legal_hold.c0.9.x1");
        assert_eq!(parse("pin.operator.c0"), None);
        assert_eq!(parse("manifest.json"), None);
    }
}
