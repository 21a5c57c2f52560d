//! Writes edits to the store, and tells the inventory when each write begins and ends.

use etcd_backup::Manifest;

use super::{Repository, Turn};
use crate::error::BackupError;
use crate::state::inventory::{Edit, Input, Sequence};

/// An edit that overrides all listings until this is dropped, which also happens if its job is cancelled.
pub(crate) struct WriteGuard<'a> {
    repository: &'a Repository,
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

    /// Hides a new backup from all listings that begin before the guard is dropped. Drop it before [`Self::add`], or a
    /// listing that begins between the two would hide the complete backup.
    pub(crate) fn begin_backup(&self, id: &str) -> WriteGuard<'_> {
        self.begin_write(Edit::Unfinished(id.to_owned()))
    }

    /// Applies a verification or an acceptance at once, and then writes it to the backup's manifest.
    ///
    /// If that fails, the next listing brings back what the store has. Only the mark of a damaged backup stays, or
    /// retention would count on that backup again.
    pub(super) async fn edit_manifest(
        &self,
        manifest: Manifest,
        edit: Edit,
    ) -> Result<(), BackupError> {
        let marks_damage =
            matches!(&edit, Edit::Verified { result, .. } if result.error.is_some());
        let began = self.apply(Input::WriteBegan(edit));
        let guard = || WriteGuard {
            repository: self,
            began,
        };
        let mut write = (!marks_damage).then(guard);
        self.env.notify();
        self.write_manifest(manifest).await?;
        write.get_or_insert_with(guard);
        Ok(())
    }

    /// Writes the newest known state of a manifest, which may have changed since the caller read it.
    async fn write_manifest(&self, manifest: Manifest) -> Result<(), BackupError> {
        let store = self.store().await?;
        let _turn = self
            .turns
            .lock(Turn::ChangeBackup(manifest.id.clone()))
            .await;
        let known = self.catalog().get(&manifest.id).cloned();
        let newest = match known {
            Some(entry) => entry.manifest,
            // A write would bring back the manifest of a backup that was deleted meanwhile.
            None if store.read_again(&manifest).await?.is_none() => return Ok(()),
            None => self.state().inventory.with_unwritten_edits(manifest),
        };
        Ok(store.update(&newest).await?)
    }
}
