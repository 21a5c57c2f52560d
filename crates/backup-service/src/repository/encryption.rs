//! Prevents backups from being stored unencrypted by accident when the encryption key disappears
//! from the credentials.

use etcd_backup::Store;
use etcd_backup::catalog::Location;
use etcd_backup::settings::{ALLOW_UNENCRYPTED, allows_unencrypted};

use super::Repository;
use crate::error::BackupError;

/// Whether the credentials have no encryption key, and do not explicitly allow unencrypted backups
/// either.
pub(super) fn lacks_key(store: &Store, settings: &[(String, String)]) -> bool {
    store.key_ids().is_empty() && !allows_unencrypted(settings)
}

pub(super) fn missing_key_message() -> String {
    format!(
        "AGE_SECRET_KEY is missing, and backups were encrypted so far. Put it back, or switch the encryption off with \
         the line {ALLOW_UNENCRYPTED}=true"
    )
}

impl Repository {
    /// Opens the store for writing etcd's data. Fails if existing backups are encrypted but the
    /// credentials lack a key.
    ///
    /// The stored backups show whether a key is needed, so this check also works after the loss of
    /// the scheduler's state.
    pub(crate) async fn store_for_data(&self) -> Result<Store, BackupError> {
        let settings = self.settings().await?;
        let store = self.open_store_with(settings.clone()).await?;
        if !lacks_key(&store, &settings) {
            return Ok(store);
        }
        if !self.state().inventory.listing().has_backups_listed {
            self.list().await?;
        }
        // Encrypted backups in earlier stores count too, because the key is easily forgotten in the
        // credentials for a new store. They do not count if `backup.credentials` is unset, because
        // the operator has then cleared it on purpose.
        let counts_earlier_stores = self.config().credentials.is_some();
        let backups = self.state().inventory.listing().backups.clone();
        let has_encrypted = backups.iter().any(|entry| {
            entry.manifest.is_encrypted
                && (counts_earlier_stores || entry.location == Location::Current)
        });
        if has_encrypted {
            return Err(BackupError::Settings {
                from: self.source_of_settings(),
                why: missing_key_message(),
            });
        }
        Ok(store)
    }
}
