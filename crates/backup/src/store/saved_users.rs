//! Saves the etcd users and roles that a running restore has to preserve, in the file
//! `SERVICE@state/users.MILLISECONDS.gz`. The file is encrypted like a backup.
//!
//! Once the members have stopped, a scheduler that takes over the restore can get the users nowhere
//! else. They include password hashes, so they do not belong in the state store.

use std::io::{Read, Write};
use std::sync::Arc;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};

use super::{ENCRYPTED, STORE_RESPONSE_TIMEOUT, Store, StoreError, pieces};
use crate::encryption::{self, Encrypting};

impl Store {
    fn users_path(&self, saved_at_ms: u64) -> Path {
        let extension = if self.keys.is_empty() { "" } else { ENCRYPTED };
        self.state_folder()
            .join(format!("users.{saved_at_ms}.gz{extension}"))
    }

    /// Stores users and roles. `saved_at_ms`, the time at which they were read from etcd,
    /// identifies the file.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the write or does not answer.
    pub async fn put_users(
        &self,
        saved_at_ms: u64,
        content: &[u8],
    ) -> Result<(), StoreError> {
        // The gzip checksum reveals a file that is damaged or truncated.
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(content)?;
        let mut file = gzip.finish()?;
        if let Some(key) = self.keys.last() {
            let mut age = Encrypting::new(key)?;
            file = age.encrypt(&file)?;
            file.extend(age.finish()?);
        }
        (self.fence)()?;
        let path = self.users_path(saved_at_ms);
        self.with_response_timeout(
            STORE_RESPONSE_TIMEOUT,
            self.store.put(&path, file.into()),
        )
        .await
        .map(drop)
    }

    /// Reads what [`Self::put_users`] has stored.
    ///
    /// # Errors
    ///
    /// If the file is missing or damaged, or the store does not answer.
    pub async fn read_users(&self, saved_at_ms: u64) -> Result<Vec<u8>, StoreError> {
        let path = self.users_path(saved_at_ms);
        let found = self
            .with_response_timeout(STORE_RESPONSE_TIMEOUT, self.store.get(&path))
            .await?;
        let mut pieces = pieces(found, Arc::clone(&self.place))?;
        if !self.keys.is_empty() {
            pieces = encryption::decrypted(pieces, self.required_keys()?).await?;
        }
        let file = pieces.map_ok(Vec::from).try_concat().await?;
        let mut content = Vec::new();
        GzDecoder::new(&file[..]).read_to_end(&mut content)?;
        Ok(content)
    }

    /// Returns the `saved_at_ms` of each saved set of users that [`Self::read_users`] can find: the
    /// encrypted files if this store has a key, and the unencrypted files otherwise.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the listing or does not answer.
    pub async fn saved_users(&self) -> Result<Vec<u64>, StoreError> {
        let files = self.store.list(Some(&self.state_folder())).try_collect();
        let files: Vec<ObjectMeta> = self
            .with_response_timeout(STORE_RESPONSE_TIMEOUT, files)
            .await?;
        let time_of = |file: &ObjectMeta| {
            let time = file.location.filename()?.split('.').nth(1)?.parse().ok()?;
            (self.users_path(time) == file.location).then_some(time)
        };
        Ok(files.iter().filter_map(time_of).collect())
    }

    /// Deletes the users and roles that [`Self::put_users`] has stored.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the deletion or does not answer.
    pub async fn delete_users(&self, saved_at_ms: u64) -> Result<(), StoreError> {
        self.remove(self.users_path(saved_at_ms)).await
    }
}
