//! Reads and checks backup archives, and records the results in their manifests.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;

use bytes::Bytes;
use etcd_admin::pages::{Contents, Pages};
use etcd_admin::snapshot::SnapshotSum;
use etcd_api::What;
use etcd_api::backups::{Backup, BackupContent, BackupState, BackupVerified, PinReason};
use etcd_backup::catalog::{BackupKind, Catalog, RecoveryPoint, Trigger};
use etcd_backup::unpacking::Unpacker;
use etcd_backup::{Manifest, Store, StoreError, manifest};
use etcd_keys::report::KeyCounts;
use etcd_keys::{Database, KeysError, ReadFilter};
use futures_util::TryStreamExt;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tracing::{info, warn};

use super::Repository;
use crate::error::BackupError;
use crate::error::KeyspaceError;
use crate::jobs::Job;
use crate::keyspace::{spawn_parser, spawn_thread};
use crate::state::inventory::Edit;
use etcd_launch::LogPosition;
use std::pin::pin;

/// A summary of a database's contents, or the reason why its bbolt pages cannot be parsed. A parse
/// error alone does not mark a backup as damaged; only etcd's own failure to restore it does.
pub(crate) type PageScan = Result<Contents, KeysError>;

/// Describes the page damage that a scan has found, if any. A file that does not even begin like a
/// database is not reported: it may have a format that only etcd knows, so etcd has to decide.
pub(crate) fn page_damage(scan: &PageScan) -> Option<String> {
    match scan {
        Err(damage @ KeysError::Damaged { .. }) => Some(damage.to_string()),
        _ => None,
    }
}

impl Repository {
    /// A backup as the API shows it.
    pub(crate) fn describe(&self, manifest: Manifest, store: &Store) -> Backup {
        Backup {
            pins: self.pins().for_backup(&manifest),
            ..to_api_backup(manifest, store, &self.catalog())
        }
    }

    pub(crate) fn describe_all(catalog: &Catalog, store: &Store) -> Vec<Backup> {
        catalog
            .listing()
            .backups
            .iter()
            .map(|entry| to_api_backup(entry.manifest.clone(), store, catalog))
            .collect()
    }

    /// Whether the checksum of the snapshot inside this archive has already been checked, either by
    /// a verification or while this scheduler wrote the archive. If so, checking the archive's
    /// checksum is enough.
    pub(crate) fn is_snapshot_checked(&self, manifest: &Manifest) -> bool {
        manifest.is_verified()
            || self.state().last_written_sha256.as_ref() == Some(&manifest.archive_sha256)
    }

    /// Reads and checks an archive that has just been written. The snapshot's own checksum was
    /// checked during the write, so only the archive's checksum is compared.
    pub(crate) async fn read_back(
        &self,
        manifest: &Manifest,
        job: &Job,
    ) -> Result<(), BackupError> {
        self.state().last_written_sha256 = Some(manifest.archive_sha256.clone());
        self.check(manifest, job).await.map(drop)
    }

    /// Reads a backup's archive and verifies all checksums. Marks the backup as damaged if one does
    /// not match.
    pub(crate) async fn check(
        &self,
        manifest: &Manifest,
        job: &Job,
    ) -> Result<PageScan, BackupError> {
        self.check_and_feed_parser(manifest, None, job).await
    }

    /// Checks an archive like [`Self::check`], and parses its keys during the same read.
    pub(crate) async fn check_with_keys(
        &self,
        manifest: &Manifest,
        job: &Job,
    ) -> Result<(PageScan, Result<Database, KeyspaceError>), BackupError> {
        let (parser, database) = spawn_parser(
            format!("backup {}", manifest.id),
            false,
            ReadFilter::default(),
            self.env.disk.scratch.clone(),
        );
        let scan = self
            .check_and_feed_parser(manifest, Some(parser), job)
            .await?;
        Ok((scan, job.wait_for(database).await))
    }

    async fn check_and_feed_parser(
        &self,
        manifest: &Manifest,
        parser: Option<mpsc::Sender<Bytes>>,
        job: &Job,
    ) -> Result<PageScan, BackupError> {
        let manifest = &self.fetched_copy(manifest);
        let is_snapshot_checked = self.is_snapshot_checked(manifest);
        let checked = check(
            &self.store().await?,
            manifest,
            is_snapshot_checked,
            parser,
            job,
        )
        .await;
        if let Err(BackupError::Damaged { why, .. }) = &checked {
            self.record_verification_result(manifest.clone(), Some(why.clone()))
                .await;
        }
        checked
    }

    /// Streams a backup's archive, starting at the byte offset `offset`. If the read finds the
    /// archive damaged, the backup is marked as damaged.
    pub(crate) async fn read_archive(
        self: &Arc<Self>,
        manifest: &Manifest,
        offset: u64,
    ) -> Result<BoxStream<'static, Result<Bytes, StoreError>>, BackupError> {
        let manifest = &self.fetched_copy(manifest);
        let (repository, owned_manifest) = (Arc::clone(self), manifest.clone());
        let opened = self.store().await?.read(manifest, offset).await;
        let mut chunks = stream::iter([opened])
            .try_flatten()
            .try_filter(|chunk| std::future::ready(!chunk.is_empty()))
            .or_else(move |error| {
                let (repository, manifest) =
                    (Arc::clone(&repository), owned_manifest.clone());
                async move {
                    if let StoreError::Damaged(why) = &error {
                        repository
                            .record_verification_result(manifest, Some(why.clone()))
                            .await;
                    }
                    Err(error)
                }
            })
            .boxed();
        // Read the first chunk before returning, because an HTTP client can get a proper error
        // response only until the stream has started.
        match chunks.try_next().await {
            Ok(first) => Ok(stream::iter(first.map(Ok)).chain(chunks).boxed()),
            Err(StoreError::Damaged(why)) => Err(BackupError::Damaged {
                id: manifest.id.clone(),
                why,
            }),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) async fn count_keys(
        self: &Arc<Self>,
        manifest: &Manifest,
    ) -> Result<KeyCounts, KeyspaceError> {
        let mut chunks = self.read_archive(manifest, 0).await?;
        let (parser, database) = spawn_parser(
            manifest.id.clone(),
            true,
            ReadFilter::default(),
            self.env.disk.scratch.clone(),
        );
        while let Some(chunk) = chunks.try_next().await.map_err(BackupError::from)? {
            // If the parser has stopped early, awaiting it below returns the reason.
            let _ = parser.send(chunk).await;
        }
        drop(parser);
        let database = database.await?;
        spawn_thread(move || Ok(etcd_keys::key_listing::counts(&database)?)).await
    }

    pub(crate) async fn is_damaged(&self, manifest: &Manifest, job: &Job) -> bool {
        matches!(
            self.check(manifest, job).await,
            Err(BackupError::Damaged { .. })
        )
    }

    /// Logs and announces the result of a verification, and writes it to the backup's manifest.
    /// `error` is `None` if the backup can be restored.
    pub(crate) async fn record_verification_result(
        &self,
        manifest: Manifest,
        error: Option<String>,
    ) {
        let id = manifest.id.clone();
        let what = if let Some(error) = &error {
            warn!(id, why = error, "THE BACKUP CANNOT BE RESTORED");
            What::BackupNotVerified { id: id.clone() }
        } else {
            info!(id, "the backup was restored and is good");
            What::BackupVerified { id: id.clone() }
        };
        self.env.announce(what, error.clone());
        self.state().verification_failure = error
            .as_ref()
            .map(|error| (id.clone(), format!("cannot be restored: {error}")));
        let result = manifest::Verified {
            at_ms: self.env.now_ms(),
            error,
        };
        if let Err(error) = self
            .edit_manifest(manifest, Edit::Verified { id, result })
            .await
        {
            warn!(%error, "cannot record the result of a verification");
        }
    }

    /// Records a verification that has ended without a result.
    pub(crate) fn record_inconclusive_verification(&self, id: &str, why: &str) {
        warn!(id, why, "the backup was not verified");
        self.state().verification_failure =
            Some((id.to_owned(), format!("was not verified: {why}")));
    }

    /// Accepts a backup that is suspected of having lost data, which clears its `doubt`. All other
    /// backups that lack the same data are accepted too.
    pub(crate) async fn accept(
        self: &Arc<Self>,
        id: &str,
    ) -> Result<Backup, BackupError> {
        let store = self.store().await?;
        let mut accepted = self.find_full_backup(&store, id).await?;
        if let Some(doubt) = accepted.doubt.take() {
            let suspect_backups: Vec<_> = self
                .catalog()
                .suspect_backups_compared_to(&doubt.better)
                .cloned()
                .collect();
            for manifest in suspect_backups {
                let edit = Edit::Accepted(manifest.id.clone());
                self.edit_manifest(manifest, edit).await?;
            }
            let ended = self.remove_pins(|pin| pin.reason == PinReason::BeforeKeyLoss);
            if let Err(error) = ended.await {
                warn!(%error, "cannot remove a pin, which ends within two days");
            }
        }
        Ok(self.describe(self.find_full_backup(&store, &accepted.id).await?, &store))
    }

    /// Reads every file of a recovery point, and returns a lower bound for the position of its last
    /// Raft entry. Returns `None` if the database cannot be parsed.
    pub(crate) async fn raft_position(
        &self,
        point: RecoveryPoint,
        job: Job,
    ) -> Result<Option<LogPosition>, BackupError> {
        let store = self.store().await?;
        let (mut term, mut index) = (0, 0);
        let mut batches =
            pin!(self.read_batches(&store, &point.base.cluster_id, point.segments));
        while let Some((_, batch)) = batches.next().await {
            let batch = batch?;
            job.report_progress();
            term = batch.raft_term.max(term);
            index = batch.raft_index.max(index);
        }
        let contents = self.check(&point.base, &job).await?;
        Ok(contents.ok().map(|contents| LogPosition {
            term: contents.applied_term.max(term),
            index: contents.applied_index.max(index),
        }))
    }

    /// Unpacks the database of a full backup into an anonymous temporary file. The file writes
    /// block the calling thread.
    pub(crate) async fn unpack_to_scratch(
        &self,
        backup: &Manifest,
        job: &Job,
    ) -> Result<File, BackupError> {
        let backup = &self.fetched_copy(backup);
        self.env
            .disk
            .check_space(self.env.disk.state_dir(), backup.database_bytes)?;
        let mut file = self.env.disk.scratch.file().map_err(StoreError::from)?;
        let Err(why) = unpack(&self.store().await?, backup, &mut file, job).await else {
            return Ok(file);
        };
        if self.is_damaged(backup, job).await {
            return Err(BackupError::Damaged {
                id: backup.id.clone(),
                why: why.to_string(),
            });
        }
        Err(why.into())
    }
}

async fn unpack(
    store: &Store,
    manifest: &Manifest,
    file: &mut File,
    job: &Job,
) -> Result<(), StoreError> {
    let (mut chunks, mut unpacker) =
        (store.read(manifest, 0).await?, Unpacker::default());
    while let Some(chunk) = chunks.try_next().await? {
        job.report_progress();
        file.write_all(&unpacker.unpack(&chunk)?)?;
    }
    Ok(file.write_all(&unpacker.finish()?)?)
}

/// Reads a whole archive and verifies all checksums. Returns a summary of the database's contents,
/// if its pages can be parsed.
///
/// The snapshot's own checksum takes most of the time, and is skipped if it [has been checked
/// before](Repository::is_snapshot_checked). `parser` receives the unpacked snapshot.
async fn check(
    store: &Store,
    manifest: &Manifest,
    is_snapshot_checked: bool,
    parser: Option<mpsc::Sender<Bytes>>,
    job: &Job,
) -> Result<PageScan, BackupError> {
    let damaged = |why: String| BackupError::Damaged {
        id: manifest.id.clone(),
        why,
    };
    let to_backup_error = |why: StoreError| match why {
        StoreError::Damaged(why) => damaged(why),
        why => why.into(),
    };
    let mut chunks = store.read(manifest, 0).await.map_err(to_backup_error)?;
    let mut unpacker = Unpacker::for_agents();
    // Hashing the snapshot and scanning its pages takes about as long as decompressing it, so this
    // work runs on its own thread.
    let (sender, mut receiver) = mpsc::channel::<Bytes>(1);
    let scan_task = spawn_blocking(move || {
        let (mut snapshot, mut pages) = (SnapshotSum::default(), Pages::default());
        while let Some(data) = receiver.blocking_recv() {
            if !is_snapshot_checked {
                snapshot.feed(&data);
            }
            pages.feed(&data);
        }
        (snapshot, pages)
    });
    loop {
        let chunk = chunks.try_next().await.map_err(to_backup_error)?;
        job.report_progress();
        let data = match &chunk {
            Some(chunk) => unpacker.unpack(chunk),
            None => unpacker.finish(),
        };
        let data = Bytes::from(data.map_err(|why| damaged(why.to_string()))?);
        if let Some(parser) = &parser {
            // If the parser has stopped early, its result has the reason.
            let _ = parser.send(data.clone()).await;
        }
        // Sending fails only if the scanning thread has panicked, which awaiting it below reports.
        let _ = sender.send(data).await;
        if chunk.is_none() {
            break;
        }
    }
    drop(sender);
    let (snapshot, pages) = scan_task
        .await
        .map_err(|error| StoreError::from(std::io::Error::from(error)))?;
    if !is_snapshot_checked {
        snapshot.finish().map_err(damaged)?;
    }
    let contents = pages.finish();
    if let Err(why) = &contents {
        warn!(id = manifest.id, %why, "cannot look into the backup");
    }
    Ok(contents)
}

fn to_api_backup(manifest: Manifest, store: &Store, catalog: &Catalog) -> Backup {
    if manifest.is_placeholder() {
        return Backup {
            is_import: BackupKind::of(&manifest) == BackupKind::Import,
            unrestorable: catalog.defect(&manifest).map(|defect| defect.to_string()),
            state: BackupState::Failed,
            error: manifest.verification_error().map(str::to_owned),
            by: "unknown".to_owned(),
            begun_at_ms: manifest.begun_at_ms,
            earlier_store: manifest.earlier_store,
            id: manifest.id,
            ..Backup::default()
        };
    }
    let location = store.location(&manifest);
    Backup {
        is_import: BackupKind::of(&manifest) == BackupKind::Import,
        unrestorable: catalog.defect(&manifest).map(|defect| defect.to_string()),
        is_scheduled: Trigger::of(&manifest).is_scheduled(),
        id: manifest.id,
        label: manifest.label,
        state: BackupState::Complete,
        by: manifest.by,
        begun_at_ms: manifest.begun_at_ms,
        copied_bytes: manifest.database_bytes,
        database_bytes: manifest.database_bytes,

        doubt: manifest.doubt.map(|it| it.why),
        earlier_store: manifest.earlier_store,
        verified: manifest.verified.map(|it| BackupVerified {
            at_ms: it.at_ms,
            error: it.error,
        }),
        content: Some(BackupContent {
            cluster_id: manifest.cluster_id,
            pod: manifest.pod,
            etcd_version: manifest.etcd_version,
            revision: manifest.revision,
            keys: manifest.content.map(|it| it.keys),
            hash: manifest.content.and_then(|it| it.known_hash()),
            keys_with_unknown_ttl: Some(manifest.keys_with_unknown_ttl)
                .filter(|keys| *keys > 0),
            location,
            ended_at_ms: manifest.ended_at_ms,
            archive_bytes: manifest.archive_bytes,
            archive_sha256: manifest.archive_sha256,
        }),
        ..Backup::default()
    }
}
