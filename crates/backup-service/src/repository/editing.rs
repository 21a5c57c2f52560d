//! Writes changes of backups to the store, and notifies the in-memory inventory when each write
//! begins and ends.

use etcd_backup::Manifest;

use super::{LockKey, Repository};
use crate::error::BackupError;
use crate::state::inventory::{Edit, Input, Sequence};

/// Marks a write to the store as in progress, so that its edit overrides the results of all
/// listings. The write ends when the guard is dropped, which also happens if its job is cancelled.
pub(crate) struct WriteGuard<'a> {
    repository: &'a Repository,
    /// The sequence number that identifies the write in the inventory.
    began: Sequence,
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        self.repository.apply(Input::WriteEnded(self.began));
    }
}

impl Repository {
    pub(super) fn begin_write(&self, edit: Edit) -> WriteGuard<'_> {
        WriteGuard {
            repository: self,
            began: self.apply(Input::WriteBegan(edit)),
        }
    }

    /// Hides an unfinished backup from all listings that begin before the guard is dropped. Drop
    /// the guard before calling [`Self::add`]. Otherwise a listing that begins between the two
    /// steps would hide the complete backup.
    pub(crate) fn begin_backup(&self, id: &str) -> WriteGuard<'_> {
        self.begin_write(Edit::Unfinished(id.to_owned()))
    }

    /// Applies a verification result or an operator's acceptance to the inventory at once, and then
    /// writes it to the backup's manifest.
    ///
    /// If the write fails, the next listing reverts the inventory to the stored manifest. The
    /// exception is the mark of a damaged backup, which stays, because retention would otherwise
    /// rely on that backup again.
    pub(super) async fn edit_manifest(
        &self,
        manifest: Manifest,
        edit: Edit,
    ) -> Result<(), BackupError> {
        let marks_damage =
            matches!(&edit, Edit::Verified { result, .. } if result.error.is_some());
        let began = self.apply(Input::WriteBegan(edit));
        let _guard = if marks_damage {
            None
        } else {
            Some(WriteGuard {
                repository: self,
                began,
            })
        };
        self.env.notify();
        self.write_manifest(manifest).await?;
        if marks_damage {
            self.apply(Input::WriteEnded(began));
        }
        Ok(())
    }

    /// Writes the latest known version of a manifest to the store. That version may be newer than
    /// the `manifest` that the caller has read.
    async fn write_manifest(&self, manifest: Manifest) -> Result<(), BackupError> {
        let store = self.store().await?;
        let _guard = self
            .locks
            .lock(LockKey::ChangeBackup(manifest.id.clone()))
            .await;
        let listed_entry = self.catalog().get(&manifest.id).cloned();
        let newest = match listed_entry {
            Some(entry) => entry.manifest,
            // The backup was deleted meanwhile, and the write would recreate its manifest.
            None if store.reload_manifest(&manifest).await?.is_none() => return Ok(()),
            None => self.state().inventory.with_unwritten_edits(manifest),
        };
        Ok(store.update(&newest).await?)
    }
}
