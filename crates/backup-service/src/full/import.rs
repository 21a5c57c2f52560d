//! Brings a snapshot from elsewhere into the store, so that the service can go back to it.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use etcd_admin::pages;
use etcd_admin::pages::{Contents, Pages};
use etcd_admin::snapshot::{SUM_LENGTH, SnapshotSum};
use etcd_api::backups::Backup;
use etcd_backup::catalog::{BackupKind, Trigger};
use etcd_backup::manifest::FORMAT;
use etcd_backup::unpacking::Unpacker;
use etcd_backup::{Manifest, Writing};
use etcd_keys::{Database, ReadFilter};
use futures_util::future::OptionFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};

use super::{FullBackups, upload_format};
use crate::decision::SpaceClaim;
use crate::error::BackupError;
use crate::jobs::Job;
use crate::keyspace::spawn_parser;
use crate::repository::page_damage;

/// Data of a client, and how many bytes it has if that was said.
pub struct Upload {
    /// A snapshot, as it is or packed.
    pub data: BoxStream<'static, Result<Bytes, String>>,
    /// Archives tell it themselves.
    pub length: Option<u64>,
}

/// A server that says nothing for so long has forgotten us.
const SILENT_FOR: Duration = Duration::from_secs(60);

const NO_CHECKSUM: &str = "the checksum at its end is missing. If it is a copy of member/snap/db \
                           that was made while etcd did not run, use `backup import --plain-copy`";

/// A snapshot, piece by piece.
struct Source {
    upload: Upload,
    unpacker: Option<Unpacker>,
    /// What was read to learn the length.
    first: Option<Vec<u8>>,
    /// Of the snapshot with its checksum.
    length: u64,
    /// Of a plain copy: what is left of the pages that were ever in use, and the checksum so far.
    plain: Option<(u64, Context)>,
}

/// A snapshot that has arrived whole.
pub(crate) struct Scanned {
    pub(crate) contents: Contents,
    /// Set if a page in use is missing or damaged, although the checksum is right.
    pub(crate) damage: Option<String>,
    /// `None` if its keys were not wanted, or cannot be parsed.
    pub(crate) database: Option<Database>,
    pub(crate) bytes: u64,
}

fn broken(why: impl ToString) -> BackupError {
    BackupError::NotImported(why.to_string())
}

/// How long an upload waits for another backup. The API closes a connection that is silent for 60 s.
const BUSY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

impl Source {
    /// Reads on until the length of the snapshot is known.
    async fn open(mut upload: Upload, is_plain_copy: bool) -> Result<Self, BackupError> {
        upload.data = upload_format::decompress_zstd(upload.data)
            .await
            .map_err(broken)?;
        let (mut unpacker, mut first) = (Some(Unpacker::default()), Vec::new());
        while let Some(packed) = &mut unpacker
            && packed.length().is_none()
            && first.len() < pages::BEGINNING
        {
            match upload.data.try_next().await.map_err(broken)? {
                Some(piece) => first.extend(packed.unpack(&piece).map_err(broken)?),
                None => {
                    first.extend(packed.finish().map_err(broken)?);
                    unpacker = None;
                }
            }
        }
        if first.is_empty() && unpacker.is_none() {
            return Err(broken("it is empty"));
        }
        let database = pages::database_length(&first);
        if database.is_none()
            && let Some(mistake) = upload_format::describe_mistake(&first)
        {
            return Err(broken(format!("it is not an etcd snapshot: {mistake}")));
        }
        let told = unpacker.as_ref().and_then(Unpacker::length);
        let with_sum = database.map(|length| length + SUM_LENGTH as u64);
        let length = match (is_plain_copy, database) {
            (true, None) => return Err(broken("it is not an etcd database")),
            (true, Some(_)) => with_sum,
            (false, _) => told.or(with_sum).or(upload.length),
        };
        Ok(Source {
            plain: database
                .filter(|_| is_plain_copy)
                .map(|database| (database, Context::new(&SHA256))),
            length: length.ok_or_else(|| broken("it is not an etcd snapshot"))?,
            upload,
            unpacker,
            first: Some(first),
        })
    }

    async fn next(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        let Some(mut piece) = self.next_unpacked().await? else {
            return match self.plain.take() {
                Some((0, sum)) => Ok(Some(sum.finish().as_ref().to_vec())),
                Some((left, _)) => Err(broken(format!("{left} bytes are missing"))),
                None => Ok(None),
            };
        };
        if let Some((left, sum)) = &mut self.plain {
            // What follows was never in use.
            piece.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
            *left -= piece.len() as u64;
            sum.update(&piece);
        }
        Ok(Some(piece))
    }

    async fn next_unpacked(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let Some(unpacker) = &mut self.unpacker else {
            return Ok(None);
        };
        let Some(piece) = self.upload.data.try_next().await.map_err(broken)? else {
            let last = unpacker.finish().map_err(broken)?;
            self.unpacker = None;
            return Ok(Some(last));
        };
        unpacker.unpack(&piece).map(Some).map_err(broken)
    }
}

/// Whether all data has come. The checksum proves it, but for a plain copy.
fn validate_complete(
    sum: SnapshotSum,
    contents: Result<Contents, String>,
    expected: u64,
    is_plain_copy: bool,
) -> Result<Contents, String> {
    let length = sum.length();
    if is_plain_copy {
        return contents;
    }
    match (sum.finish(), contents) {
        (Ok(()), contents) => Ok(contents.unwrap_or_default()),
        (Err(_), Ok(_)) if length.is_multiple_of(512) => Err(NO_CHECKSUM.to_owned()),
        (Err(_), _) if length < expected => Err(format!(
            "it is incomplete: it has {length} of {expected} bytes"
        )),
        (Err(why), _) => Err(why),
    }
}

fn imported() -> Manifest {
    Manifest {
        cluster_id: BackupKind::IMPORT_FOLDER.to_owned(),
        kind: Some(BackupKind::Import),
        ..Manifest::default()
    }
}

/// What is at a URL. The URL may have a password, so it is not repeated.
async fn open_url(url: &str) -> Result<Upload, BackupError> {
    let client = etcd_resolver::http_client().read_timeout(SILENT_FOR);
    let failed = |error: reqwest::Error| match error.status() {
        Some(status) if status.is_client_error() => broken(format!(
            "the server refused the link with {status}. If the link has expired, create a new one"
        )),
        // For example, with the scheme `s3`.
        _ if error.is_builder() => broken(
            "the URL is not supported. Give an http:// or https:// URL, such as a presigned link to the object",
        ),
        _ => broken(error.without_url()),
    };
    let request = client
        .build()
        .map_err(|error| broken(error.without_url()))?
        .get(url);
    let answer = request
        .send()
        .await
        .and_then(reqwest::Response::error_for_status);
    let answer = answer.map_err(failed)?;
    let length = answer.content_length();
    let data = answer.bytes_stream();
    let data = data.map_err(|why| why.without_url().to_string()).boxed();
    Ok(Upload { data, length })
}

impl FullBackups {
    /// Stores a snapshot as a backup, or a copy of `member/snap/db`. That has no checksum, so only
    /// its pages can be checked.
    ///
    /// # Errors
    ///
    /// If it is damaged, or the store refuses it.
    pub(crate) async fn import(
        self: &Arc<Self>,
        upload: Upload,
        by: &str,
        is_plain_copy: bool,
    ) -> Result<Backup, BackupError> {
        let by = format!("import by {by}");
        let reserve = || self.reserve(&by, &Job::default());
        let reserved =
            tokio::time::timeout(BUSY_TIMEOUT, self.start_when_idle(reserve)).await;
        let reservation = reserved.unwrap_or_else(|_| reserve())?;
        let this = Arc::clone(self);
        // It comes to an end also if nobody waits for it any more.
        let task = self.env.jobs.spawn(async move {
            let id = reservation.backup.id.clone();
            let copy = async |backup, job| {
                this.copy(&backup, upload, is_plain_copy, imported(), &job)
                    .await
            };
            let imported = this.supervise(reservation, copy).await;
            if let Err(why) = &imported
                && !matches!(why, BackupError::Canceled)
            {
                // Whoever sent it is told.
                this.clear_attempt(&id);
            }
            Ok(this
                .repository
                .describe(imported?, &this.repository.store().await?))
        });
        task.await.map_err(broken)?
    }

    /// Fetches a snapshot in the background, and stores it as a backup.
    ///
    /// # Errors
    ///
    /// If another backup is under way.
    pub(crate) fn fetch(
        self: &Arc<Self>,
        url: &str,
        by: &str,
    ) -> Result<Backup, BackupError> {
        let reservation = self.reserve(&format!("import by {by}"), &Job::default())?;
        let begun = reservation.backup.clone();
        let (this, url) = (Arc::clone(self), url.to_owned());
        self.env.jobs.spawn(async move {
            let copy = async |backup, job: Job| {
                let upload = job.interruptible(open_url(&url)).await?;
                this.copy(&backup, upload, false, imported(), &job).await
            };
            this.supervise(reservation, copy).await
        });
        Ok(begun)
    }

    /// Makes the checks of an import, and stores nothing.
    pub(crate) async fn inspect(&self, upload: Upload) -> Result<Scanned, BackupError> {
        let source = Source::open(upload, false).await?;
        let store = self.repository.store().await?;
        self.retention
            .check_can_make_space(&store, source.length, SpaceClaim::Import, None)
            .await?;
        self.scan(source, Some(ReadFilter::default()), None, &Job::default())
            .await
    }

    async fn scan(
        &self,
        mut source: Source,
        wanted: Option<ReadFilter>,
        mut writing: Option<&mut Writing>,
        job: &Job,
    ) -> Result<Scanned, BackupError> {
        let length = source.length;
        let (sender, parser) = wanted
            .map(|wanted| {
                spawn_parser(
                    "the snapshot".to_owned(),
                    false,
                    wanted,
                    self.env.disk.scratch.clone(),
                )
            })
            .unzip();
        let is_plain_copy = source.plain.is_some();
        let (mut sum, mut pages) = (SnapshotSum::default(), Pages::default());
        let mut received = 0;
        while let Some(piece) = source.next().await? {
            // The checksum of a plain copy has just been computed.
            if !is_plain_copy {
                sum.feed(&piece);
            }
            pages.feed(&piece);
            received += piece.len() as u64;
            if received > length && writing.is_none() {
                return Err(broken("it is longer than it says"));
            }
            if let Some(writing) = &mut writing {
                writing.put(&piece).await?;
                self.record_progress(received, length, job);
            }
            if let Some(sender) = &sender {
                // What the parser does not understand is left to etcd.
                let _ = sender.send(piece.into()).await;
            }
        }
        drop(sender);
        let scan = pages.finish();
        let damage = page_damage(&scan);
        let scan = scan.map_err(|why| why.to_string());
        Ok(Scanned {
            contents: validate_complete(sum, scan, length, is_plain_copy)
                .map_err(broken)?,
            damage,
            database: OptionFuture::from(parser).await.and_then(Result::ok),
            bytes: length,
        })
    }

    /// `known` has what the data itself does not tell.
    pub(crate) async fn copy(
        &self,
        backup: &Backup,
        upload: Upload,
        is_plain_copy: bool,
        known: Manifest,
        job: &Job,
    ) -> Result<Manifest, BackupError> {
        let store = job
            .interruptible(job.wait_for(self.repository.store_for_data()))
            .await?;
        let source = job
            .interruptible(Source::open(upload, is_plain_copy))
            .await?;
        let length = source.length;
        let claim = match known.kind {
            Some(BackupKind::Safety) => SpaceClaim::Upload,
            _ => SpaceClaim::Import,
        };
        self.retention
            .make_space(&store, length, claim, job)
            .await?;
        let mut writing = store.begin(&known.cluster_id, backup.begun_at_ms, length)?;
        // No key is empty, so this finds only the revision.
        let wanted = (known.revision == 0)
            .then(|| ReadFilter::for_prefix_or_key("", Some(""), false));
        let copied = self.scan(source, wanted, Some(&mut writing), job);
        let Scanned {
            contents, database, ..
        } = match job.interruptible(copied).await {
            Ok(scanned) => scanned,
            Err(why) => {
                writing.abort().await;
                return Err(why);
            }
        };
        let manifest = Manifest {
            format: FORMAT,
            id: backup.id.clone(),
            service: self.env.service_name.clone(),
            etcd_version: match known.etcd_version.is_empty() {
                true => contents.cluster_version.unwrap_or_default(),
                false => known.etcd_version,
            },
            by: backup.by.clone(),
            trigger: Some(Trigger::Request),
            begun_at_ms: backup.begun_at_ms,
            ended_at_ms: self.env.now_ms(),
            revision: database.map_or(known.revision, |database| database.revision),
            database_bytes: length,
            ..known
        };
        self.commit(&store, writing, manifest).await
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use etcd_admin::pages::sample::database;
    use etcd_backup::archive::Packer;
    use futures_util::stream;
    use sha2::{Digest, Sha256};

    use super::*;
    use crate::tests::samples;

    fn upload(data: &[u8], length: Option<u64>) -> Upload {
        let pieces: Vec<_> = data.chunks(100).map(|it| Ok(it.to_vec().into())).collect();
        let data = stream::iter(pieces).boxed();
        Upload { data, length }
    }

    #[tokio::test]
    async fn snapshots_and_archives() {
        let state = tempfile::tempdir().unwrap();
        let view = samples::healthy_view();
        let backups = samples::backups(state.path(), view);
        let mut snapshot = database(30, 10, false);
        snapshot.extend(Sha256::digest(&snapshot));
        let mut packer = Packer::new(snapshot.len() as u64, 1).unwrap();
        let mut archive = packer.pack(&snapshot).unwrap();
        archive.extend(packer.finish().unwrap());
        let import = async |data: &[u8], length: Option<u64>| {
            backups
                .full
                .import(upload(data, length), "alice", false)
                .await
        };
        let length = snapshot.len() as u64;
        let compressed = zstd::bulk::compress(&snapshot, 0).unwrap();
        let forms = [
            (&snapshot, Some(length)),
            (&snapshot, None),
            (&archive, None),
            (&compressed, Some(compressed.len() as u64)),
        ];
        for (data, length) in forms {
            let backup = import(data, length).await.unwrap();
            assert_eq!(backup.database_bytes, snapshot.len() as u64);
            // A newer one is refused before it is restored.
            assert_eq!(backup.content.unwrap().etcd_version, "3.5.0");
            let (_, pieces) = backups.read(&backup.id, 0).await.unwrap();
            let pieces: Vec<Bytes> = pieces.try_collect().await.unwrap();
            let mut unpacker = Unpacker::default();
            assert!(unpacker.unpack(&pieces.concat()).unwrap() == snapshot);
        }
        // It is not what `latest` means.
        assert!(backups.show("latest").await.is_err());
        snapshot[9] ^= 1;
        for (data, length) in [(&snapshot, Some(length)), (&snapshot, None)] {
            assert!(import(data, length).await.is_err(), "{length:?}");
        }
        assert!(import(&archive[..archive.len() / 2], None).await.is_err());
        assert!(
            import(&compressed[..compressed.len() / 2], None)
                .await
                .is_err()
        );
        for (saved, what) in [
            (&br#"{"code":"unauthorized"}"#[..], "it is JSON"),
            (b"Unauthorized\n", "it is text"),
            (b"\n<!DOCTYPE html>", "HTML"),
            (b"\xff\xfe\x00\x00", "UTF-16"),
        ] {
            let why = import(saved, Some(saved.len() as u64)).await.unwrap_err();
            assert!(why.to_string().contains(what), "{why}");
        }
        assert_eq!(backups.backup_list().await.unwrap().backups.len(), 4);
    }

    /// Such a file is easily torn or cut, so it is taken only if somebody says what it is.
    #[tokio::test]
    async fn a_copy_of_the_file_of_a_member() {
        let state = tempfile::tempdir().unwrap();
        let view = samples::healthy_view();
        let backups = samples::backups(state.path(), view);
        let whole = database(30, 10, false);
        // etcd makes its file longer than what is in it.
        let file = [whole.clone(), vec![0; 5 * 4096]].concat();
        let why = backups
            .full
            .import(upload(&file, None), "alice", false)
            .await;
        let why = why.unwrap_err().to_string();
        assert!(why.contains("--plain-copy"), "{why}");
        let backup = backups
            .full
            .import(upload(&file, None), "alice", true)
            .await;
        let (_, pieces) = backups.read(&backup.unwrap().id, 0).await.unwrap();
        let pieces: Vec<Bytes> = pieces.try_collect().await.unwrap();
        let snapshot = Unpacker::default().unpack(&pieces.concat()).unwrap();
        assert!(snapshot == [whole.as_slice(), &Sha256::digest(&whole)].concat());

        for length in [0, 100, 4096, whole.len() / 2, whole.len() - 1] {
            for length_told in [None, Some(length as u64)] {
                let cut = || upload(&file[..length], length_told);
                backups
                    .full
                    .import(cut(), "alice", false)
                    .await
                    .unwrap_err();
                backups.full.import(cut(), "alice", true).await.unwrap_err();
            }
        }
        assert_eq!(backups.backup_list().await.unwrap().backups.len(), 1);
    }

    #[tokio::test]
    async fn what_is_at_a_url() {
        let state = tempfile::tempdir().unwrap();
        let view = samples::healthy_view();
        let backups = samples::backups(state.path(), view);
        let mut snapshot = vec![7; 512];
        snapshot.extend(Sha256::digest(&snapshot));
        let router = axum::Router::new().route("/db", get(async || snapshot));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(axum::serve(listener, router).into_future());
        let fetch = async |path: &str| {
            let url = format!("http://127.0.0.1:{port}/{path}?password=secret");
            let begun = backups.full.fetch(&url, "alice").unwrap();
            let failed = backups.full.wait_for_attempt_end(&begun.id).await;
            failed.and_then(|it| it.error)
        };
        assert_eq!(fetch("db").await, None);
        assert_eq!(backups.backup_list().await.unwrap().backups.len(), 1);
        let why = fetch("absent").await.unwrap();
        assert!(why.contains("404") && !why.contains("secret"), "{why}");
        assert!(why.contains("the server refused the link"), "{why}");
        let unsupported = open_url("s3://127.0.0.1/etcd.db").await.err().unwrap();
        assert!(
            unsupported.to_string().contains("https://"),
            "{unsupported}"
        );
    }

    #[tokio::test]
    async fn a_copy_can_be_canceled() {
        let state = tempfile::tempdir().unwrap();
        let view = samples::healthy_view();
        let backups = samples::backups(state.path(), view);
        let endless = stream::unfold((), async |()| {
            tokio::time::sleep(Duration::from_millis(1)).await;
            Some((Ok(Bytes::from_static(&[7; 512])), ()))
        });
        let upload = Upload {
            data: endless.boxed(),
            length: Some(1 << 20),
        };
        let importing = backups.full.import(upload, "alice", false);
        let canceling = async {
            let begun = backups.full.attempt().unwrap();
            backups.delete(&begun.id).await.unwrap()
        };
        let (imported, canceled) = tokio::join!(importing, canceling);
        assert!(matches!(imported, Err(BackupError::Canceled)));
        assert_eq!(canceled.error.as_deref(), Some("it was canceled"));
        assert_eq!(backups.backup_list().await.unwrap().backups, []);
    }
}
