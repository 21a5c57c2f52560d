//! Copies backups and segments from another store of the same service. Both stores must have been
//! opened with the same encryption keys.
//!
//! Each file is verified while it is copied, and is encrypted if this store has a key. A file whose
//! key is missing cannot be verified. It is copied unchanged, because the key may be configured
//! again after the source store is gone.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt};
use object_store::ObjectStoreExt;
use object_store::buffered::BufWriter;
use object_store::path::Path;
use tokio::io::AsyncWriteExt;

use super::{STORE_RESPONSE_TIMEOUT, Segment, Store, StoreError, pieces};
use crate::Manifest;
use crate::catalog::KeyId;

impl Store {
    fn lacks_key(&self, is_encrypted: bool, key_id: Option<KeyId>) -> bool {
        let fits = |key: &KeyId| key_id.is_none_or(|needed| needed == *key);
        is_encrypted && !self.key_ids().iter().any(fits)
    }

    /// Copies a backup from `source` into this store, and returns its new manifest. `progress` is
    /// called for each chunk.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Damaged`] if the archive does not match its manifest, and passes on
    /// the errors of both stores.
    pub async fn copy_backup(
        &self,
        source: &Store,
        backup: &Manifest,
        progress: impl Fn(),
    ) -> Result<Manifest, StoreError> {
        if self.lacks_key(backup.is_encrypted, backup.key_id) {
            self.copy_file(source, self.archive_of(backup), progress)
                .await?;
            self.update(backup).await?;
            return Ok(backup.clone());
        }
        let mut archive = source.read(backup, 0).await?;
        let mut writer = self.begin_in(self.folder_of(backup), None)?;
        let copied = async {
            while let Some(piece) = archive.try_next().await? {
                writer.put(&piece).await?;
                progress();
            }
            Ok(())
        };
        if let Err(error) = copied.await {
            writer.abort().await;
            return Err(error);
        }
        writer.finish(backup.clone()).await
    }

    /// Copies a segment from `source` into this store, and returns the metadata of the copy.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Damaged`] if the segment's checksum is wrong, and passes on the errors
    /// of both stores.
    pub async fn copy_segment(
        &self,
        source: &Store,
        cluster_id: &str,
        segment: Segment,
    ) -> Result<Segment, StoreError> {
        if self.lacks_key(segment.is_encrypted, segment.key_id) {
            self.copy_file(source, self.segment_path(cluster_id, &segment), || {})
                .await?;
            return Ok(segment);
        }
        let mut read = source.read_segments(cluster_id, vec![segment]).boxed();
        let Some((_, content)) = read.next().await else {
            return Err(StoreError::Damaged("it cannot be read".to_owned()));
        };
        let packed = self.pack_segment(segment, &[&content?]).await?;
        self.put_segment(cluster_id, &packed).await?;
        Ok(packed.segment)
    }

    async fn copy_file(
        &self,
        source: &Store,
        path: Path,
        progress: impl Fn(),
    ) -> Result<(), StoreError> {
        (self.fence)()?;
        let found = source
            .with_response_timeout(STORE_RESPONSE_TIMEOUT, source.store.get(&path))
            .await?;
        let mut content = pieces(found, Arc::clone(&source.place))?;
        let mut file =
            BufWriter::new(Arc::clone(&self.store), path).with_max_concurrency(2);
        let copied = async {
            while let Some(piece) = content.try_next().await? {
                file.put(piece)
                    .await
                    .map_err(|why| self.place.explain(why))?;
                progress();
            }
            Ok(())
        };
        if let Err(error) = copied.await {
            // A failed abort is ignored, because leftovers of unfinished uploads are deleted later.
            let _ = file.abort().await;
            return Err(error);
        }
        file.shutdown()
            .await
            .map_err(|why| self.place.explain_writing(why))
    }
}
