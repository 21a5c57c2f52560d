//! Builds snapshots that are derived from a full backup, such as recovery points. The ID of such a
//! snapshot describes how it is built, so any scheduler can build the same snapshot again. The most
//! recently used ones are cached on the scheduler's disk, encrypted like backups.

mod history;
pub(crate) mod resolution;
mod saved_users;

use std::fs::File;
use std::io::{Read, Seek};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest;
use aws_lc_rs::digest::SHA256;
use bytes::Bytes;
use etcd_api::backup_id;
use etcd_backup::catalog::{Defect, RecoveryPoint};
use etcd_backup::{Manifest, Store, StoreError};
use etcd_keys::changes::ChangeLog;
use etcd_keys::rewriting::Rewritten;
use etcd_keys::{Database, ReadFilter, rewriting};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use tokio::runtime::Handle;
use tokio::time::Instant;

use self::resolution::ResolvedSnapshot;
use crate::environment::Environment;
use crate::error::{BackupError, KeyspaceError};
use crate::jobs::Job;
use crate::keyspace::{DatabaseStream, KeyReader};
use crate::recorder::Recorder;
use crate::repository::Repository;
use parking_lot::{Mutex, MutexGuard};

/// How many built snapshots are cached. A diff of two recovery points needs two.
const MAX_CACHED_SNAPSHOTS: usize = 2;
const CACHE_TTL: Duration = Duration::from_secs(3600);

/// How many times building a recovery point is attempted. Each attempt marks the damaged file that
/// it finds, so the next attempt uses other files or reports the gap.
const MAX_BUILD_ATTEMPTS: usize = 4;

#[derive(Default)]
pub(crate) struct Cache {
    /// The cached snapshots with the time of their last use, least recently used first.
    built: Mutex<Vec<(Manifest, Instant)>>,
    build_lock: tokio::sync::Mutex<()>,
}

impl Cache {
    fn entries(&self) -> MutexGuard<'_, Vec<(Manifest, Instant)>> {
        self.built.lock()
    }

    fn get(&self, id: &str) -> Option<Manifest> {
        let mut built = self.entries();
        let at = built.iter().position(|it| it.0.id == id)?;
        let (manifest, _) = built.remove(at);
        built.push((manifest.clone(), Instant::now()));
        Some(manifest)
    }
}

pub(crate) struct Snapshots {
    env: Arc<Environment>,
    pub(crate) repository: Arc<Repository>,
    recorder: Arc<Recorder>,
    pub(crate) keys: Arc<KeyReader>,
    cache: Cache,
}

impl Snapshots {
    pub(crate) fn new(
        repository: Arc<Repository>,
        recorder: Arc<Recorder>,
        keys: Arc<KeyReader>,
    ) -> Self {
        Snapshots {
            env: Arc::clone(&repository.env),
            repository,
            recorder,
            keys,
            cache: Cache::default(),
        }
    }

    /// Resolves `id` to a manifest whose archive exists, and builds the archive first if necessary.
    /// The build continues even if the caller's future is dropped.
    pub(crate) async fn find_or_build(
        self: &Arc<Self>,
        id: &str,
        job: &Job,
    ) -> Result<Manifest, BackupError> {
        job.wait_for(self.repository.fetch_with_priority(id)).await;
        self.list_if_needed(id).await?;
        self.find_or_build_listed(id, job).await
    }

    /// Like [`Self::find_or_build`], but without listing the store, for a caller that has just listed it.
    pub(crate) async fn find_or_build_listed(
        self: &Arc<Self>,
        id: &str,
        job: &Job,
    ) -> Result<Manifest, BackupError> {
        let mut attempts = 1..MAX_BUILD_ATTEMPTS;
        loop {
            let resolved = self.resolve_listed(id).await?;
            let has_alternatives = backup_id::is_recovery_point(&resolved.manifest.id);
            match Box::pin(self.build_if_needed(resolved, job.clone())).await {
                Err(BackupError::DamagedSegment { .. } | BackupError::Damaged { .. })
                    if has_alternatives && attempts.next().is_some() => {}
                found => return found,
            }
        }
    }

    /// Returns the cached snapshot `id`. Snapshots that were encrypted with a key which is no
    /// longer available are evicted first.
    fn cached(&self, id: &str) -> Option<Manifest> {
        let catalog = self.repository.catalog();
        self.cache
            .entries()
            .retain(|(built, _)| catalog.defect(built) != Some(Defect::MissingKey));
        self.cache.get(id)
    }

    async fn build_if_needed(
        self: &Arc<Self>,
        inputs: ResolvedSnapshot,
        job: Job,
    ) -> Result<Manifest, BackupError> {
        let (this, unbuilt_manifest) = (Arc::clone(self), inputs.manifest.clone());
        if unbuilt_manifest.id == inputs.point.base.id
            || !unbuilt_manifest.archive_sha256.is_empty()
        {
            return Ok(unbuilt_manifest);
        }
        let built = tokio::task::spawn_blocking(move || {
            let _guard = this.cache.build_lock.blocking_lock();
            match this.cache.get(&unbuilt_manifest.id) {
                Some(cached) => Ok(cached),
                None => this.build(&inputs, unbuilt_manifest, &job),
            }
        });
        built.await.unwrap_or(Err(BackupError::Crashed))
    }

    /// Deletes the snapshot cache when none of its entries has been used recently, including files
    /// that an earlier scheduler has left. Also deletes the saved users that no restore needs any
    /// more.
    pub(crate) async fn expire_snapshot_cache(&self) {
        self.expire_saved_users().await;
        let Ok(_guard) = self.cache.build_lock.try_lock() else {
            return;
        };
        let is_empty = {
            let mut built = self.cache.entries();
            if built.iter().all(|(_, used)| used.elapsed() > CACHE_TTL) {
                built.clear();
            }
            built.is_empty()
        };
        if is_empty {
            let _ = tokio::fs::remove_dir_all(self.repository.cache_directory()).await;
        }
    }

    /// Builds the snapshot that `inputs` describes, and adds it to the cache. Blocks the calling
    /// thread.
    fn build(
        &self,
        inputs: &ResolvedSnapshot,
        mut unbuilt_manifest: Manifest,
        job: &Job,
    ) -> Result<Manifest, BackupError> {
        let (runtime, base) = (Handle::current(), &inputs.point.base);
        self.check_cache_space(base.database_bytes)?;
        let store = runtime.block_on(self.repository.store())?;
        let changes = if backup_id::is_recovery_point(&unbuilt_manifest.id) {
            Some(runtime.block_on(self.read_change_log(
                &store,
                base,
                &inputs.point,
                job,
            ))?)
        } else {
            None
        };
        let users = inputs
            .users_saved_at_ms
            .map(|at_ms| runtime.block_on(self.read_users(&store, at_ms)));
        let users = users.transpose()?;
        let mut file = runtime.block_on(self.repository.unpack_to_scratch(base, job))?;
        Rewritten {
            file,
            keys_with_unknown_ttl: unbuilt_manifest.keys_with_unknown_ttl,
        } = rewriting::rewrite(
            &file,
            changes.as_ref(),
            inputs.leases,
            users.as_ref(),
            &self.env.disk.scratch,
        )
        .map_err(StoreError::from)?;
        let manifest = runtime.block_on(pack(&store, unbuilt_manifest, file, job))?;
        let evicted = {
            let mut built = self.cache.entries();
            built.push((manifest.clone(), Instant::now()));
            (built.len() > MAX_CACHED_SNAPSHOTS).then(|| built.remove(0).0)
        };
        #[expect(clippy::disallowed_methods, reason = "a cached snapshot is no backup")]
        if let Some(oldest) = evicted {
            runtime.block_on(store.delete(&oldest))?;
        }
        Ok(manifest)
    }

    /// Checks that the cache's disk has space for two copies of the database, because each step of
    /// a build reads one copy while it writes the next.
    pub(crate) fn check_cache_space(
        &self,
        database_bytes: u64,
    ) -> Result<(), BackupError> {
        let needed = 2 * database_bytes;
        self.env
            .disk
            .check_space(&self.repository.cache_directory(), needed)
    }

    async fn read_change_log(
        &self,
        store: &Store,
        base: &Manifest,
        point: &RecoveryPoint,
        job: &Job,
    ) -> Result<ChangeLog, BackupError> {
        let log = ChangeLog::new(point.revision, &self.env.disk.scratch);
        let mut log = log.map_err(StoreError::from)?;
        let mut batches = pin!(self.repository.read_batches(
            store,
            &base.cluster_id,
            point.segments.clone()
        ));
        while let Some((_, batch)) = batches.next().await {
            job.report_progress();
            log.add(batch?).map_err(StoreError::from)?;
            self.check_cache_space(base.database_bytes + log.bytes())?;
        }
        Ok(log)
    }

    /// Returns the manifest of the backup `id`, and a stream of its archive that starts at the byte
    /// offset `offset`.
    ///
    /// # Errors
    ///
    /// Fails if the backup does not exist, or the store does not respond.
    pub(crate) async fn read(
        self: &Arc<Self>,
        id: &str,
        offset: u64,
        job: &Job,
    ) -> Result<(Manifest, BoxStream<'static, Result<Bytes, StoreError>>), BackupError>
    {
        let manifest = self.find_or_build(id, job).await?;
        let chunks = self.repository.read_archive(&manifest, offset).await?;
        Ok((manifest, chunks))
    }

    /// Reads the wanted keys of the backup or recovery point `id`.
    ///
    /// # Errors
    ///
    /// Fails if the backup does not exist or cannot be read.
    pub(crate) async fn read_backup_keys(
        self: &Arc<Self>,
        id: &str,
        filter: &ReadFilter,
        job: &Job,
    ) -> Result<Database, KeyspaceError> {
        let _guard = self.keys.acquire_read_lock(job).await;
        job.set_step(match backup_id::is_recovery_point(id) {
            true => format!("building {id} from a full backup and segments"),
            false => format!("waiting for the store to send backup {id}"),
        });
        let (manifest, chunks) = self.read(id, 0, job).await?;
        let stream = DatabaseStream {
            name: format!("backup {}", manifest.id),
            total_bytes: manifest.archive_bytes,
            is_archive: true,
            pieces: chunks.map_err(|why| BackupError::from(why).into()).boxed(),
        };
        self.keys.read_keys(stream, filter, job).await
    }
}

/// Writes a database file to `store` in etcd's snapshot format, which is the database followed by
/// its SHA-256 checksum.
async fn pack(
    store: &Store,
    mut manifest: Manifest,
    mut file: File,
    job: &Job,
) -> Result<Manifest, StoreError> {
    file.rewind()?;
    manifest.database_bytes = file.metadata()?.len() + SHA256.output_len() as u64;
    let (mut writing, mut sum, mut chunk) = (
        store.begin_for(&manifest)?,
        digest::Context::new(&SHA256),
        vec![0; 256 << 10],
    );
    while let length @ 1.. = file.read(&mut chunk)? {
        job.report_progress();
        sum.update(&chunk[..length]);
        writing.put(&chunk[..length]).await?;
    }
    writing.put(sum.finish().as_ref()).await?;
    writing.finish(manifest).await
}
