//! Stores the segments of the continuous backup as `SERVICE@segments/CLUSTER/NAME`, compressed with
//! gzip and optionally encrypted with age.
//!
//! The segments are outside the service's folder, so that a listing of the full backups does not
//! include them. A file name contains everything that a [timeline](crate::timeline) needs. It also
//! contains the file's size, so that a partial upload can be recognized.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt, PutPayload};

use super::{
    ENCRYPTED, PIECE_BYTES, STORE_RESPONSE_TIMEOUT, Store, StoreError, not_read, pieces,
};
use crate::catalog::KeyId;
use crate::encryption::{self, Encrypting};

/// Appended to the service name to form the folder of the segments. No service name contains `@`,
/// so the folder cannot clash with that of another service.
const FOLDER_SUFFIX: &str = "@segments";
/// The timeout for uploading or downloading one segment. It is enough for 8 MB at 30 kB/s.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(300);
const READ_AHEAD_BYTES: u64 = 8 << 20;
const MAX_CONCURRENT_READS: u64 = 32;

/// The metadata of a segment, a file with the changes of consecutive revisions. It is encoded in
/// the file's name. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Segment {
    /// The first revision in the segment.
    pub first: i64,
    /// The last revision in the segment.
    pub last: i64,
    /// A lower bound for the time of the first revision: etcd did not acknowledge it before this
    /// time.
    pub from_ms: u64,
    /// When the scheduler saw the last revision.
    pub until_ms: u64,
    /// The size of the complete file.
    pub bytes: u64,
    pub is_encrypted: bool,
    /// The key that encrypted the file. `None` if the file is unencrypted, or was written before
    /// release 1.2.0.
    pub key_id: Option<KeyId>,
    /// Whether the file's real size differs from `bytes`, or the file could not be decoded.
    pub is_damaged: bool,
}

/// A segment that has been compressed and, if the store has a key, encrypted for its upload.
pub struct PackedSegment {
    /// The metadata from which the file's name is built.
    pub segment: Segment,
    file: PutPayload,
}

impl Segment {
    /// Returns an empty buffer for a segment's content or file. Its capacity is large, but only the
    /// pages that are written use memory.
    #[must_use]
    pub fn buffer() -> Vec<u8> {
        // This size makes glibc use mmap, so the memory is returned when the buffer is freed. glibc
        // keeps smaller freed blocks, separately for each thread (mallopt(3): M_MMAP_THRESHOLD).
        Vec::with_capacity(33 << 20)
    }

    /// Returns the name of the segment's file.
    #[must_use]
    pub fn name(&self) -> String {
        format!(
            "{:019}-{}-{}-{}-{}{}.gz{}",
            self.first,
            self.last,
            self.from_ms,
            self.until_ms,
            self.bytes,
            self.key_id
                .map(|key| format!("-{}", key.0))
                .unwrap_or_default(),
            if self.is_encrypted { ENCRYPTED } else { "" }
        )
    }

    fn from_listed_file(file: &ObjectMeta) -> Option<Self> {
        let name = file.location.filename()?;
        let mut numbers = name.split_once('.')?.0.split('-');
        let mut segment = Segment {
            first: numbers.next()?.parse().ok()?,
            last: numbers.next()?.parse().ok()?,
            from_ms: numbers.next()?.parse().ok()?,
            until_ms: numbers.next()?.parse().ok()?,
            bytes: numbers.next()?.parse().ok()?,
            key_id: numbers.next().and_then(|key| key.parse().ok()).map(KeyId),
            is_encrypted: name.ends_with(ENCRYPTED),
            is_damaged: false,
        };
        segment.is_damaged = file.size != segment.bytes;
        (segment.name() == name).then_some(segment)
    }
}

impl Store {
    fn segment_folder(&self) -> Path {
        let service = self.service.to_string() + FOLDER_SUFFIX;
        Path::parse(&service).unwrap_or_else(|_| service.into())
    }

    pub(super) fn segment_path(&self, cluster_id: &str, segment: &Segment) -> Path {
        self.segment_folder().join(cluster_id).join(segment.name())
    }

    /// The directory of the segments, if the store is on a disk.
    #[must_use]
    pub fn segment_directory(&self) -> Option<PathBuf> {
        let mut directory = self.directory.clone()?.into_os_string();
        directory.push(FOLDER_SUFFIX);
        Some(directory.into())
    }

    /// Lists all segments, grouped by cluster ID and ordered by revision.
    ///
    /// # Errors
    ///
    /// Fails if the store does not answer.
    pub async fn segments(&self) -> Result<BTreeMap<String, Vec<Segment>>, StoreError> {
        let mut files = self.store.list(Some(&self.segment_folder()));
        let mut all = BTreeMap::<String, Vec<Segment>>::new();
        while let Some(file) = self
            .with_response_timeout(STORE_RESPONSE_TIMEOUT, files.try_next())
            .await?
        {
            let cluster_id = file.location.as_ref().rsplit('/').nth(1);
            if let Some((id, segment)) = cluster_id.zip(Segment::from_listed_file(&file))
            {
                all.entry(id.to_owned()).or_default().push(segment);
            }
        }
        all.values_mut().for_each(|it| it.sort_unstable());
        Ok(all)
    }

    /// Compresses the content of a segment, and encrypts it if the store has a key.
    ///
    /// # Errors
    ///
    /// If the encryption fails.
    pub async fn pack_segment(
        &self,
        segment: Segment,
        content: &[&[u8]],
    ) -> Result<PackedSegment, StoreError> {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        let mut age = self.keys.last().map(Encrypting::new).transpose()?;
        let mut file = Segment::buffer();
        let mut encrypt_and_append = |packed: Vec<u8>| {
            file.extend(match &mut age {
                Some(age) => age.encrypt(&packed)?,
                None => packed,
            });
            Ok::<_, StoreError>(())
        };
        for piece in content.iter().flat_map(|it| it.chunks(PIECE_BYTES)) {
            gzip.write_all(piece)?;
            encrypt_and_append(std::mem::take(gzip.get_mut()))?;
            tokio::task::yield_now().await;
        }
        encrypt_and_append(gzip.finish()?)?;
        if let Some(age) = age {
            file.extend(age.finish()?);
        }
        let segment = Segment {
            bytes: file.len() as u64,
            is_encrypted: !self.keys.is_empty(),
            key_id: self.keys.last().map(encryption::key_id),
            ..segment
        };
        Ok(PackedSegment {
            segment,
            file: file.into(),
        })
    }

    /// Uploads a packed segment.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the write or does not answer.
    pub async fn put_segment(
        &self,
        cluster_id: &str,
        packed: &PackedSegment,
    ) -> Result<(), StoreError> {
        (self.fence)()?;
        let path = self.segment_path(cluster_id, &packed.segment);
        let put = self.store.put(&path, packed.file.clone());
        self.with_response_timeout(TRANSFER_TIMEOUT, put)
            .await
            .map(drop)
    }

    /// Streams the decrypted and decompressed content of `segments`, in the given order. A segment
    /// that is missing or damaged yields [`StoreError::Damaged`].
    pub fn read_segments<'a>(
        &'a self,
        cluster_id: &'a str,
        segments: Vec<Segment>,
    ) -> impl Stream<Item = (Segment, Result<Vec<u8>, StoreError>)> + 'a {
        let largest = segments.iter().map(|it| it.bytes).max().unwrap_or_default();
        let concurrent_reads =
            (READ_AHEAD_BYTES / largest.max(1)).clamp(1, MAX_CONCURRENT_READS);
        let fetching = stream::iter(segments)
            .map(move |it| async move { (it, self.fetch_segment(cluster_id, it).await) });
        fetching
            .buffered(self.concurrency(concurrent_reads as usize))
            .map(|(segment, packed)| {
                let unpack = |packed: Vec<u8>| {
                    let mut content = Vec::new();
                    let unpacked = GzDecoder::new(&packed[..]).read_to_end(&mut content);
                    unpacked.map_err(|why| StoreError::Damaged(why.to_string()))?;
                    Ok(content)
                };
                (segment, packed.and_then(unpack))
            })
    }

    /// Downloads and decrypts a segment, and returns its content still compressed.
    async fn fetch_segment(
        &self,
        cluster_id: &str,
        segment: Segment,
    ) -> Result<Vec<u8>, StoreError> {
        let read = async {
            let found = self
                .store
                .get(&self.segment_path(cluster_id, &segment))
                .await;
            let found = found.map_err(|why| not_read(&self.place, why))?;
            let mut pieces = pieces(found, Arc::clone(&self.place))?;
            if segment.is_encrypted {
                pieces = encryption::decrypted(pieces, self.required_keys()?).await?;
            }
            pieces.map_ok(Vec::from).try_concat().await
        };
        let timed_out = |_| StoreError::Silent(self.place.url.clone(), TRANSFER_TIMEOUT);
        tokio::time::timeout(TRANSFER_TIMEOUT, read)
            .await
            .map_err(timed_out)?
    }

    /// Deletes a segment.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the deletion or does not answer.
    pub async fn delete_segment(
        &self,
        cluster_id: &str,
        segment: &Segment,
    ) -> Result<(), StoreError> {
        self.remove(self.segment_path(cluster_id, segment)).await
    }
}
