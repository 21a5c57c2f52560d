//! Snapshots that are built from a backup. Their id says how, so any scheduler can build the same one again.
//! The newest few are cached on the scheduler's disk, encrypted like backups.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{Context, SHA256};
use etcd_api::backup_id::{self, Point, UNLEASED};
use etcd_backup::unpacking::Unpacker;
use etcd_backup::{BackupError, Manifest, Store};
use etcd_keys::changes::ChangeLog;
use etcd_keys::rewriting::{self, Leases, Rewritten};
use futures_util::{StreamExt, TryStreamExt};
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::continuous::Moment;
use super::{Backups, NoBackup};

const DIRECTORY: &str = "derived";
/// A diff reads two.
const CACHED: usize = 2;
const EXPIRES_AFTER: Duration = Duration::from_secs(3600);

/// Each attempt marks what it found damaged, and the next one takes another way or names the gap.
const ATTEMPTS: usize = 4;

#[derive(Default)]
pub(super) struct Cache {
    /// Each with its last use, the oldest first.
    built: std::sync::Mutex<Vec<(Manifest, Instant)>>,
    building: Mutex<()>,
}

impl Cache {
    fn built(&self) -> MutexGuard<'_, Vec<(Manifest, Instant)>> {
        self.built.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn get(&self, id: &str) -> Option<Manifest> {
        let mut built = self.built();
        let at = built.iter().position(|it| it.0.id == id)?;
        let (manifest, _) = built.remove(at);
        built.push((manifest.clone(), Instant::now()));
        Some(manifest)
    }
}

/// What a snapshot is built from.
struct Inputs {
    base: Manifest,
    moment: Option<Moment>,
    leases: Leases,
}

impl Backups {
    fn cache_directory(&self) -> PathBuf {
        self.scratch.directory.join(DIRECTORY)
    }

    pub(super) fn cache_url(&self) -> String {
        format!("file://{}", self.cache_directory().display())
    }

    /// The manifest of any id. It builds nothing, so a snapshot that is not cached has no archive yet.
    pub(super) async fn describe(
        self: &Arc<Self>,
        store: &Store,
        id: &str,
    ) -> Result<Manifest, NoBackup> {
        let inputs = match self.inputs(store, id).await {
            Err(NoBackup::DamagedSegment { .. }) => self.inputs(store, id).await?,
            inputs => inputs?,
        };
        let unbuilt = self.unbuilt(&inputs);
        Ok(self.derived.get(&unbuilt.id).unwrap_or(unbuilt))
    }

    /// The manifest of any id, with its archive. A build continues if the caller goes.
    pub(super) async fn find(
        self: &Arc<Self>,
        store: &Store,
        id: &str,
    ) -> Result<Manifest, NoBackup> {
        let mut attempts = 1..ATTEMPTS;
        loop {
            let found = async { self.derive(self.inputs(store, id).await?).await };
            match Box::pin(found).await {
                Err(NoBackup::DamagedSegment { .. } | NoBackup::Damaged { .. })
                    if backup_id::is_moment(id) && attempts.next().is_some() => {}
                found => return found,
            }
        }
    }

    async fn inputs(
        self: &Arc<Self>,
        store: &Store,
        id: &str,
    ) -> Result<Inputs, NoBackup> {
        let (backup, point, leases) =
            backup_id::parse(id).ok_or_else(|| NoBackup::Unknown(id.to_owned()))?;
        let (base, moment) = match point {
            Some(point) => {
                let (base, moment) =
                    Box::pin(self.moment_at(store, backup, point)).await?;
                (base, Some(moment))
            }
            None => (self.find_full(store, backup).await?, None),
        };
        Ok(Inputs {
            base,
            moment,
            leases,
        })
    }

    fn unbuilt(
        &self,
        Inputs {
            base,
            moment,
            leases,
        }: &Inputs,
    ) -> Manifest {
        let mut manifest = base.clone();
        if let Some(moment) = moment {
            manifest.id = Point::Revision(moment.revision).id(&base.id);
            (manifest.revision, manifest.doubt) = (moment.revision, None);
            (manifest.begun_at_ms, manifest.ended_at_ms) = (moment.at_ms, moment.at_ms);
        }
        if *leases == Leases::Drop {
            manifest.id += UNLEASED;
        }
        if manifest.id != base.id {
            (manifest.content, manifest.verified) = (None, None);
            (manifest.archive_bytes, manifest.archive_sha256) = (0, String::new());
            manifest.earlier_store = Some(self.cache_url());
        }
        manifest
    }

    async fn derive(self: &Arc<Self>, inputs: Inputs) -> Result<Manifest, NoBackup> {
        let (this, unbuilt) = (Arc::clone(self), self.unbuilt(&inputs));
        if unbuilt.id == inputs.base.id {
            return Ok(unbuilt);
        }
        if let Some(cached) = self.derived.get(&unbuilt.id) {
            return Ok(cached);
        }
        let built = tokio::task::spawn_blocking(move || {
            let _alone = this.derived.building.blocking_lock();
            match this.derived.get(&unbuilt.id) {
                Some(cached) => Ok(cached),
                None => this.build(&inputs, unbuilt),
            }
        });
        built.await.unwrap_or(Err(NoBackup::Crashed))
    }

    /// Empties the cache when it is unused, also of what an earlier scheduler has left.
    pub(super) async fn expire_derived(&self) {
        let Ok(_alone) = self.derived.building.try_lock() else {
            return;
        };
        let is_empty = {
            let mut built = self.derived.built();
            if built.iter().all(|(_, used)| used.elapsed() > EXPIRES_AFTER) {
                built.clear();
            }
            built.is_empty()
        };
        if is_empty {
            let _ = tokio::fs::remove_dir_all(self.cache_directory()).await;
        }
    }

    /// Blocks.
    fn build(
        &self,
        inputs: &Inputs,
        mut unbuilt: Manifest,
    ) -> Result<Manifest, NoBackup> {
        let (runtime, base) = (Handle::current(), &inputs.base);
        self.judge_room_for(base, 0)?;
        let store = runtime.block_on(self.store())?;
        let changes = inputs.moment.as_ref();
        let changes = changes.map(|it| runtime.block_on(self.changes(&store, base, it)));
        let changes = changes.transpose()?;
        let mut file = runtime.block_on(self.unpack_to_scratch(base))?;
        Rewritten {
            file,
            keys_with_unknown_ttl: unbuilt.keys_with_unknown_ttl,
        } = rewriting::rewrite(&file, changes.as_ref(), inputs.leases, &self.scratch)
            .map_err(BackupError::from)?;
        let manifest = runtime.block_on(pack(&store, unbuilt, file))?;
        let evicted = {
            let mut built = self.derived.built();
            built.push((manifest.clone(), Instant::now()));
            (built.len() > CACHED).then(|| built.remove(0).0)
        };
        if let Some(oldest) = evicted {
            runtime.block_on(store.delete(&oldest))?;
        }
        Ok(manifest)
    }

    /// The database of a full backup, in an unnamed temporary file. Blocks.
    pub(super) async fn unpack_to_scratch(
        &self,
        backup: &Manifest,
    ) -> Result<File, NoBackup> {
        self.check_space(&self.scratch.directory, backup.database_bytes)?;
        let mut file = self.scratch.file().map_err(BackupError::from)?;
        let Err(why) = unpack(&self.store().await?, backup, &mut file).await else {
            return Ok(file);
        };
        if self.is_damaged(backup).await {
            return Err(NoBackup::Damaged {
                id: backup.id.clone(),
                why: why.to_string(),
            });
        }
        Err(why.into())
    }

    /// Each step reads one copy and writes the next.
    fn judge_room_for(&self, base: &Manifest, change_bytes: u64) -> Result<(), NoBackup> {
        let needed = 2 * (base.database_bytes + change_bytes);
        self.check_space(&self.cache_directory(), needed)
    }

    async fn changes(
        &self,
        store: &Store,
        base: &Manifest,
        moment: &Moment,
    ) -> Result<ChangeLog, NoBackup> {
        let log = ChangeLog::new(moment.revision, &self.scratch);
        let mut log = log.map_err(BackupError::from)?;
        let mut batches =
            pin!(self.batches(store, &base.cluster_id, moment.segments.clone()));
        while let Some((_, batch)) = batches.next().await {
            log.add(batch?).map_err(BackupError::from)?;
            self.judge_room_for(base, log.bytes())?;
        }
        Ok(log)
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
