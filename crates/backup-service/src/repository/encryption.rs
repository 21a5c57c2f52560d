//! Keeps data from being stored unencrypted because the credentials have lost their key.

use etcd_backup::Store;
use etcd_backup::catalog::Location;
use etcd_backup::settings::{ALLOW_UNENCRYPTED, allows_unencrypted};

use super::Repository;
use crate::error::BackupError;

/// Whether the settings neither have a key nor say that none is wanted.
pub(super) fn lacks_key(store: &Store, settings: &[(String, String)]) -> bool {
    store.key_ids().is_empty() && !allows_unencrypted(settings)
}

pub(super) fn missing_key() -> String {
    format!(
        "AGE_SECRET_KEY is missing, and backups were encrypted so far. Put it back, or switch the encryption off with \
         the line {ALLOW_UNENCRYPTED}=true"
    )
}

impl Repository {
    /// The store, for writing etcd's data into it.
    ///
    /// The backups themselves tell whether a key is needed, so this also holds after the loss of the scheduler's state.
    pub(crate) async fn store_for_data(&self) -> Result<Store, BackupError> {
        let settings = self.settings().await?;
        let store = self.store_with(settings.clone()).await?;
        if !lacks_key(&store, &settings) {
            return Ok(store);
        }
        if !self.state().inventory.listing().has_backups_listed {
            self.list().await?;
        }
        // New credentials for a new store easily lack the key. To have none at all, the operator has cleared the option.
        let counts_earlier_stores = self.config().credentials.is_some();
        let backups = self.state().inventory.listing().backups.clone();
        let has_encrypted = backups.iter().any(|entry| {
            entry.manifest.is_encrypted
                && (counts_earlier_stores || entry.location == Location::Current)
        });
        if has_encrypted {
            return Err(BackupError::Settings {
                from: self.source_of_settings(),
                why: missing_key(),
            });
        }
        Ok(store)
    }
}
