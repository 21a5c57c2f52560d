//! Tests of backups with a store in which one chosen request fails or hangs.

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::full::RetentionMode;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Refused,
    /// The store refuses a request as MinIO does when its disks are full.
    Full,
    /// A write to a directory store fails with this errno.
    FileSystem(i32),
    /// The store carries out a write, and then reports an error.
    AnswerLost,
    /// The request blocks until the test releases it, usually after cancelling the backup.
    Slow,
    /// The store carries out the request, whether a write or a read, but never responds.
    Hangs,
}

#[derive(Debug)]
struct FaultInjection {
    fault: Fault,
    /// The zero-based index of the request that gets the fault.
    at_request: usize,
    requests: AtomicUsize,
    fault_reached: CancellationToken,
    request_released: CancellationToken,
    /// Signalled once the store has carried out the request that `Fault::Slow` delayed.
    request_done: CancellationToken,
}

impl FaultInjection {
    fn new(fault: Fault, at_request: usize) -> Arc<Self> {
        Arc::new(FaultInjection {
            fault,
            at_request,
            requests: AtomicUsize::new(0),
            fault_reached: CancellationToken::new(),
            request_released: CancellationToken::new(),
            request_done: CancellationToken::new(),
        })
    }

    async fn run_request<T>(
        self: Arc<Self>,
        request: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        if self.requests.fetch_add(1, Ordering::Relaxed) != self.at_request {
            return request.await;
        }
        if self.fault == Fault::Slow {
            self.fault_reached.cancel();
            self.request_released.cancelled().await;
            let result = request.await;
            self.request_done.cancel();
            return result;
        }
        if self.fault == Fault::Full {
            return Err(Error::Generic {
                store: "stand-in",
                source: "<Code>XMinioStorageFull</Code><Message>No space.</Message>"
                    .into(),
            });
        }
        if let Fault::FileSystem(number) = self.fault {
            return Err(Error::Generic {
                store: "LocalFileSystem",
                source: std::io::Error::from_raw_os_error(number).into(),
            });
        }
        if self.fault != Fault::Refused {
            drop(request.await);
        }
        self.fault_reached.cancel();
        if self.fault == Fault::Hangs {
            pending::<()>().await;
        }
        Err(Error::Generic {
            store: "stand-in",
            source: "the connection was reset".into(),
        })
    }
}

#[derive(Debug)]
struct FaultLayer {
    inner: Arc<dyn ObjectStore>,
    injection: Arc<FaultInjection>,
}

impl FaultLayer {
    fn injection(&self) -> Arc<FaultInjection> {
        Arc::clone(&self.injection)
    }
}

impl fmt::Display for FaultLayer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(formatter)
    }
}

#[async_trait]
impl ObjectStore for FaultLayer {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        // Run the write in its own task, because a real store carries out a request even if its
        // client has disconnected.
        let (inner, path) = (Arc::clone(&self.inner), path.clone());
        let put = async move { inner.put_opts(&path, payload, options).await };
        tokio::spawn(self.injection().run_request(put))
            .await
            .unwrap()
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.injection()
            .run_request(self.inner.put_multipart_opts(path, options))
            .await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.injection()
            .run_request(self.inner.get_opts(path, options))
            .await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.inner.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let files = std::future::ready(Ok(self.inner.list(prefix)));
        self.injection()
            .run_request(files)
            .try_flatten_stream()
            .boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(
        &self,
        from: &Path,
        to: &Path,
        options: CopyOptions,
    ) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}

async fn service_with_fault(
    etcd: &Etcd,
    store: &TempDir,
    injection: &Arc<FaultInjection>,
) -> TestService {
    let mut service = TestService::new(etcd, store, 60 * MINUTE).await;
    service.options.backup.verify = false;

    let injection = Arc::clone(injection);
    let layer = Box::new(move |store: etcd_backup::Store| {
        store.with_layer(|inner| {
            Arc::new(FaultLayer {
                inner,
                injection: Arc::clone(&injection),
            })
        })
    });
    service.restart(|host| host.store_layer = layer);
    service
}

fn request() -> BackupRequest {
    BackupRequest {
        retention: RetentionMode::Never,
        verify: false,
        ..BackupRequest::regular("alice")
    }
}

async fn back_up(service: &TestService) -> Manifest {
    let running = service.backups.full.submit(request()).unwrap();
    let stored = timeout(MINUTE, running.result()).await.unwrap();
    stored.unwrap().manifest
}

fn files_of(service: &TestService, store: &TempDir, id: &str) -> Vec<PathBuf> {
    let env = &service.backups.env;
    let folder = store.path().join(&env.service_name).join(env.cluster_id());
    let entries = std::fs::read_dir(folder.join(id)).into_iter().flatten();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// Advances the clock past the grace period that a cancelled job gets to finish on its own.
async fn skip_grace_period() {
    tokio::task::yield_now().await;
    tokio::time::pause();
    advance(Duration::from_secs(11)).await;
    tokio::time::resume();
}

/// Cancels the backup `id` while it is blocked on the faulty request.
async fn cancel(service: &TestService, id: &str, injection: &FaultInjection) {
    let mut deletion = Box::pin(service.backups.delete(id));
    assert!((&mut deletion).now_or_never().is_none());
    injection.request_released.cancel();
    if injection.fault == Fault::Hangs {
        skip_grace_period().await;
    }
    deletion.await.unwrap();
}

#[tokio::test]
async fn a_backup_that_fails_or_is_cancelled_at_any_request_leaves_nothing() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    // Take a first backup with keys, and then delete the keys. Each later backup is then suspected
    // of having lost data, and so has to read the first backup.
    for number in 0..10 {
        etcdctl(&etcd, &["put", &format!("/{number}"), "value"]);
    }
    let first = back_up(&TestService::new(&etcd, &store, Duration::ZERO).await).await;
    etcdctl(&etcd, &["del", "--prefix", "/"]);

    for fault in [Fault::Refused, Fault::AnswerLost, Fault::Slow, Fault::Hangs] {
        let mut failures = 0;
        for at_request in 0..50 {
            let injection = FaultInjection::new(fault, at_request);
            let service = service_with_fault(&etcd, &store, &injection).await;
            let running = service.backups.full.submit(request()).unwrap();
            let id = running.backup.id.clone();
            let is_cancelled = matches!(fault, Fault::Slow | Fault::Hangs);
            let mut ended = Box::pin(timeout(MINUTE, running.result()));
            let result = tokio::select! {
                result = &mut ended => result,
                () = injection.fault_reached.cancelled(), if is_cancelled => {
                    cancel(&service, &id, &injection).await;
                    ended.await
                }
            };
            let (result, case) = (
                result.unwrap(),
                format!("{fault:?} at request {at_request}"),
            );
            if !injection.fault_reached.is_cancelled() {
                // The backup finished before it reached the faulty request. Disable the fault, so
                // that the following requests do not trigger it.
                injection.requests.store(at_request + 1, Ordering::Relaxed);
                assert!(result.unwrap().manifest.doubt.is_some());
                service.backups.delete(&id).await.unwrap();
                break;
            }
            match result {
                // A backup still succeeds if it cannot list the segments, or cannot read the keys
                // of the earlier backup.
                Ok(_) => {
                    assert!(!is_cancelled, "{case}");
                    assert_eq!(files_of(&service, &store, &id).len(), 2, "{case}");
                    service.backups.delete(&id).await.unwrap();
                }
                Err(error) => {
                    assert_eq!(
                        matches!(error, BackupError::Canceled),
                        is_cancelled,
                        "{case}: {error}"
                    );
                    failures += 1;
                }
            }
            assert_eq!(
                files_of(&service, &store, &id),
                [] as [PathBuf; 0],
                "{case}"
            );

            let next = back_up(&service).await;
            let repository = &service.backups.repository;
            drop(repository.check(&next, &Job::default()).await.unwrap());
            repository.list().await.unwrap();
            assert_eq!(
                service.backup_ids(),
                [first.id.as_str(), &next.id],
                "{case}"
            );
            service.backups.delete(&next.id).await.unwrap();
        }
        // At least four requests are essential: listing the store, writing the archive, writing the
        // manifest, and listing the folder to confirm both files.
        assert!(failures >= 4, "{fault:?}: {failures}");
    }
}

/// Starts a backup, and waits until it is blocked on its request with the index `number`. Request 0
/// writes the archive.
async fn start_until_request(
    service: &TestService,
    injection: &FaultInjection,
    number: usize,
) -> (
    String,
    impl Future<Output = Result<Manifest, BackupError>> + use<>,
) {
    service.backups.repository.ensure_listed().await.unwrap();
    injection
        .requests
        .store(injection.at_request - number, Ordering::Relaxed);
    let running = service.backups.full.submit(request()).unwrap();
    timeout(MINUTE, injection.fault_reached.cancelled())
        .await
        .unwrap();
    (running.backup.id.clone(), async move {
        let stored = timeout(MINUTE, running.result()).await.unwrap();
        stored.map(|stored| stored.manifest)
    })
}

#[tokio::test]
async fn a_backup_is_not_listed_as_stored_before_it_has_ended() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    // Block the backup first when only its archive is in the store, and then when its manifest is
    // there too.
    for files in [1, 2] {
        let injection = FaultInjection::new(Fault::Slow, 1000);
        let service = service_with_fault(&etcd, &store, &injection).await;
        let (id, result) =
            Box::pin(start_until_request(&service, &injection, files)).await;
        assert_eq!(files_of(&service, &store, &id).len(), files);

        let listed = service.backups.backup_list().await.unwrap().backups;
        let states: Vec<_> = listed.iter().map(|backup| backup.state).collect();
        assert_eq!(states, [etcd_api::backups::BackupState::Running]);
        assert_eq!(service.backup_ids(), [""; 0]);

        injection.request_released.cancel();
        Box::pin(result).await.unwrap();
        assert_eq!(service.backup_ids(), [id.as_str()]);
        service.backups.repository.list().await.unwrap();
        assert_eq!(service.backup_ids(), [id.as_str()]);
        service.backups.delete(&id).await.unwrap();
    }
}

#[tokio::test]
async fn an_archive_that_arrives_after_its_cancellation_is_deleted() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let injection = FaultInjection::new(Fault::Slow, 1000);
    let service = service_with_fault(&etcd, &store, &injection).await;
    let (id, result) = Box::pin(start_until_request(&service, &injection, 0)).await;
    let mut deletion = Box::pin(service.backups.delete(&id));
    assert!((&mut deletion).now_or_never().is_none());
    skip_grace_period().await;
    deletion.await.unwrap();
    assert!(matches!(Box::pin(result).await, Err(BackupError::Canceled)));

    injection.request_released.cancel();
    timeout(MINUTE, injection.request_done.cancelled())
        .await
        .unwrap();
    wait_until("the deletion", || {
        files_of(&service, &store, &id).is_empty()
    })
    .await;
    assert_eq!(service.backups.backup_list().await.unwrap().backups, []);
}

#[tokio::test]
async fn a_client_that_follows_a_cancelled_backup_learns_why_it_is_gone() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let injection = FaultInjection::new(Fault::Slow, 1000);
    let service = service_with_fault(&etcd, &store, &injection).await;
    let (id, _) = Box::pin(start_until_request(&service, &injection, 0)).await;
    Box::pin(cancel(&service, &id, &injection)).await;
    let error = Box::pin(service.backups.show(&id)).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("there is no complete backup {id}: it was canceled")
    );
    let other = Box::pin(service.backups.show("20200101-000000")).await;
    assert!(matches!(other, Err(BackupError::Unknown(_))));
}

#[tokio::test]
async fn a_store_that_refuses_a_backup_loses_only_what_has_expired_and_is_not_pinned() {
    let etcd = Etcd::start("ours").await;
    for (fault, is_full) in [
        (Fault::Refused, false),
        (Fault::Full, true),
        (Fault::FileSystem(28), true),
    ] {
        let store = tempfile::tempdir().unwrap();
        let injection = FaultInjection::new(fault, 1000);
        let service = service_with_fault(&etcd, &store, &injection).await;
        let old = super::full_store::write_five_backups(&service).await;
        service.backups.repository.pin_restore_source(&old[0]);
        service.backups.repository.ensure_listed().await.unwrap();
        // The next request writes the archive.
        injection.requests.store(1000, Ordering::Relaxed);
        let running = service.backups.full.submit(BackupRequest::regular("alice"));
        assert!(running.unwrap().result().await.is_err());
        assert_eq!(
            service.backup_ids(),
            [&old[..1], &old[3..]].concat(),
            "{fault:?}"
        );
        assert_eq!(
            service.backups.warnings()[0].contains("`backup delete ID`"),
            is_full,
            "{fault:?}"
        );
    }
}

#[tokio::test]
async fn a_pin_that_the_store_refuses_is_held_until_its_file_is_written() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let injection = FaultInjection::new(Fault::Full, 1000);
    let service = service_with_fault(&etcd, &store, &injection).await;
    let (repository, old) = (
        &service.backups.repository,
        super::full_store::write_five_backups(&service).await,
    );
    repository.ensure_listed().await.unwrap();
    repository.pin_restore_source(&old[0]);
    injection.requests.store(1000, Ordering::Relaxed);
    repository.sync_pin_files(Job::default()).await.unwrap_err();
    assert!(repository.pins().has_backup(&old[0]));
    assert_eq!(files_of(&service, &store, &old[0]).len(), 2);

    repository.sync_pin_files(Job::default()).await.unwrap();
    let next = TestService::new(&etcd, &store, 2 * 60 * MINUTE).await;
    let without_state = &next.backups;
    without_state.repository.list().await.unwrap();
    assert!(without_state.repository.pins().has_backup(&old[0]));
    without_state.delete(&old[0]).await.unwrap();
    assert_eq!(files_of(&service, &store, &old[0]), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn a_listing_needs_no_request_for_each_backup_or_pin() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let injection = FaultInjection::new(Fault::Refused, usize::MAX);
    let service = service_with_fault(&etcd, &store, &injection).await;
    let first = back_up(&service).await;
    let cluster = files_of(&service, &store, &first.id)[0]
        .ancestors()
        .nth(2)
        .unwrap()
        .to_owned();
    let mut folders = Vec::new();
    for minute in 1..10_000 {
        let begun_at_ms = first.begun_at_ms - minute * 60_000;
        let manifest = Manifest {
            id: etcd_backup::store::id(begun_at_ms),
            begun_at_ms,
            archive_bytes: 0,
            ..first.clone()
        };
        let folder = cluster.join(&manifest.id);
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(
            folder.join("manifest.json"),
            serde_json::to_vec(&manifest).unwrap(),
        )
        .unwrap();
        std::fs::write(folder.join(etcd_backup::store::ARCHIVE), "").unwrap();
        folders.push(folder);
    }
    // The first listing fills the manifest cache.
    let repository = &service.backups.repository;
    repository.list().await.unwrap();
    for folder in folders {
        std::fs::write(folder.join("pin.operator.c0.never"), "").unwrap();
    }

    injection.requests.store(0, Ordering::Relaxed);
    repository.list().await.unwrap();
    assert_eq!(
        repository
            .pins()
            .for_listed_backups(&repository.catalog())
            .len(),
        9_999
    );
    assert!(injection.requests.load(Ordering::Relaxed) <= 2);
}

#[tokio::test]
async fn a_backup_of_the_default_schedule_gives_way_without_a_failure() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let injection = FaultInjection::new(Fault::Slow, 0);
    let service = service_with_fault(&etcd, &store, &injection).await;
    let full = &service.backups.full;
    let scheduled = BackupRequest {
        trigger: etcd_backup::catalog::Trigger::DefaultSchedule,
        ..request()
    };
    let scheduled = full.submit(scheduled).unwrap();
    timeout(MINUTE, injection.fault_reached.cancelled())
        .await
        .unwrap();

    let mut requested = Box::pin(full.submit_when_idle(request()));
    assert!((&mut requested).now_or_never().is_none());
    injection.request_released.cancel();
    let requested = requested.await.unwrap().result().await.unwrap();
    assert!(matches!(
        scheduled.result().await,
        Err(BackupError::Canceled)
    ));
    assert_eq!(service.backup_ids(), [requested.manifest.id]);
    let events = service.backups.host.events();
    assert!(
        !events
            .iter()
            .any(|event| matches!(event, What::BackupFailed { .. })),
        "{events:?}"
    );
}

#[tokio::test]
async fn an_upload_that_cannot_be_read_back_stays_but_does_not_count_as_saved() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let first = TestService::new(&etcd, &store, Duration::ZERO).await;
    let source = back_up(&first).await;
    let archive = first
        .backups
        .repository
        .store()
        .await
        .unwrap()
        .location(&source);
    let archive = Bytes::from(std::fs::read(archive).unwrap());

    // Request 3 reads the upload back. It follows the writes of the archive and the manifest, and
    // the listing that confirms both files.
    let injection = FaultInjection::new(Fault::Refused, 3);
    let service = service_with_fault(&etcd, &store, &injection).await;
    // An upload without an encryption key needs a listing of the store. Do that listing now, past
    // the fault, so that its requests are not counted.
    injection.requests.store(4, Ordering::Relaxed);
    service.backups.repository.list().await.unwrap();
    injection.requests.store(0, Ordering::Relaxed);

    let upload = Upload {
        data: futures_util::stream::iter([Ok(archive)]).boxed(),
        length: None,
    };
    let volume = samples::volume_upload(ClusterId(1), None);
    service
        .backups
        .store_volume(volume, upload)
        .await
        .unwrap_err();
    let repository = &service.backups.repository;
    repository.list().await.unwrap();
    let catalog = repository.catalog();
    let [_, kept] = &catalog.listing().backups[..] else {
        panic!("{:?}", service.backup_ids());
    };
    let checked = repository.check(&kept.manifest, &Job::default()).await;
    drop(checked.unwrap());
}

#[tokio::test]
async fn a_repeated_upload_replaces_its_unread_copy() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    // Request 3 reads the upload back. It follows the writes of the archive and the manifest, and
    // the listing that confirms both files.
    let injection = FaultInjection::new(Fault::Refused, 3);
    let service = service_with_fault(&etcd, &store, &injection).await;
    // An upload without an encryption key needs a listing of the store. Do that listing now, past
    // the fault, so that its requests are not counted.
    injection.requests.store(4, Ordering::Relaxed);
    service.backups.repository.list().await.unwrap();
    let receive = async |cluster_id, is_readable| {
        let next_request = if is_readable { 4 } else { 0 };
        injection.requests.store(next_request, Ordering::Relaxed);
        let data = etcd_admin::pages::sample::database(30, 10, false);
        let upload = Upload {
            data: futures_util::stream::iter([Ok(data.into())]).boxed(),
            length: None,
        };

        let volume = samples::volume_upload(ClusterId(cluster_id), None);
        let saved = service.backups.store_volume(volume, upload).await;
        assert_eq!(saved.is_ok(), is_readable, "{saved:?}");
        service.backup_ids().pop().unwrap()
    };

    let other_cluster_backup = receive(2, false).await;
    let restored = receive(1, false).await;
    service.backups.repository.pin_restore_source(&restored);
    let mut ids = vec![other_cluster_backup, restored, String::new()];
    for is_readable in [false, false, true] {
        let newest = receive(1, is_readable).await;
        assert_ne!(newest, ids[2]);
        ids[2] = newest;
        assert_eq!(service.backup_ids(), ids);
    }
    // An earlier upload that was read back successfully is not replaced.
    ids.push(receive(1, true).await);
    service.backups.repository.list().await.unwrap();
    assert_eq!(service.backup_ids(), ids);
}

#[tokio::test]
async fn a_backup_is_cancelled_before_its_task_has_run() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let injection = FaultInjection::new(Fault::Refused, usize::MAX);
    let service = service_with_fault(&etcd, &store, &injection).await;
    let running = service.backups.full.submit(request()).unwrap();
    service.backups.delete(&running.backup.id).await.unwrap();
    assert!(matches!(running.result().await, Err(BackupError::Canceled)));
    assert_eq!(injection.requests.load(Ordering::Relaxed), 0);
    let next = back_up(&service).await;
    assert_eq!(service.backup_ids(), [next.id]);
}

#[tokio::test]
async fn a_listing_that_hangs_does_not_hold_up_the_next_store() {
    let etcd = Etcd::start("ours").await;
    let [former, next] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let injection = FaultInjection::new(Fault::Hangs, 0);
    let mut service = service_with_fault(&etcd, &former, &injection).await;
    let repository = Arc::clone(&service.backups.repository);
    let listing = tokio::spawn(async move { repository.list().await });
    timeout(MINUTE, injection.fault_reached.cancelled())
        .await
        .unwrap();

    service.options.backup.store = file_url(&next);
    service
        .backups
        .reconfigure(&service.options.backup, &Default::default())
        .await;
    let time_limit = etcd_backup::store::STORE_RESPONSE_TIMEOUT / 2;
    let backup = timeout(time_limit, back_up(&service)).await.unwrap();
    assert_eq!(files_of(&service, &next, &backup.id).len(), 2);
    listing.await.unwrap().unwrap();
}
