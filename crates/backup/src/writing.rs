//! Writes a backup: the archive first, and the manifest last.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use futures_util::TryStreamExt;
use object_store::buffered::BufWriter;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::io::AsyncWriteExt;

use crate::archive::Packer;
use crate::encryption::Encrypting;
use crate::manifest::Manifest;
use crate::place::Place;
use crate::store::{BackupError, MANIFEST, archive_name, put_manifest};

/// An archive is sent in parts of so many bytes. S3 takes 10,000 parts.
const PART_BYTES: usize = 8 << 20;
/// Parts that are sent at once. Each is in memory.
const PARTS_AT_ONCE: usize = 2;

/// How often a new backup is looked for. Some stores need a moment to show it.
const LOOKS: u32 = 5;
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A backup that is being written. What is dropped before its end is no backup.
pub struct Writing {
    store: Arc<dyn ObjectStore>,
    place: Arc<Place>,
    folder: Path,
    archive: BufWriter,
    packer: Packer,
    encrypting: Option<Encrypting>,
    sum: Context,
    /// The size of the archive, and what the store has of it. Encryption adds to it.
    written: u64,
    stored: u64,
}

impl Writing {
    pub(crate) fn new(
        store: Arc<dyn ObjectStore>,
        place: Arc<Place>,
        folder: Path,
        packer: Packer,
        encrypting: Option<Encrypting>,
    ) -> Self {
        let path = folder.clone().join(archive_name(encrypting.is_some()));
        let archive = BufWriter::with_capacity(Arc::clone(&store), path, PART_BYTES);
        Writing {
            store,
            place,
            folder,
            archive: archive.with_max_concurrency(PARTS_AT_ONCE),
            packer,
            encrypting,
            sum: Context::new(&SHA256),
            written: 0,
            stored: 0,
        }
    }

    async fn write(&mut self, mut packed: Vec<u8>) -> Result<(), BackupError> {
        self.sum.update(&packed);
        self.written += packed.len() as u64;
        if let Some(encrypting) = &mut self.encrypting {
            packed = encrypting.encrypt(&packed)?;
        }
        self.put_archive(packed).await
    }

    async fn put_archive(&mut self, data: Vec<u8>) -> Result<(), BackupError> {
        self.stored += data.len() as u64;
        if !data.is_empty() {
            let put = self.archive.put(data.into()).await;
            put.map_err(|why| self.place.explain(why))?;
        }
        Ok(())
    }

    /// Writes the next piece of the snapshot.
    ///
    /// # Errors
    ///
    /// If the store refuses it or does not answer.
    pub async fn put(&mut self, piece: &[u8]) -> Result<(), BackupError> {
        let packed = self.packer.pack(piece)?;
        self.write(packed).await
    }

    /// Writes the end, and then the manifest with the size and the checksum of the archive. The
    /// backup counts once it is found again.
    ///
    /// # Errors
    ///
    /// If the snapshot had another length, or the store refuses it, does not answer or does not
    /// show it.
    pub async fn finish(mut self, manifest: Manifest) -> Result<Manifest, BackupError> {
        let end = self.packer.finish()?;
        self.write(end).await?;
        let encrypting = self.encrypting.take();
        let is_encrypted = encrypting.is_some();
        let key_id = encrypting.as_ref().map(|encrypting| encrypting.key_id);
        if let Some(encrypting) = encrypting {
            self.put_archive(encrypting.finish()?).await?;
        }
        let ended = self.archive.shutdown().await;
        ended.map_err(|why| self.place.explain_writing(why))?;
        let manifest = Manifest {
            is_encrypted,
            key_id,
            archive_bytes: self.written,
            archive_sha256: hex::encode(self.sum.clone().finish()),
            ..manifest
        };
        let put = put_manifest(&*self.store, &self.folder, &manifest).await;
        put.map_err(|why| self.place.explain(why))?;
        let archive = archive_name(is_encrypted);
        if let Err(why) = self.find_again(&archive).await {
            for name in [MANIFEST, &archive] {
                // It does not count, so at most it is in the way.
                let _ = self.store.delete(&self.folder.clone().join(name)).await;
            }
            return Err(why);
        }
        Ok(manifest)
    }

    /// Looks for the backup where a restore would look.
    async fn find_again(&mut self, archive: &str) -> Result<(), BackupError> {
        for _ in 0..LOOKS {
            let found = self.store.list(Some(&self.folder)).try_collect();
            let found: Vec<_> = found.await.map_err(|why| self.place.explain(why))?;
            let size = |name| {
                let mut found = found.iter();
                found.find(|it| it.location.filename() == Some(name))
            };
            let has_archive = size(archive).is_some_and(|it| it.size == self.stored);
            if has_archive && size(MANIFEST).is_some() {
                return Ok(());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(BackupError::NotFoundAgain(self.place.url_of(&self.folder)))
    }

    /// Takes back what the store has of it.
    pub async fn abort(mut self) {
        // What is left is deleted later.
        let _ = self.archive.abort().await;
    }
}
