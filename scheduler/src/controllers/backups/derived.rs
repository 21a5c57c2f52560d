//! Snapshots that are built from a backup. Their id says how, so any scheduler can build the same one again.
//! The newest few are cached on the scheduler's disk, encrypted like backups.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{Context, SHA256};
use etcd_backup::unpacking::Unpacker;
use etcd_backup::{BackupError, Manifest, Store};
use etcd_keys::rewriting::{self, Leases};
use futures_util::TryStreamExt;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::{Backups, NoBackup, taking};

/// Appended to an id for the same data without leases and their keys.
pub(crate) const UNLEASED: &str = "_unleased";
const DIRECTORY: &str = "derived";
/// A diff reads two.
const CACHED: usize = 2;
const EXPIRES_AFTER: Duration = Duration::from_secs(3600);

/// Each with its last use, the oldest first. It is locked during a build.
pub(super) type Cache = Mutex<Vec<(Manifest, Instant)>>;

/// The id of the full backup behind an id, and what follows it.
pub(super) fn split(id: &str) -> (&str, &str) {
    id.split_at(id.find('_').unwrap_or(id.len()))
}

impl Backups {
    fn cache_directory(&self) -> PathBuf {
        self.scratch.directory.join(DIRECTORY)
    }

    pub(super) fn cache_url(&self) -> String {
        format!("file://{}", self.cache_directory().display())
    }

    /// The snapshot for a backup and the suffix of an id. A build continues if the caller goes.
    pub(super) async fn derive(
        self: &Arc<Self>,
        base: Manifest,
        suffix: &str,
    ) -> Result<Manifest, NoBackup> {
        if suffix.is_empty() {
            return Ok(base);
        }
        let (this, id) = (Arc::clone(self), format!("{}{suffix}", base.id));
        let built = tokio::task::spawn_blocking(move || {
            let mut cache = this.derived.blocking_lock();
            let manifest = match cache.iter().position(|it| it.0.id == id) {
                Some(at) => cache.remove(at).0,
                None => this.build(&base, id)?,
            };
            cache.push((manifest.clone(), Instant::now()));
            if cache.len() > CACHED {
                let (oldest, _) = cache.remove(0);
                Handle::current().block_on(async {
                    Ok::<_, NoBackup>(this.store().await?.delete(&oldest).await?)
                })?;
            }
            Ok(manifest)
        });
        built.await.unwrap_or(Err(NoBackup::Crashed))
    }

    /// Empties the cache when it is unused, also of what an earlier scheduler has left.
    pub(super) async fn expire_derived(&self) {
        if let Ok(mut cache) = self.derived.try_lock()
            && cache.iter().all(|(_, used)| used.elapsed() > EXPIRES_AFTER)
        {
            cache.clear();
            let _ = tokio::fs::remove_dir_all(self.cache_directory()).await;
        }
    }

    /// Blocks.
    fn build(&self, base: &Manifest, id: String) -> Result<Manifest, NoBackup> {
        if split(&id).1 != UNLEASED {
            return Err(NoBackup::Unknown(id));
        }
        // Each step reads one copy and writes the next.
        taking::judge_room(&self.cache_directory(), 2 * base.database_bytes)?;
        let runtime = Handle::current();
        let store = runtime.block_on(self.store())?;
        let mut file = self.scratch.file().map_err(BackupError::from)?;
        runtime.block_on(unpack(&store, base, &mut file))?;
        file = rewriting::compact(&file, Leases::Drop, &self.scratch)
            .map_err(BackupError::from)?;
        let manifest = Manifest {
            id,
            content: None,
            verified: None,
            earlier_store: Some(self.cache_url()),
            ..base.clone()
        };
        Ok(runtime.block_on(pack(&store, manifest, file))?)
    }
}

async fn unpack(
    store: &Store,
    manifest: &Manifest,
    file: &mut File,
) -> Result<(), BackupError> {
    let (mut pieces, mut unpacker) =
        (store.read(manifest, 0).await?, Unpacker::default());
    while let Some(piece) = pieces.try_next().await? {
        file.write_all(&unpacker.unpack(&piece)?)?;
    }
    Ok(file.write_all(&unpacker.finish()?)?)
}

/// Stores a database as a snapshot, which ends with its checksum.
async fn pack(
    store: &Store,
    mut manifest: Manifest,
    mut file: File,
) -> Result<Manifest, BackupError> {
    file.rewind()?;
    manifest.database_bytes = file.metadata()?.len() + SHA256.output_len() as u64;
    let (mut writing, mut sum, mut piece) = (
        store.begin_for(&manifest)?,
        Context::new(&SHA256),
        vec![0; 256 << 10],
    );
    while let length @ 1.. = file.read(&mut piece)? {
        sum.update(&piece[..length]);
        writing.put(&piece[..length]).await?;
    }
    writing.put(sum.finish().as_ref()).await?;
    writing.finish(manifest).await
}
