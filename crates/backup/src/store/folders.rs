//! Removes the empty folders of deleted backups. They slow down listings on WebDAV, which needs one
//! request for each folder.

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Duration;

use object_store::path::Path;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use super::{ID_FORMAT, STORE_RESPONSE_TIMEOUT, Store, StoreError};
use crate::rclone::Rclone;

/// The age below which an empty folder is left alone. It may belong to a running upload, whose file
/// some servers show only once it is complete.
const MIN_AGE_MS: u64 = 24 * 3600 * 1000;

/// The time budget of one call of `remove_empty_folders`. With `rclone`, each removal starts a
/// process, and the verification of a new backup waits for the removals.
const CLEANUP_TIME_LIMIT: Duration = Duration::from_secs(20);

/// How to list and remove the folders of a store, which `object_store` cannot do.
#[derive(Clone)]
pub(crate) enum Folders {
    /// An object store has no real folders, only object names that contain slashes.
    None,
    /// A store on a local disk, with its root directory.
    Disk(PathBuf),
    Rclone(Rclone),
}

fn disk_path(root: &std::path::Path, folder: &Path) -> PathBuf {
    root.join(folder.as_ref())
}

fn names_in(directory: &std::path::Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}

impl Folders {
    /// Removes a folder if it is empty, and returns whether it was removed. A failure is not an
    /// error, because a leftover folder loses no data.
    pub(crate) async fn remove(&self, folder: &Path) -> bool {
        let removal = async {
            match self {
                Folders::None => false,
                Folders::Disk(root) => {
                    tokio::fs::remove_dir(disk_path(root, folder)).await.is_ok()
                }
                Folders::Rclone(rclone) => rclone.remove_folder(folder).await.is_ok(),
            }
        };
        timeout(STORE_RESPONSE_TIMEOUT, removal)
            .await
            .unwrap_or(false)
    }

    /// Lists the folders of backups, `CLUSTER/ID`, below the folder of a service.
    async fn list_backup_folders(
        &self,
        service_folder: &Path,
    ) -> object_store::Result<Vec<Path>> {
        match self {
            Folders::None => Ok(Vec::new()),
            Folders::Disk(root) => {
                let (directory, service_folder) =
                    (disk_path(root, service_folder), service_folder.clone());
                let listing = spawn_blocking(move || {
                    let mut folders = Vec::new();
                    for cluster in names_in(&directory) {
                        for id in names_in(&directory.join(&cluster)) {
                            folders.push(
                                service_folder.clone().join(cluster.as_str()).join(id),
                            );
                        }
                    }
                    folders
                });
                Ok(listing.await?)
            }
            Folders::Rclone(rclone) => rclone.subfolders(service_folder).await,
        }
    }
}

impl Store {
    /// Removes some of the empty folders that releases before 2.0.0 have left. Returns whether there may be more.
    ///
    /// # Errors
    ///
    /// If the store does not list its folders.
    pub async fn remove_empty_folders(&self, now_ms: u64) -> Result<bool, StoreError> {
        let manifests = self.cached_manifests(&[]);
        let in_use: HashSet<Path> = manifests
            .iter()
            .map(|manifest| self.folder_of(manifest))
            .collect();
        let is_old = |folder: &Path| {
            let id = folder.filename().unwrap_or_default();
            crate::utc::parse_ms(ID_FORMAT, id)
                .is_some_and(|begun_ms| begun_ms + MIN_AGE_MS < now_ms)
        };
        let mut folders = self
            .with_response_timeout(
                STORE_RESPONSE_TIMEOUT,
                self.folders.list_backup_folders(&self.service),
            )
            .await?;
        folders.retain(|folder| is_old(folder) && !in_use.contains(folder));
        let started = Instant::now();
        let mut has_removed = false;
        for folder in &folders {
            if started.elapsed() > CLEANUP_TIME_LIMIT {
                return Ok(has_removed);
            }
            (self.fence)()?;
            has_removed |= self.folders.remove(folder).await;
        }
        Ok(false)
    }
}
