//! Which backups there are. Each manifest is read once, as long as its file does not change.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::archive_name;
use super::halves::Half;
use super::{MANIFEST, PinFile, Store, StoreError, placeholders, read_whole};
use crate::manifest::Verified;
use crate::place::is_archived;
use crate::{Doubt, Manifest};

/// Manifests that are read at once.
const READ_AT_ONCE: usize = 8;
/// A store that says nothing for so long does not answer.
pub const SILENT_FOR: Duration = Duration::from_secs(20);
/// An earlier store may be gone for good, and must not hold up the present one.
const EARLIER_SILENT_FOR: Duration = Duration::from_secs(5);

/// What is in a store.
#[derive(Debug, Default)]
pub struct Listed {
    /// The oldest one comes first. Some may be [placeholders](Manifest::is_placeholder).
    pub manifests: Vec<Manifest>,
    /// The URLs of earlier stores that cannot be read, and why.
    pub unread: Vec<(String, String)>,
    /// The pin files of the listed backups, including expired ones.
    pub pins: BTreeSet<PinFile>,
    /// Unfinished uploads.
    pub halves: Vec<Half>,
}

/// The manifests that were read before, also by a scheduler before this one.
#[derive(Debug, Default)]
pub struct Known(Mutex<Read>);

#[derive(Debug, Default)]
struct Read {
    stores: Stores,
    /// Of the last listing, by the URL of the store.
    placeholders: BTreeMap<String, Vec<Manifest>>,
    /// How much stores have told.
    heard: u64,
    has_changed: bool,
}

/// By the URL of the store and the path of the file.
type Stores = BTreeMap<String, BTreeMap<String, File>>;

/// A manifest, and what tells whether its file was changed since.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct File {
    bytes: u64,
    modified_ms: i64,
    e_tag: Option<String>,
    /// `None` if it is damaged.
    manifest: Option<Manifest>,
    /// What the last look found wrong with the archive beside it.
    #[serde(skip)]
    archive_fault: Option<Verified>,
}

impl File {
    fn new(found: &ObjectMeta, manifest: Option<Manifest>) -> Self {
        File {
            bytes: found.size,
            modified_ms: found.last_modified.timestamp_millis(),
            e_tag: found.e_tag.clone(),
            manifest,
            archive_fault: None,
        }
    }

    fn is(&self, found: &ObjectMeta) -> bool {
        let (bytes, e_tag) = (found.size, &found.e_tag);
        let modified_ms = found.last_modified.timestamp_millis();
        (self.bytes, self.modified_ms, &self.e_tag) == (bytes, modified_ms, e_tag)
    }
}

/// An earlier verification says nothing of an archive that has been deleted or cut since.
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

fn with_fault(manifest: Manifest, fault: Option<Verified>) -> Manifest {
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

impl Known {
    /// What [`Known::changed`] gave. Another text counts as nothing: then all is read again.
    #[must_use]
    pub fn read(text: &[u8]) -> Self {
        Known(Mutex::new(Read {
            stores: serde_json::from_slice(text).unwrap_or_default(),
            ..Read::default()
        }))
    }

    /// All of it, if there is something new since the last call.
    pub fn changed(&self) -> Option<Vec<u8>> {
        let mut read = self.lock();
        let has_changed = std::mem::take(&mut read.has_changed);
        // This is plain data, so creating the JSON cannot fail.
        has_changed.then(|| serde_json::to_vec(&read.stores).unwrap_or_default())
    }

    /// Grows with each file that a store names, and each manifest that is read.
    pub fn heard(&self) -> u64 {
        self.lock().heard
    }

    fn lock(&self) -> MutexGuard<'_, Read> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes what a file has now, or that it was deleted.
    fn note(&self, url: &str, path: &Path, file: Option<File>) {
        let mut read = self.lock();
        read.heard += 1;
        read.has_changed = true;
        let id = path.as_ref().rsplit('/').nth(1);
        if let Some(placeholders) = read.placeholders.get_mut(url) {
            placeholders.retain(|placeholder| Some(placeholder.id.as_str()) != id);
        }
        let files = read.stores.entry(url.to_owned()).or_default();
        match file {
            Some(file) => files.insert(path.to_string(), file),
            None => files.remove(path.as_ref()),
        };
    }

    /// The files that must be read. Those that the store does not have any more are dropped.
    fn unread<'a>(&self, url: &str, found: &[&'a ObjectMeta]) -> Vec<&'a ObjectMeta> {
        let mut read = self.lock();
        let files = read.stores.entry(url.to_owned()).or_default();
        let there: HashSet<&str> = found.iter().map(|it| it.location.as_ref()).collect();
        let before = files.len();
        files.retain(|path, _| there.contains(path.as_str()));
        let has_fewer = files.len() < before;
        let is_unread = |it: &&&ObjectMeta| {
            let known = files.get(it.location.as_ref());
            !known.is_some_and(|known| known.is(it))
        };
        let unread = found.iter().filter(is_unread).copied().collect();
        read.has_changed |= has_fewer;
        unread
    }

    fn check_archives(&self, url: &str, found: &[ObjectMeta]) {
        let sizes: BTreeMap<&str, u64> = found
            .iter()
            .map(|it| (it.location.as_ref(), it.size))
            .collect();
        for (path, file) in self.lock().stores.get_mut(url).into_iter().flatten() {
            file.archive_fault = file.manifest.as_ref().and_then(|manifest| {
                let archive = path.strip_suffix(MANIFEST)?.to_owned()
                    + &archive_name(manifest.is_encrypted);
                archive_fault(manifest, sizes.get(archive.as_str()).copied())
            });
        }
    }

    fn manifests(&self, url: &str) -> Vec<Manifest> {
        let read = self.lock();
        let files = read.stores.get(url).into_iter().flat_map(BTreeMap::values);
        let manifests = files.filter_map(|it| {
            Some(with_fault(it.manifest.clone()?, it.archive_fault.clone()))
        });
        let placeholders = read.placeholders.get(url).into_iter().flatten().cloned();
        let mut manifests: Vec<Manifest> = manifests.chain(placeholders).collect();
        let ids: HashSet<String> = manifests.iter().map(|it| it.id.clone()).collect();
        for manifest in &mut manifests {
            // The operator has deleted the better one.
            let is_gone = |doubt: &mut Doubt| !ids.contains(&doubt.better);
            manifest.doubt.take_if(is_gone);
        }
        manifests
    }
}

impl Store {
    /// All complete backups of the service, also those of its earlier clusters and stores. The oldest
    /// one comes first. A damaged manifest counts as none.
    ///
    /// # Errors
    ///
    /// If the store does not answer.
    pub async fn list(&self) -> Result<Vec<Manifest>, StoreError> {
        let mut manifests = self.look().await?.manifests;
        manifests.retain(|manifest| !manifest.is_placeholder());
        Ok(manifests)
    }

    /// The same, with what is wrong.
    ///
    /// # Errors
    ///
    /// If the present store does not answer.
    pub async fn look(&self) -> Result<Listed, StoreError> {
        let files = self.read_new(SILENT_FOR).await?;
        let mut pins = vec![(None, pins_in(&files))];
        let mut unread = self.not_opened.clone();
        let reading = self.earlier.iter().map(Store::read_earlier);
        for (earlier, read) in self.earlier.iter().zip(join_all(reading).await) {
            let url = &earlier.place.url;
            match read {
                Ok(files) => pins.push((Some(url), pins_in(&files))),
                Err(why) => unread.push((url.clone(), why.to_string())),
            }
        }
        let manifests = self.remembered(&unread);
        // Of a backup that several stores have, only one copy is listed.
        let listed: HashSet<(Option<&String>, &str)> = manifests
            .iter()
            .map(|manifest| (manifest.earlier_store.as_ref(), manifest.id.as_str()))
            .collect();
        for (store, files) in &mut pins {
            files.retain(|file| listed.contains(&(*store, file.pin.backup.as_str())));
        }
        Ok(Listed {
            pins: pins.into_iter().flat_map(|(_, files)| files).collect(),
            halves: Half::all(&files),
            manifests,
            unread,
        })
    }

    /// Asks for the start of a listing.
    ///
    /// # Errors
    ///
    /// If the store refuses it or does not answer.
    pub async fn probe(&self) -> Result<(), StoreError> {
        self.answer(SILENT_FOR, self.store.list(Some(&self.service)).try_next())
            .await
            .map(drop)
    }

    /// What is known without asking the stores, apart from those that cannot be read.
    #[must_use]
    pub fn remembered(&self, unread: &[(String, String)]) -> Vec<Manifest> {
        let mut manifests = self.known.manifests(&self.place.url);
        for earlier in &self.earlier {
            let url = &earlier.place.url;
            if unread.iter().any(|(unread, _)| unread == url) {
                continue;
            }
            let found = self.known.manifests(url).into_iter();
            manifests.extend(found.map(|it| Manifest {
                earlier_store: Some(url.clone()),
                ..it
            }));
        }
        // Somebody may have copied a backup to the present store, or only a part of it.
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

    async fn read_earlier(&self) -> Result<Vec<ObjectMeta>, StoreError> {
        self.look_for_directory(true, EARLIER_SILENT_FOR).await?;
        self.read_new(EARLIER_SILENT_FOR).await
    }

    /// Reads the manifests that are not known yet. Returns all files.
    pub(super) async fn read_new(
        &self,
        silent_for: Duration,
    ) -> Result<Vec<ObjectMeta>, StoreError> {
        let files = self.files(silent_for).await?;
        let is_manifest = |it: &&ObjectMeta| it.location.filename() == Some(MANIFEST);
        let manifests: Vec<&ObjectMeta> = files.iter().filter(is_manifest).collect();
        let url = &self.place.url;
        let unread = self.known.unread(url, &manifests).into_iter().cloned();
        let unread: Vec<ObjectMeta> = unread.collect();
        let reading = stream::iter(unread).map(|found| self.read_file(found, silent_for));
        let reading = reading.buffer_unordered(self.concurrency(READ_AT_ONCE));
        let archived: HashSet<Option<Path>> = reading.try_collect().await?;
        self.known.check_archives(url, &files);
        let mut read = self.known.lock();
        let fault = |path: &Path| {
            if archived.contains(&Some(path.clone())) {
                return Some(
                    "is in an archive storage class, and must be retrieved first",
                );
            }
            let file = read.stores.get(url)?.get(path.as_ref())?;
            file.manifest.is_none().then_some("is damaged")
        };
        let placeholders =
            placeholders::find(&files, fault, |manifest| self.location(manifest));
        read.placeholders.insert(url.clone(), placeholders);
        Ok(files)
    }

    /// Returns the file's path if it is in an archive storage class. It is then read again by each listing.
    async fn read_file(
        &self,
        found: ObjectMeta,
        silent_for: Duration,
    ) -> Result<Option<Path>, StoreError> {
        let manifest = match self.read_manifest(&found.location, silent_for).await {
            Err(error) if is_archived(&error.to_string()) => {
                self.known.note(&self.place.url, &found.location, None);
                return Ok(Some(found.location));
            }
            read => read?,
        };
        let file = manifest.map(|it| File::new(&found, it));
        self.known.note(&self.place.url, &found.location, file);
        Ok(None)
    }

    /// All files of the service. The limit is for one answer: a long list has many.
    async fn files(&self, silent_for: Duration) -> Result<Vec<ObjectMeta>, StoreError> {
        let mut found: BoxStream<'_, _> = self.store.list(Some(&self.service));
        let mut files = Vec::new();
        while let Some(file) = self.answer(silent_for, found.try_next()).await? {
            self.known.lock().heard += 1;
            files.push(file);
        }
        Ok(files)
    }

    /// An answer of the store, if it comes in time.
    pub(super) async fn answer<T>(
        &self,
        within: Duration,
        asked: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        match timeout(within, asked).await {
            Ok(answer) => answer.map_err(|why| self.place.explain(why)),
            Err(_) => Err(StoreError::Silent(self.place.url.clone(), within)),
        }
    }

    /// The outer `None` stands for a file that was deleted meanwhile, the inner one for a damaged one.
    async fn read_manifest(
        &self,
        path: &Path,
        silent_for: Duration,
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
        let text = self.answer(silent_for, reading).await?;
        Ok(text.map(|text| serde_json::from_slice(&text).ok()))
    }

    /// Notes what was written to a manifest. The next look reads it.
    pub(super) fn note(&self, path: &Path, manifest: Option<&Manifest>) {
        let file = manifest.map(|it| File {
            manifest: Some(it.clone()),
            ..File::default()
        });
        self.known.note(&self.place.url, path, file);
    }

    /// What is known of this backup now, or `None` if it was deleted or only a listing can tell.
    ///
    /// # Errors
    ///
    /// If the store does not answer.
    pub async fn read_again(
        &self,
        known: &Manifest,
    ) -> Result<Option<Manifest>, StoreError> {
        if known.is_placeholder() {
            return Ok(None);
        }
        let path = self.folder_of(known).join(MANIFEST);
        let read = self.of(known).read_manifest(&path, SILENT_FOR).await?;
        let archive = self.folder_of(known).join(archive_name(known.is_encrypted));
        let size = async {
            match self.of(known).store.head(&archive).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                found => found.map(|it| Some(it.size)),
            }
        };
        let size = self.of(known).answer(SILENT_FOR, size).await?;
        Ok(read.flatten().map(|it| Manifest {
            doubt: known.doubt.clone(),
            earlier_store: known.earlier_store.clone(),
            ..with_fault(it.clone(), archive_fault(&it, size))
        }))
    }
}
