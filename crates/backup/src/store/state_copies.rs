//! Stores copies of the scheduler's state as `SERVICE@state/INSTALLATION-NUMBER`. The scheduler
//! encrypts a copy before it passes it to this module.
//!
//! The copies are outside the service's folder, so releases before 1.4.0 neither list nor delete
//! them.

use std::fmt;

use futures_util::TryStreamExt;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use serde::{Deserialize, Serialize};

use super::{STORE_RESPONSE_TIMEOUT, Store, StoreError, read_whole};

/// The maximum size of a state copy. A larger file was not written by the scheduler, and is
/// ignored.
const MAX_COPY_BYTES: u64 = 4 << 20;

/// Identifies a copy of the scheduler's state. `Display` prints its file name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StateCopyId {
    /// The random name of the installation that wrote the copy.
    pub installation: String,
    /// The time of the copy in milliseconds since 1970, raised if necessary so that the numbers of
    /// one installation increase even if a clock goes backwards.
    pub number: u64,
}

impl fmt::Display for StateCopyId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.installation, self.number)
    }
}

impl Store {
    pub(super) fn state_folder(&self) -> Path {
        let folder = format!("{}@state", self.service);
        Path::parse(&folder).unwrap_or_else(|_| folder.into())
    }

    /// Lists all state copies, sorted by installation and then from oldest to newest.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the listing or does not answer.
    pub async fn state_copies(&self) -> Result<Vec<StateCopyId>, StoreError> {
        let mut files = self.store.list(Some(&self.state_folder()));
        let mut ids = Vec::new();
        while let Some(file) = self
            .with_response_timeout(STORE_RESPONSE_TIMEOUT, files.try_next())
            .await?
        {
            if let Some((installation, number)) = file
                .location
                .filename()
                .and_then(|name| name.split_once('-'))
                && let Ok(number) = number.parse()
                && file.size <= MAX_COPY_BYTES
            {
                let id = StateCopyId {
                    installation: installation.to_owned(),
                    number,
                };
                ids.extend((self.state_path(&id) == file.location).then_some(id));
            }
        }
        ids.sort();
        Ok(ids)
    }

    fn state_path(&self, id: &StateCopyId) -> Path {
        self.state_folder().join(id.to_string())
    }

    /// Reads a copy of the scheduler's state.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the read or does not answer.
    pub async fn read_state_copy(&self, id: &StateCopyId) -> Result<Vec<u8>, StoreError> {
        let read =
            async { read_whole(self.store.get(&self.state_path(id)).await?).await };
        self.with_response_timeout(STORE_RESPONSE_TIMEOUT, read)
            .await
            .map(Vec::from)
    }

    /// Writes a copy of the scheduler's state.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the write or does not answer.
    pub async fn put_state_copy(
        &self,
        id: &StateCopyId,
        content: Vec<u8>,
    ) -> Result<(), StoreError> {
        (self.fence)()?;
        self.with_response_timeout(
            STORE_RESPONSE_TIMEOUT,
            self.store.put(&self.state_path(id), content.into()),
        )
        .await
        .map(drop)
    }

    /// Deletes a copy of the scheduler's state.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the deletion or does not answer.
    pub async fn delete_state_copy(&self, id: &StateCopyId) -> Result<(), StoreError> {
        self.remove(self.state_path(id)).await
    }
}
