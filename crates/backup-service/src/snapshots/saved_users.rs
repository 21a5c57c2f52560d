//! Stores the etcd users and roles that a restored cluster is to get. They are kept in the backup
//! store from the check of the restore until the restore ends.

use std::collections::BTreeSet;

use etcd_backup::{Store, StoreError};
use etcd_keys::auth::AuthData;
use tracing::warn;

use super::Snapshots;
use crate::error::BackupError;
use parking_lot::MappedMutexGuard;

impl Snapshots {
    fn saved_user_timestamps(&self) -> MappedMutexGuard<'_, BTreeSet<u64>> {
        self.env
            .lock_state_part(|state| &mut state.restore.saved_user_timestamps)
    }

    /// Writes `users` to the store, and returns the timestamp by which a snapshot ID can refer to
    /// them.
    pub(crate) async fn save_users(&self, users: &AuthData) -> Result<u64, BackupError> {
        let saved_at_ms = self.env.now_ms();
        let store = self.repository.store_for_data().await?;
        let saved = store.put_users(saved_at_ms, &users.to_bytes()).await;
        saved.map_err(BackupError::UsersNotSaved)?;
        self.saved_user_timestamps().insert(saved_at_ms);
        Ok(saved_at_ms)
    }

    pub(super) async fn read_users(
        &self,
        store: &Store,
        saved_at_ms: u64,
    ) -> Result<AuthData, StoreError> {
        let users = AuthData::from_bytes(&store.read_users(saved_at_ms).await?)?;
        self.saved_user_timestamps().insert(saved_at_ms);
        Ok(users)
    }

    /// Deletes the saved users from the store once no restore is running.
    pub(super) async fn expire_saved_users(&self) {
        let saved = self.saved_user_timestamps().clone();
        if saved.is_empty() || self.env.view().restore.is_running {
            return;
        }
        let Ok(store) = self.repository.store().await else {
            return;
        };
        for saved_at_ms in saved {
            // The deletion is attempted only once, because some stores allow no deletions.
            self.saved_user_timestamps().remove(&saved_at_ms);
            if let Err(error) = store.delete_users(saved_at_ms).await {
                warn!(%error, "cannot delete the users that a restore has saved");
            }
        }
    }
}
