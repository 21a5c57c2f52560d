//! Lists the backups in a store. Manifests are cached, and are read again only when their file
//! changes.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::archive_name;
use super::unfinished_uploads::UnfinishedUpload;
use super::{MANIFEST, PinFile, Store, StoreError, placeholders, read_whole};
use crate::manifest::Verified;
use crate::place::is_archived;
use crate::{Doubt, Manifest};

/// How many manifests are read concurrently.
const MAX_CONCURRENT_READS: usize = 8;
/// How long to wait for a response from a store before the request fails.
pub const STORE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The shorter response timeout for an earlier store, which may be gone permanently and must not
/// delay the listing of the current store.
const EARLIER_STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of listing the current store and the earlier stores.
#[derive(Debug, Default)]
pub struct StoreListing {
    /// The manifests, oldest first. Some may be [placeholders](Manifest::is_placeholder).
    pub manifests: Vec<Manifest>,
    /// The URL and the error message of each earlier store that cannot be read.
    pub unreadable_stores: Vec<(String, String)>,
    /// The pin files of the listed backups, including expired ones.
    pub pins: BTreeSet<PinFile>,
    /// The unfinished uploads in the current store.
    pub unfinished_uploads: Vec<UnfinishedUpload>,
}

/// A cache of the manifests that have been read. It can be saved and loaded, so that it survives a
/// restart of the scheduler.
#[derive(Debug, Default)]
pub struct ManifestCache(Mutex<CacheState>);

#[derive(Debug, Default)]
struct CacheState {
    stores: ManifestsByStore,
    /// The placeholders for unusable manifests that the last listing produced, by store URL.
    placeholders: BTreeMap<String, Vec<Manifest>>,
    /// Counts the files that stores have listed and the manifests that were read or written.
    /// Callers watch it to detect progress.
    progress_count: u64,
    has_changed: bool,
}

/// The cached manifests, by store URL and then by file path.
type ManifestsByStore = BTreeMap<String, BTreeMap<String, CachedManifest>>;

/// A cached manifest, with the file metadata that shows whether the file has changed since it was
/// read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct CachedManifest {
    bytes: u64,
    modified_ms: i64,
    e_tag: Option<String>,
    /// `None` if the file cannot be parsed as a manifest.
    manifest: Option<Manifest>,
    /// Set if the last listing found the backup's archive missing or truncated.
    #[serde(skip)]
    archive_fault: Option<Verified>,
}

impl CachedManifest {
    fn new(metadata: &ObjectMeta, manifest: Option<Manifest>) -> Self {
        CachedManifest {
            bytes: metadata.size,
            modified_ms: metadata.last_modified.timestamp_millis(),
            e_tag: metadata.e_tag.clone(),
            manifest,
            archive_fault: None,
        }
    }

    fn is_unchanged(&self, metadata: &ObjectMeta) -> bool {
        let (bytes, e_tag) = (metadata.size, &metadata.e_tag);
        let modified_ms = metadata.last_modified.timestamp_millis();
        (self.bytes, self.modified_ms, &self.e_tag) == (bytes, modified_ms, e_tag)
    }
}

/// Returns a failed verification result if the archive is missing or shorter than its manifest
/// says. This result overrides an earlier successful verification, since the archive may have been
/// deleted or truncated afterwards.
fn archive_fault(manifest: &Manifest, stored_bytes: Option<u64>) -> Option<Verified> {
    let error = match stored_bytes {
        None => "its archive is missing from the store".to_owned(),
        Some(bytes) if bytes < manifest.archive_bytes => format!(
            "its archive has only {bytes} of {} bytes",
            manifest.archive_bytes
        ),
        Some(_) => return None,
    };
    Some(Verified {
        at_ms: manifest.ended_at_ms,
        error: Some(error),
    })
}

fn pins_in(files: &[ObjectMeta]) -> Vec<PinFile> {
    files.iter().filter_map(PinFile::parse).collect()
}

fn with_archive_fault(manifest: Manifest, fault: Option<Verified>) -> Manifest {
    let has_failed = manifest
        .verified
        .as_ref()
        .is_some_and(|it| it.error.is_some());
    Manifest {
        is_archive_incomplete: fault.is_some() && !has_failed,
        verified: fault.or(manifest.verified),
        ..manifest
    }
}

impl ManifestCache {
    /// Loads the cache from the JSON that [`ManifestCache::to_json_if_changed`] returned. Invalid input gives an empty
    /// cache, so that all manifests are read again.
    #[must_use]
    pub fn from_json(text: &[u8]) -> Self {
        ManifestCache(Mutex::new(CacheState {
            stores: serde_json::from_slice(text).unwrap_or_default(),
            ..CacheState::default()
        }))
    }

    /// Returns the whole cache as JSON if it has changed since the last call.
    pub fn to_json_if_changed(&self) -> Option<Vec<u8>> {
        let mut state = self.0.lock();
        let has_changed = std::mem::take(&mut state.has_changed);
        // This is plain data, so creating the JSON cannot fail.
        has_changed.then(|| serde_json::to_vec(&state.stores).unwrap_or_default())
    }

    /// Returns a counter that grows with each file that a store lists and each manifest that is
    /// read. It shows whether a slow listing is making progress.
    pub fn progress_count(&self) -> u64 {
        self.0.lock().progress_count
    }

    /// Updates the cache entry of a manifest file. `None` removes the entry.
    fn update_entry(&self, url: &str, path: &Path, file: Option<CachedManifest>) {
        let mut state = self.0.lock();
        state.progress_count += 1;
        state.has_changed = true;
        let id = path.as_ref().rsplit('/').nth(1);
        if let Some(placeholders) = state.placeholders.get_mut(url) {
            placeholders.retain(|placeholder| Some(placeholder.id.as_str()) != id);
        }
        let files = state.stores.entry(url.to_owned()).or_default();
        match file {
            Some(file) => files.insert(path.to_string(), file),
            None => files.remove(path.as_ref()),
        };
    }

    /// Returns the listed manifest files that are new or changed, and so have to be read. Also
    /// drops the cache entries of files that the store no longer has.
    fn files_to_read<'a>(
        &self,
        url: &str,
        listed: &[&'a ObjectMeta],
    ) -> Vec<&'a ObjectMeta> {
        let mut state = self.0.lock();
        let files = state.stores.entry(url.to_owned()).or_default();
        let listed_paths: HashSet<&str> =
            listed.iter().map(|it| it.location.as_ref()).collect();
        let before = files.len();
        files.retain(|path, _| listed_paths.contains(path.as_str()));
        let has_fewer = files.len() < before;
        let is_unread = |it: &&&ObjectMeta| {
            let cached = files.get(it.location.as_ref());
            !cached.is_some_and(|cached| cached.is_unchanged(it))
        };
        let unread = listed.iter().filter(is_unread).copied().collect();
        state.has_changed |= has_fewer;
        unread
    }

    fn check_archives(&self, url: &str, listed: &[ObjectMeta]) {
        let sizes: BTreeMap<&str, u64> = listed
            .iter()
            .map(|it| (it.location.as_ref(), it.size))
            .collect();
        for (path, file) in self.0.lock().stores.get_mut(url).into_iter().flatten() {
            file.archive_fault = file.manifest.as_ref().and_then(|manifest| {
                let archive = path.strip_suffix(MANIFEST)?.to_owned()
                    + &archive_name(manifest.is_encrypted);
                archive_fault(manifest, sizes.get(archive.as_str()).copied())
            });
        }
    }

    fn manifests(&self, url: &str) -> Vec<Manifest> {
        let state = self.0.lock();
        let files = state.stores.get(url).into_iter().flat_map(BTreeMap::values);
        let manifests = files.filter_map(|it| {
            Some(with_archive_fault(
                it.manifest.clone()?,
                it.archive_fault.clone(),
            ))
        });
        let placeholders = state.placeholders.get(url).into_iter().flatten().cloned();
        let mut manifests: Vec<Manifest> = manifests.chain(placeholders).collect();
        let ids: HashSet<String> = manifests.iter().map(|it| it.id.clone()).collect();
        for manifest in &mut manifests {
            // Clear a suspicion of data loss if the operator has deleted the better backup that it
            // refers to.
            let is_gone = |doubt: &mut Doubt| !ids.contains(&doubt.better);
            manifest.doubt.take_if(is_gone);
        }
        manifests
    }
}

impl Store {
    /// Lists all complete backups of the service, oldest first, including those of its earlier
    /// clusters and stores. Backups with a damaged manifest are omitted.
    ///
    /// # Errors
    ///
    /// Fails if the store does not answer.
    pub async fn list(&self) -> Result<Vec<Manifest>, StoreError> {
        let mut manifests = self.list_with_problems().await?.manifests;
        manifests.retain(|manifest| !manifest.is_placeholder());
        Ok(manifests)
    }

    /// Lists the backups like [`Self::list`], but also returns the pins and the problems:
    /// placeholders for unusable manifests, unreadable earlier stores, and unfinished uploads.
    ///
    /// # Errors
    ///
    /// Fails if the current store does not answer.
    pub async fn list_with_problems(&self) -> Result<StoreListing, StoreError> {
        let files = self.refresh_cache(STORE_RESPONSE_TIMEOUT).await?;
        let mut pins = vec![(None, pins_in(&files))];
        let mut unreadable_stores = self.not_opened.clone();
        let reading = self.earlier.iter().map(Store::refresh_earlier_store);
        for (earlier, read) in self.earlier.iter().zip(join_all(reading).await) {
            let url = &earlier.place.url;
            match read {
                Ok(files) => pins.push((Some(url), pins_in(&files))),
                Err(why) => unreadable_stores.push((url.clone(), why.to_string())),
            }
        }
        let manifests = self.cached_manifests(&unreadable_stores);
        // If several stores have the same backup, only one copy is listed. Keep only the pins of
        // that copy.
        let listed: HashSet<(Option<&String>, &str)> = manifests
            .iter()
            .map(|manifest| (manifest.earlier_store.as_ref(), manifest.id.as_str()))
            .collect();
        for (store, files) in &mut pins {
            files.retain(|file| listed.contains(&(*store, file.pin.backup.as_str())));
        }
        Ok(StoreListing {
            pins: pins.into_iter().flat_map(|(_, files)| files).collect(),
            unfinished_uploads: UnfinishedUpload::find_all(&files),
            manifests,
            unreadable_stores,
        })
    }

    /// Checks that the store is reachable, by requesting the first entry of a listing.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the request or does not answer.
    pub async fn probe(&self) -> Result<(), StoreError> {
        self.with_response_timeout(
            STORE_RESPONSE_TIMEOUT,
            self.store.list(Some(&self.service)).try_next(),
        )
        .await
        .map(drop)
    }

    /// Returns the cached manifests of the current and earlier stores, without sending any request.
    /// The earlier stores listed in `unreadable_stores` are skipped.
    #[must_use]
    pub fn cached_manifests(
        &self,
        unreadable_stores: &[(String, String)],
    ) -> Vec<Manifest> {
        let mut manifests = self.known.manifests(&self.place.url);
        for earlier in &self.earlier {
            let url = &earlier.place.url;
            if unreadable_stores
                .iter()
                .any(|(unreadable, _)| unreadable == url)
            {
                continue;
            }
            let found = self.known.manifests(url).into_iter();
            manifests.extend(found.map(|it| Manifest {
                earlier_store: Some(url.clone()),
                ..it
            }));
        }
        // Somebody may have copied a backup into the current store, perhaps incompletely. Keep one
        // copy of each backup, and prefer a complete copy.
        manifests.sort_by(|one, other| {
            (&one.id, one.is_archive_incomplete)
                .cmp(&(&other.id, other.is_archive_incomplete))
        });
        manifests.dedup_by(|later, first| {
            later.id == first.id
                && (later.earlier_store.is_some() || first.earlier_store.is_some())
        });
        manifests
    }

    async fn refresh_earlier_store(&self) -> Result<Vec<ObjectMeta>, StoreError> {
        self.look_for_directory(true, EARLIER_STORE_TIMEOUT).await?;
        self.refresh_cache(EARLIER_STORE_TIMEOUT).await
    }

    /// Lists the service's files, reads the new and changed manifests into the cache, and returns
    /// all listed files.
    pub(super) async fn refresh_cache(
        &self,
        response_timeout: Duration,
    ) -> Result<Vec<ObjectMeta>, StoreError> {
        let files = self.list_files(response_timeout).await?;
        let is_manifest = |it: &&ObjectMeta| it.location.filename() == Some(MANIFEST);
        let manifests: Vec<&ObjectMeta> = files.iter().filter(is_manifest).collect();
        let url = &self.place.url;
        let unread = self
            .known
            .files_to_read(url, &manifests)
            .into_iter()
            .cloned();
        let unread: Vec<ObjectMeta> = unread.collect();
        let reading = stream::iter(unread)
            .map(|metadata| self.cache_manifest_file(metadata, response_timeout));
        let reading = reading.buffer_unordered(self.concurrency(MAX_CONCURRENT_READS));
        let archived: HashSet<Option<Path>> = reading.try_collect().await?;
        self.known.check_archives(url, &files);
        let mut state = self.known.0.lock();
        let fault = |path: &Path| {
            if archived.contains(&Some(path.clone())) {
                return Some(
                    "is in an archive storage class, and must be retrieved first",
                );
            }
            let file = state.stores.get(url)?.get(path.as_ref())?;
            file.manifest.is_none().then_some("is damaged")
        };
        let placeholders =
            placeholders::find(&files, fault, |manifest| self.location(manifest));
        state.placeholders.insert(url.clone(), placeholders);
        Ok(files)
    }

    /// Reads one manifest into the cache. If the file is in an archive storage class, such as S3
    /// Glacier, this returns its path and caches nothing, so that every listing tries again.
    async fn cache_manifest_file(
        &self,
        metadata: ObjectMeta,
        response_timeout: Duration,
    ) -> Result<Option<Path>, StoreError> {
        let manifest = match self
            .read_manifest(&metadata.location, response_timeout)
            .await
        {
            Err(error) if is_archived(&error.to_string()) => {
                self.known
                    .update_entry(&self.place.url, &metadata.location, None);
                return Ok(Some(metadata.location));
            }
            read => read?,
        };
        let file = manifest.map(|it| CachedManifest::new(&metadata, it));
        self.known
            .update_entry(&self.place.url, &metadata.location, file);
        Ok(None)
    }

    /// Lists all files of the service. The timeout applies to each response separately, because a
    /// long listing takes many responses.
    async fn list_files(
        &self,
        response_timeout: Duration,
    ) -> Result<Vec<ObjectMeta>, StoreError> {
        let mut listing: BoxStream<'_, _> = self.store.list(Some(&self.service));
        let mut files = Vec::new();
        while let Some(file) = self
            .with_response_timeout(response_timeout, listing.try_next())
            .await?
        {
            self.known.0.lock().progress_count += 1;
            files.push(file);
        }
        Ok(files)
    }

    /// Awaits a request to the store with a timeout, and converts a failure into a [`StoreError`]
    /// that names the store.
    pub(super) async fn with_response_timeout<T>(
        &self,
        response_timeout: Duration,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        match timeout(response_timeout, request).await {
            Ok(answer) => answer.map_err(|why| self.place.explain(why)),
            Err(_) => Err(StoreError::Silent(self.place.url.clone(), response_timeout)),
        }
    }

    /// Reads and parses a manifest. Returns `None` if the file has been deleted in the meantime,
    /// and `Some(None)` if the file cannot be parsed.
    async fn read_manifest(
        &self,
        path: &Path,
        response_timeout: Duration,
    ) -> Result<Option<Option<Manifest>>, StoreError> {
        let reading = async {
            match self.store.get(path).await {
                Ok(found) => read_whole(found).await.map(Some),
                Err(why) => Err(why),
            }
        };
        let reading = async {
            match reading.await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                read => read,
            }
        };
        let text = self
            .with_response_timeout(response_timeout, reading)
            .await?;
        Ok(text.map(|text| serde_json::from_slice(&text).ok()))
    }

    /// Updates the cache after a manifest has been written, or deleted if `manifest` is `None`. The
    /// entry has no file metadata, so the next listing reads the file again.
    pub(super) fn update_cache(&self, path: &Path, manifest: Option<&Manifest>) {
        let file = manifest.map(|it| CachedManifest {
            manifest: Some(it.clone()),
            ..CachedManifest::default()
        });
        self.known.update_entry(&self.place.url, path, file);
    }

    /// Reads the manifest of a backup again, and checks the size of its archive. Returns `None` if
    /// the manifest is deleted or damaged, or if `cached` is a placeholder, which only a listing
    /// can refresh.
    ///
    /// # Errors
    ///
    /// Fails if the store does not answer.
    pub async fn reload_manifest(
        &self,
        cached: &Manifest,
    ) -> Result<Option<Manifest>, StoreError> {
        if cached.is_placeholder() {
            return Ok(None);
        }
        let path = self.folder_of(cached).join(MANIFEST);
        let read = self
            .of(cached)
            .read_manifest(&path, STORE_RESPONSE_TIMEOUT)
            .await?;
        let archive = self
            .folder_of(cached)
            .join(archive_name(cached.is_encrypted));
        let size = async {
            match self.of(cached).store.head(&archive).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                found => found.map(|it| Some(it.size)),
            }
        };
        let size = self
            .of(cached)
            .with_response_timeout(STORE_RESPONSE_TIMEOUT, size)
            .await?;
        Ok(read.flatten().map(|it| Manifest {
            doubt: cached.doubt.clone(),
            earlier_store: cached.earlier_store.clone(),
            ..with_archive_fault(it.clone(), archive_fault(&it, size))
        }))
    }
}
