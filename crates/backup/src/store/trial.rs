//! Tests that a store works, before backups depend on it.

use futures_util::TryStreamExt;
use object_store::ObjectStoreExt;
use object_store::path::Path;

use super::{ARCHIVE, ENCRYPTED, STORE_RESPONSE_TIMEOUT, Store, StoreError, read_whole};

const CONTENT: &str = "test";

impl Store {
    /// Tests the store by writing a small object, finding it in a listing, and reading it back. A
    /// listing alone proves little, because a wrong server's response may happen to parse as an
    /// empty listing.
    ///
    /// # Errors
    ///
    /// Fails if the write, the listing or the read fails. A refusal to delete the test object is
    /// not an error, since a store may also refuse to delete backups.
    pub async fn test_write_and_read(&self) -> Result<(), StoreError> {
        // Use a random name, because a store that refuses deletions may also refuse to overwrite
        // the object of an earlier test.
        let folder = self
            .service
            .clone()
            .join(format!("write-test-{:016x}", fastrand::u64(..)));
        let object = folder.clone().join("object");
        (self.fence)()?;
        self.with_response_timeout(
            STORE_RESPONSE_TIMEOUT,
            self.store.put(&object, CONTENT.into()),
        )
        .await?;
        let result = self.read_back(&folder, &object).await;
        if self.remove(object).await.is_ok() && self.folders.remove(&folder).await {
            // This removes the service's folder only if it is empty, which it is if this test has
            // created it.
            self.folders.remove(&self.service).await;
        }
        result
    }

    /// Whether the store has an encrypted archive of this service. This reads no manifest.
    ///
    /// # Errors
    ///
    /// If the store cannot be listed.
    pub async fn has_encrypted_backup(&self) -> Result<bool, StoreError> {
        let encrypted = format!("{ARCHIVE}{ENCRYPTED}");
        let mut objects = self.store.list(Some(&self.service));
        while let Some(object) = self
            .with_response_timeout(STORE_RESPONSE_TIMEOUT, objects.try_next())
            .await?
        {
            if object.location.filename() == Some(&encrypted) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn read_back(&self, folder: &Path, object: &Path) -> Result<(), StoreError> {
        let problem = |what: &str| {
            StoreError::Store(format!(
                "the store has accepted {}, but {what}",
                self.place.url_of(object)
            ))
        };
        let listed: Vec<_> = self
            .with_response_timeout(
                STORE_RESPONSE_TIMEOUT,
                self.store.list(Some(folder)).try_collect(),
            )
            .await?;
        if listed.iter().all(|found| found.location != *object) {
            return Err(problem("does not list it"));
        }
        let read = async { read_whole(self.store.get(object).await?).await };
        if self
            .with_response_timeout(STORE_RESPONSE_TIMEOUT, read)
            .await?
            != CONTENT
        {
            return Err(problem("returns other content"));
        }
        Ok(())
    }
}
