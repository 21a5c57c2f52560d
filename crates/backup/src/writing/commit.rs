//! Commits a backup: completes the upload of its archive, and writes the manifest that makes the
//! backup visible.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use object_store::buffered::BufWriter;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::io::AsyncWriteExt;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::manifest::Manifest;
use crate::place::Place;
use crate::store::{
    Folders, MANIFEST, STORE_RESPONSE_TIMEOUT, StoreError, archive_name, put_manifest,
};

/// How many times the store is listed to confirm a new backup. Some stores show new files only
/// after a delay.
const CONFIRMATION_ATTEMPTS: u32 = 5;
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(1);

/// The store and the folder that one backup is written to.
pub(crate) struct Destination {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) store_location: Arc<Place>,
    pub(crate) folder: Path,
    /// How to remove `folder` from this kind of store, if the backup is rolled back.
    pub(crate) folder_layout: Folders,
    /// The check that guards each deletion. It fails once another scheduler may have taken over the
    /// store.
    pub(crate) fence: Arc<dyn Fn() -> Result<(), StoreError> + Send + Sync>,
}

impl Destination {
    /// Completes the upload of the archive, writes the manifest, and confirms by a listing that
    /// both files exist. If writing the manifest or confirming fails, or if the caller is
    /// cancelled, the backup is deleted.
    ///
    /// A request that has been sent cannot be cancelled, and a deletion could overtake it. So a
    /// spawned task runs the requests to completion, and keeps the backup only if the caller is
    /// still there to receive the result.
    pub(super) async fn commit(
        self,
        mut upload: BufWriter,
        manifest: Manifest,
        stored_bytes: u64,
    ) -> Result<Manifest, StoreError> {
        let (report, outcome) = oneshot::channel();
        let (acknowledge, acknowledged) = oneshot::channel();
        tokio::spawn(async move {
            let archive = archive_name(manifest.is_encrypted);
            let completed = upload.shutdown().await;
            drop(upload);
            if report.is_closed() {
                self.roll_back(&archive).await;
            } else if let Err(error) = completed {
                let _ = report.send(Err(self.store_location.explain_writing(error)));
            } else if let Err(error) =
                self.publish(&manifest, &archive, stored_bytes).await
            {
                self.roll_back(&archive).await;
                let _ = report.send(Err(error));
            } else if report.send(Ok(manifest)).is_err() || acknowledged.await.is_err() {
                self.roll_back(&archive).await;
            }
        });
        let outcome = outcome.await.map_err(io::Error::other)?;
        let _ = acknowledge.send(());
        outcome
    }

    /// Writes the manifest, and waits until a listing shows it beside the complete archive.
    async fn publish(
        &self,
        manifest: &Manifest,
        archive: &str,
        stored_bytes: u64,
    ) -> Result<(), StoreError> {
        let put = put_manifest(&*self.store, &self.folder, manifest).await;
        put.map_err(|why| self.store_location.explain(why))?;
        // Confirm the backup with a listing, because that is how a restore would find it.
        for _ in 0..CONFIRMATION_ATTEMPTS {
            let found = self.store.list(Some(&self.folder)).try_collect();
            let found: Vec<_> = found
                .await
                .map_err(|why| self.store_location.explain(why))?;
            let size = |name| {
                let mut files = found.iter();
                let file = files.find(|file| file.location.filename() == Some(name));
                file.map(|file| file.size)
            };
            if size(archive) == Some(stored_bytes) && size(MANIFEST).is_some() {
                return Ok(());
            }
            sleep(CONFIRMATION_INTERVAL).await;
        }
        Err(StoreError::NotFoundAgain(
            self.store_location.url_of(&self.folder),
        ))
    }

    /// Deletes the files of a backup that has failed or was cancelled.
    ///
    /// If the manifest cannot be deleted, the archive is kept too, so that no listing shows a
    /// backup without data. Nothing is deleted once this scheduler is fenced off, because the next
    /// scheduler may rely on the backup.
    async fn roll_back(&self, archive: &str) {
        for name in [MANIFEST, archive] {
            if (self.fence)().is_err() {
                return;
            }
            let file = self.folder.clone().join(name);
            match timeout(STORE_RESPONSE_TIMEOUT, self.store.delete(&file)).await {
                Ok(Ok(()) | Err(object_store::Error::NotFound { .. })) => {}
                Ok(Err(_)) | Err(_) => return,
            }
        }
        self.folder_layout.remove(&self.folder).await;
    }
}
