//! Makes a backup of a stored archive, by writing its manifest.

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
    Folders, MANIFEST, SILENT_FOR, StoreError, archive_name, put_manifest,
};

/// How often a new backup is looked for. Some stores need a moment to show it.
const LOOKS: u32 = 5;
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The folder of one backup.
pub(crate) struct Destination {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) place: Arc<Place>,
    pub(crate) folder: Path,
    pub(crate) folders: Folders,
    /// Fails once another scheduler may have taken over the store.
    pub(crate) fence: Arc<dyn Fn() -> Result<(), StoreError> + Send + Sync>,
}

impl Destination {
    /// Completes the archive, writes the manifest and finds the backup again. If one of the last two fails or the caller is
    /// cancelled, the backup is deleted.
    ///
    /// A request that has been sent cannot be taken back, and a deletion could overtake it. So a task sees the request to
    /// its end, and keeps the backup only if the caller is still there to learn of it.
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
                self.withdraw(&archive).await;
            } else if let Err(error) = completed {
                let _ = report.send(Err(self.place.explain_writing(error)));
            } else if let Err(error) =
                self.publish(&manifest, &archive, stored_bytes).await
            {
                self.withdraw(&archive).await;
                let _ = report.send(Err(error));
            } else if report.send(Ok(manifest)).is_err() || acknowledged.await.is_err() {
                self.withdraw(&archive).await;
            }
        });
        let outcome = outcome.await.map_err(io::Error::other)?;
        let _ = acknowledge.send(());
        outcome
    }

    async fn publish(
        &self,
        manifest: &Manifest,
        archive: &str,
        stored_bytes: u64,
    ) -> Result<(), StoreError> {
        let put = put_manifest(&*self.store, &self.folder, manifest).await;
        put.map_err(|why| self.place.explain(why))?;
        // It is looked for where a restore would look.
        for _ in 0..LOOKS {
            let found = self.store.list(Some(&self.folder)).try_collect();
            let found: Vec<_> = found.await.map_err(|why| self.place.explain(why))?;
            let size = |name| {
                let mut files = found.iter();
                let file = files.find(|file| file.location.filename() == Some(name));
                file.map(|file| file.size)
            };
            if size(archive) == Some(stored_bytes) && size(MANIFEST).is_some() {
                return Ok(());
            }
            sleep(LOOK_EVERY).await;
        }
        Err(StoreError::NotFoundAgain(self.place.url_of(&self.folder)))
    }

    /// A manifest that cannot be deleted keeps its archive, so that no listing shows a backup without data. Behind the
    /// fence nothing is deleted, since the next scheduler may count on the backup.
    async fn withdraw(&self, archive: &str) {
        for name in [MANIFEST, archive] {
            if (self.fence)().is_err() {
                return;
            }
            let file = self.folder.clone().join(name);
            match timeout(SILENT_FOR, self.store.delete(&file)).await {
                Ok(Ok(()) | Err(object_store::Error::NotFound { .. })) => {}
                Ok(Err(_)) | Err(_) => return,
            }
        }
        self.folders.remove(&self.folder).await;
    }
}
