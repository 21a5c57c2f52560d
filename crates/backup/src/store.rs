//! Where backups lie: `SERVICE/CLUSTER/ID/` below the URL of the store.
//!
//! An archive is written first and its manifest last, so a backup that was not finished is never
//! restorable. After a restore, the service is another cluster and has another folder.

use std::io::{Seek, SeekFrom};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetResult, GetResultPayload, ObjectStore, ObjectStoreExt};
use tokio::time::timeout;
use tokio_util::io::ReaderStream;

use crate::archive::Packer;
use crate::catalog::KeyId;
use crate::encryption::{self, Encrypting, Key};
use crate::manifest::Manifest;
use crate::place::Place;
use crate::sandbox::SandboxFiles;
use crate::settings::Settings;
use crate::writing::Destination;
use crate::{Writing, connecting, rclone};

mod copying;
mod folders;
mod forwarding;
mod listing;
mod pins;
mod placeholders;
mod saved_users;
mod segments;
mod state_copies;
mod trial;
mod unfinished_uploads;

pub(crate) use folders::Folders;
pub use listing::{ManifestCache, STORE_RESPONSE_TIMEOUT, StoreListing};
pub use pins::PinFile;
pub use segments::{PackedSegment, Segment};
pub use state_copies::StateCopyId;
pub use unfinished_uploads::UnfinishedUpload;

/// The archive of a backup.
pub const ARCHIVE: &str = "etcd_snapshot.tar.gz";
/// What its name ends with if it is encrypted.
const ENCRYPTED: &str = ".age";
pub(crate) const MANIFEST: &str = "manifest.json";
const ID_FORMAT: &str = "%Y%m%d-%H%M%S";

/// A file is passed on in pieces of so many bytes. What is unpacked of one can be a thousand times as large.
const PIECE_BYTES: usize = 64 << 10;
/// Each read of a file goes to another thread and back, which costs more than to hash one piece.
const READ_BYTES: usize = 8 * PIECE_BYTES;
/// Files that are deleted at once.
const DELETED_AT_ONCE: usize = 8;

/// Why a store cannot do something. No text has a secret.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The URL is wrong.
    #[error("{0}")]
    Url(String),
    /// A setting is wrong, or missing.
    #[error("{0}")]
    Setting(String),
    /// The archive cannot be encrypted or decrypted.
    #[error("{0}")]
    Key(String),
    /// What the store said.
    #[error("{0}")]
    Store(String),
    /// The store is away, or the network to it.
    #[error("{0} did not answer within {1:?}")]
    Silent(String, Duration),
    /// The disk may not be mounted.
    #[error("the directory {} does not exist. Mount its disk, or create the directory", .0.display())]
    NoDirectory(PathBuf),
    /// A restore would not find it, either.
    #[error("the store accepted the backup, but does not show it at {0}")]
    NotFoundAgain(String),
    /// The store has the archive no more, or not as it was written.
    #[error("{0}")]
    Damaged(String),
    /// The archive cannot be read or written.
    #[error("cannot read or write the archive: {0}")]
    Archive(#[from] std::io::Error),
}

/// The backups of one service.
#[derive(Clone)]
pub struct Store {
    store: Arc<dyn ObjectStore>,
    place: Arc<Place>,
    /// The directory of the service, if the store is on a disk.
    directory: Option<PathBuf>,
    folders: Folders,
    service: Path,
    keys: Vec<Key>,
    known: Arc<ManifestCache>,
    /// Where the backups were before. Nothing new is written there.
    earlier: Vec<Store>,
    /// Holds snapshots that were built from backups. It is never listed.
    cache: Option<Box<Store>>,
    /// Their URLs, and why.
    not_opened: Vec<(String, String)>,
    /// Asked before each write and deletion.
    fence: Arc<dyn Fn() -> Result<(), StoreError> + Send + Sync>,
}

impl Store {
    /// Opens a store without connecting to it. `settings` are names and values such as
    /// `AWS_ACCESS_KEY_ID`. Those of other kinds of stores may be among them.
    ///
    /// # Errors
    ///
    /// If the URL is not one of a store, or a setting is wrong or unknown.
    pub fn open(
        url: &str,
        settings: impl IntoIterator<Item = (String, String)>,
        service: &str,
    ) -> Result<Self, StoreError> {
        let connect = |settings| connecting::connect(url, settings);
        Self::open_with(url, settings, service, connect)
    }

    /// Opens the default store of an earlier scheduler. Of the settings, only the keys count.
    ///
    /// # Errors
    ///
    /// If a key is wrong.
    pub fn open_sandbox(
        url: &str,
        files: SandboxFiles,
        settings: impl IntoIterator<Item = (String, String)>,
        service: &str,
    ) -> Result<Self, StoreError> {
        Self::open_with(url, settings, service, |_| {
            Ok((Arc::new(files), Folders::None))
        })
    }

    fn open_with(
        url: &str,
        settings: impl IntoIterator<Item = (String, String)>,
        service: &str,
        connect: impl FnOnce(Settings) -> Result<(Arc<dyn ObjectStore>, Folders), StoreError>,
    ) -> Result<Self, StoreError> {
        let settings: Settings = settings.into_iter().collect();
        let keys = encryption::keys(&settings)?;
        let place = Arc::new(Place::new(url, &settings));
        let (store, folders) = connect(settings)?;
        let service = service.trim_matches('/').replace('/', "__");
        Ok(Store {
            store,
            place,
            directory: match &folders {
                Folders::Disk(root) => Some(root.join(&service)),
                Folders::None | Folders::Rclone(_) => None,
            },
            folders,
            service: Path::from(service),
            keys,
            known: Arc::default(),
            earlier: Vec::new(),
            cache: None,
            not_opened: Vec::new(),
            fence: Arc::new(|| Ok(())),
        })
    }

    /// The same store, which starts a write or deletion only if `check` passes.
    #[must_use]
    pub fn fenced(
        self,
        check: impl Fn() -> Result<(), StoreError> + Send + Sync + 'static,
    ) -> Self {
        Store {
            fence: Arc::new(check),
            ..self
        }
    }

    /// For tests, which put a stand-in for a slow or full store around the real one.
    #[doc(hidden)]
    #[must_use]
    pub fn with_layer(
        self,
        layer: impl FnOnce(Arc<dyn ObjectStore>) -> Arc<dyn ObjectStore>,
    ) -> Self {
        Store {
            store: layer(self.store),
            ..self
        }
    }

    /// The same store, with what was read of it before.
    #[must_use]
    pub fn knowing(self, known: &Arc<ManifestCache>) -> Self {
        let known = Arc::clone(known);
        Store { known, ..self }
    }

    /// The same store, with the backups of an earlier one beside its own, if it can be opened.
    #[must_use]
    pub fn beside(mut self, url: &str, earlier: Result<Store, StoreError>) -> Self {
        match earlier {
            Ok(store) => self.earlier.push(store.knowing(&self.known)),
            Err(why) => self.not_opened.push((url.to_owned(), why.to_string())),
        }
        self
    }

    /// The same store, which reads manifests with the URL of `cache` from there.
    #[must_use]
    pub fn with_cache(self, cache: Store) -> Self {
        Store {
            cache: Some(Box::new(cache)),
            ..self
        }
    }

    /// Looks whether the directory is there, if the store is on a disk. A disk that is not mounted
    /// must not look like an empty store.
    ///
    /// # Errors
    ///
    /// If it is not there. If the service has backups in it, its own folder must be there, too.
    pub async fn look_for_directory(
        &self,
        has_backups: bool,
        within: Duration,
    ) -> Result<(), StoreError> {
        let Some(service) = &self.directory else {
            return Ok(());
        };
        let all = service.parent().unwrap_or(service);
        let wanted = if has_backups { service } else { all };
        // A disk of the network may be away.
        match timeout(within, tokio::fs::metadata(wanted)).await {
            Ok(Ok(found)) if found.is_dir() => Ok(()),
            Ok(_) => Err(StoreError::NoDirectory(wanted.to_owned())),
            Err(_) => Err(StoreError::Silent(self.place.url.clone(), within)),
        }
    }

    /// How many requests of one job may run at once. With `rclone`, each is a process of over 20 MB.
    #[must_use]
    pub fn concurrency(&self, wanted: usize) -> usize {
        if self.place.url.starts_with(rclone::SCHEME) {
            wanted.min(2)
        } else {
            wanted
        }
    }

    /// The store that has this backup.
    fn of(&self, manifest: &Manifest) -> &Store {
        let url = manifest.earlier_store.as_ref();
        let mut earlier = self.earlier.iter().chain(self.cache.as_deref());
        earlier
            .find(|it| Some(&it.place.url) == url)
            .unwrap_or(self)
    }

    fn folder(&self, cluster_id: &str, id: &str) -> Path {
        self.service.clone().join(cluster_id).join(id)
    }

    /// The directory of the service, if the store is on a disk.
    #[must_use]
    pub fn directory(&self) -> Option<&std::path::Path> {
        self.directory.as_deref()
    }

    /// Where an archive is: a path, or a URL.
    #[must_use]
    pub fn location(&self, manifest: &Manifest) -> String {
        let store = self.of(manifest);
        match &store.directory {
            Some(directory) => {
                let directory = directory.join(&manifest.cluster_id).join(&manifest.id);
                directory.join(name(manifest)).display().to_string()
            }
            None => store.place.url_of(&self.archive_of(manifest)),
        }
    }

    fn folder_of(&self, manifest: &Manifest) -> Path {
        self.folder(&manifest.cluster_id, &manifest.id)
    }

    fn archive_of(&self, manifest: &Manifest) -> Path {
        self.folder_of(manifest).join(name(manifest))
    }

    /// Begins a backup of a snapshot of this length.
    ///
    /// # Errors
    ///
    /// If the key for it is wrong.
    pub fn begin(
        &self,
        cluster_id: &str,
        begun_at_ms: u64,
        length: u64,
    ) -> Result<Writing, StoreError> {
        let packer = Packer::new(length, begun_at_ms / 1000)?;
        self.begin_in(self.folder(cluster_id, &id(begun_at_ms)), Some(packer))
    }

    /// Begins the archive that a manifest describes, in the store that it names.
    ///
    /// # Errors
    ///
    /// If the key for it is wrong.
    pub fn begin_for(&self, manifest: &Manifest) -> Result<Writing, StoreError> {
        let packer = Packer::new(manifest.database_bytes, manifest.begun_at_ms / 1000)?;
        self.of(manifest)
            .begin_in(self.folder_of(manifest), Some(packer))
    }

    /// Without a packer, the data is an archive already.
    fn begin_in(
        &self,
        folder: Path,
        packer: Option<Packer>,
    ) -> Result<Writing, StoreError> {
        (self.fence)()?;
        let directory = self.directory.clone().map(|mut directory| {
            let below_service = folder.parts().skip(self.service.parts().count());
            directory.extend(below_service.map(|part| part.as_ref().to_owned()));
            directory
        });
        Ok(Writing::new(
            Destination {
                store: Arc::clone(&self.store),
                store_location: Arc::clone(&self.place),
                folder,
                folder_layout: self.folders.clone(),
                fence: Arc::clone(&self.fence),
            },
            directory,
            packer,
            self.keys.last().map(Encrypting::new).transpose()?,
        ))
    }

    /// Reads an archive from this byte on. All of it is compared with the manifest, and the stream fails before its
    /// last piece if they differ. Nothing may be used until it has ended.
    ///
    /// # Errors
    ///
    /// If the store does not answer, or does not have it.
    pub async fn read(
        &self,
        manifest: &Manifest,
        from: u64,
    ) -> Result<BoxStream<'static, Result<Bytes, StoreError>>, StoreError> {
        if let Some(why) = manifest
            .verification_error()
            .filter(|_| manifest.is_placeholder())
        {
            return Err(StoreError::Store(format!("backup {}: {why}", manifest.id)));
        }
        let path = self.archive_of(manifest);
        let (store, place) = (&self.of(manifest).store, &self.of(manifest).place);
        let found = store.get(&path).await.map_err(|why| not_read(place, why))?;
        let mut pieces = pieces(found, Arc::clone(place))?;
        if manifest.is_encrypted {
            let has_key = manifest
                .key_id
                .is_some_and(|id| self.key_ids().contains(&id));
            pieces = match encryption::decrypted(pieces, self.required_keys()?).await {
                Err(StoreError::Key(_)) if has_key => {
                    return Err(StoreError::Damaged(
                        "the header of the encrypted archive is damaged".to_owned(),
                    ));
                }
                decrypted => decrypted?,
            };
        }
        let mut left_out = from;
        let rest = crate::checked_stream::verified_stream(pieces, manifest).map_ok(
            move |mut piece| {
                let limit = usize::try_from(left_out).unwrap_or(usize::MAX);
                let out = piece.len().min(limit);
                left_out -= out as u64;
                piece.split_off(out)
            },
        );
        Ok(rest.boxed())
    }

    /// The keys that decrypt. The last one also encrypts.
    #[must_use]
    pub fn key_ids(&self) -> Vec<KeyId> {
        self.keys.iter().map(encryption::key_id).collect()
    }

    fn required_keys(&self) -> Result<&[Key], StoreError> {
        let missing = "the backup is encrypted, and AGE_SECRET_KEY is not set";
        let keys = Some(&self.keys[..]).filter(|keys| !keys.is_empty());
        keys.ok_or_else(|| StoreError::Key(missing.to_owned()))
    }

    /// Writes down what is newly known of a backup.
    ///
    /// # Errors
    ///
    /// If the store refuses it or does not answer.
    pub async fn update(&self, manifest: &Manifest) -> Result<(), StoreError> {
        if manifest.is_placeholder() {
            return Ok(());
        }
        let store = self.of(manifest);
        let folder = self.folder_of(manifest);
        (store.fence)()?;
        let put = put_manifest(&*store.store, &folder, manifest);
        store
            .with_response_timeout(STORE_RESPONSE_TIMEOUT, put)
            .await?;
        store.update_cache(&folder.join(MANIFEST), Some(manifest));
        Ok(())
    }

    /// Writes a small object, to see whether the store takes backups.
    ///
    /// # Errors
    ///
    /// If the store refuses it or does not answer.
    pub async fn try_writing(&self) -> Result<(), StoreError> {
        (self.fence)()?;
        let path = self.service.clone().join("write-test");
        self.with_response_timeout(
            STORE_RESPONSE_TIMEOUT,
            self.store.put(&path, "test".into()),
        )
        .await?;
        // Some stores allow no deletion.
        let _ = self.remove(path).await;
        Ok(())
    }

    /// Deletes a backup. The archive goes first: one without a manifest would be kept for a repair.
    ///
    /// # Errors
    ///
    /// If the store refuses it or does not answer.
    pub async fn delete(&self, manifest: &Manifest) -> Result<(), StoreError> {
        self.delete_with_pins(manifest, &[]).await
    }

    /// Deletes a backup and its pin files. Those go after the archive, so that a failure leaves no backup unpinned, and
    /// before the manifest, without which no listing shows them.
    ///
    /// # Errors
    ///
    /// If the store refuses it or does not answer.
    pub async fn delete_with_pins(
        &self,
        manifest: &Manifest,
        pins: &[PinFile],
    ) -> Result<(), StoreError> {
        let store = self.of(manifest);
        let manifest_file = self.folder_of(manifest).join(MANIFEST);
        store.remove(self.archive_of(manifest)).await?;
        for file in pins {
            self.delete_pin(manifest, file).await?;
        }
        store.remove(manifest_file.clone()).await?;
        store.update_cache(&manifest_file, None);
        store.folders.remove(&self.folder_of(manifest)).await;
        Ok(())
    }

    async fn remove(&self, path: Path) -> Result<(), StoreError> {
        (self.fence)()?;
        let deleting = async {
            match self.store.delete(&path).await {
                // Somebody else was faster.
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                deleted => deleted,
            }
        };
        self.with_response_timeout(STORE_RESPONSE_TIMEOUT, deleting)
            .await
    }
}

/// Reads a small file. `GetResult::bytes` fails unless the store has announced the length, which our `rclone` store does not.
async fn read_whole(found: GetResult) -> object_store::Result<Bytes> {
    object_store::collect_bytes(found.into_stream(), None).await
}

/// What the store sends of an archive.
fn pieces(
    found: GetResult,
    place: Arc<Place>,
) -> Result<BoxStream<'static, Result<Bytes, StoreError>>, StoreError> {
    Ok(match found.payload {
        GetResultPayload::File(mut file, _) => {
            file.seek(SeekFrom::Start(found.range.start))?;
            let file = tokio::fs::File::from_std(file);
            let in_pieces = |read: Bytes| {
                let starts = (0..read.len()).step_by(PIECE_BYTES);
                stream::iter(starts.map(move |start| {
                    Ok(read.slice(start..read.len().min(start + PIECE_BYTES)))
                }))
            };
            let reads = ReaderStream::with_capacity(file, READ_BYTES);
            reads.map_ok(in_pieces).try_flatten().boxed()
        }
        GetResultPayload::Stream(pieces) => {
            pieces.map_err(move |why| not_read(&place, why)).boxed()
        }
    })
}

/// Why there is no archive, or no more of it.
fn not_read(place: &Place, why: object_store::Error) -> StoreError {
    match why {
        object_store::Error::NotFound { .. } => {
            StoreError::Damaged("the store has no archive of it".to_owned())
        }
        why => place.explain(why),
    }
}

pub(crate) fn archive_name(is_encrypted: bool) -> String {
    format!("{ARCHIVE}{}", if is_encrypted { ENCRYPTED } else { "" })
}

fn name(manifest: &Manifest) -> String {
    archive_name(manifest.is_encrypted)
}

pub(crate) async fn put_manifest(
    store: &dyn ObjectStore,
    folder: &Path,
    manifest: &Manifest,
) -> object_store::Result<()> {
    // This is plain data, so creating the JSON cannot fail.
    let text = serde_json::to_vec_pretty(manifest).unwrap_or_default();
    store
        .put(&folder.clone().join(MANIFEST), text.into())
        .await?;
    Ok(())
}

/// The id of a backup that was begun at this time: `20261218-013844`.
#[must_use]
pub fn id(at_ms: u64) -> String {
    crate::utc::date_time(at_ms).strftime(ID_FORMAT).to_string()
}

#[cfg(test)]
mod tests;
