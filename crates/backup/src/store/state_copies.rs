//! Copies of the scheduler's state: `SERVICE@state/INSTALLATION-NUMBER`. The scheduler encrypts them.
//!
//! They are beside the service's folder, where releases before 1.4.0 neither list nor delete anything.

use std::fmt;

use futures_util::TryStreamExt;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use serde::{Deserialize, Serialize};

use super::{SILENT_FOR, Store, StoreError, read_whole};

/// A larger file is not ours.
const LIMIT_BYTES: u64 = 4 << 20;

/// The name of a copy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StateCopyId {
    /// A random name of the installation that has written it.
    pub installation: String,
    /// Milliseconds since 1970, or more: it rises within an installation, whatever its clocks say.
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

    /// All copies, by installation and then by age.
    ///
    /// # Errors
    ///
    /// If the store refuses it or does not answer.
    pub async fn state_copies(&self) -> Result<Vec<StateCopyId>, StoreError> {
        let mut files = self.store.list(Some(&self.state_folder()));
        let mut ids = Vec::new();
        while let Some(file) = self.answer(SILENT_FOR, files.try_next()).await? {
            if let Some((installation, number)) = file
                .location
                .filename()
                .and_then(|name| name.split_once('-'))
                && let Ok(number) = number.parse()
                && file.size <= LIMIT_BYTES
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

    /// Reads a copy.
    ///
    /// # Errors
    ///
    /// If the store refuses it or does not answer.
    pub async fn read_state_copy(&self, id: &StateCopyId) -> Result<Vec<u8>, StoreError> {
        let read =
            async { read_whole(self.store.get(&self.state_path(id)).await?).await };
        self.answer(SILENT_FOR, read).await.map(Vec::from)
    }

    /// Writes a copy.
    ///
    /// # Errors
    ///
    /// If the store refuses it or does not answer.
    pub async fn put_state_copy(
        &self,
        id: &StateCopyId,
        content: Vec<u8>,
    ) -> Result<(), StoreError> {
        (self.fence)()?;
        self.answer(
            SILENT_FOR,
            self.store.put(&self.state_path(id), content.into()),
        )
        .await
        .map(drop)
    }

    /// Deletes a copy.
    ///
    /// # Errors
    ///
    /// If the store refuses it or does not answer.
    pub async fn delete_state_copy(&self, id: &StateCopyId) -> Result<(), StoreError> {
        self.remove(self.state_path(id)).await
    }
}
