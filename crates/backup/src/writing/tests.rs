use std::fmt;
use std::process::Command;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
    UploadPart,
};
use sha2::{Digest, Sha256};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};

use super::*;
use crate::Store;
use crate::encryption::tests::KEY;
use crate::manifest::FORMAT;

const NOW: u64 = 1_797_558_000_000;
const PIECE_BYTES: usize = 32 << 10;

fn open(directory: &std::path::Path, key: Option<&str>) -> Store {
    let settings = key.map(|key| ("AGE_SECRET_KEY".to_owned(), key.to_owned()));
    Store::open(&format!("file://{}", directory.display()), settings, "etcd").unwrap()
}

fn manifest() -> Manifest {
    Manifest {
        format: FORMAT,
        id: crate::store::id(NOW),
        cluster_id: "c1".into(),
        begun_at_ms: NOW,
        ..Manifest::default()
    }
}

/// Returns incompressible data. The data repeats with a period that is longer than deflate's window
/// and does not divide the chunk size.
fn random(bytes: usize) -> Vec<u8> {
    let mut period = vec![0; 100_003];
    fastrand::Rng::with_seed(1).fill(&mut period);
    let mut data = period.repeat(bytes / period.len() + 1);
    data.truncate(bytes);
    data
}

async fn write(
    store: &Store,
    data: &[u8],
    piece_bytes: usize,
) -> Result<Manifest, StoreError> {
    let mut writing = store.begin("c1", NOW, data.len() as u64)?;
    for piece in data.chunks(piece_bytes) {
        writing.put(piece).await?;
    }
    writing.finish(manifest()).await
}

/// Earlier releases wrote the output of a single serial `Packer`. If the pipeline produces the same
/// bytes, those releases can read its archives.
#[tokio::test]
async fn the_archive_is_that_of_a_serial_packer_and_tar_reads_it() {
    let text = b"{\"phase\":\"Running\"}".repeat(50_000);
    let mixed = [&text[..], &random(PART_BYTES + 77), &text].concat();
    for (length, piece_bytes, key) in [
        (0, 1, None),
        (1, 1, Some(KEY)),
        (CHUNK_BYTES - 1, 1000, None),
        (CHUNK_BYTES, PIECE_BYTES, None),
        (2 * CHUNK_BYTES + 1, usize::MAX, Some(KEY)),
        (mixed.len(), 33_333, None),
        (mixed.len(), 1 << 20, Some(KEY)),
    ] {
        let (directory, data) = (tempfile::tempdir().unwrap(), &mixed[..length]);
        let store = open(directory.path(), key);
        let written = write(&store, data, piece_bytes).await.unwrap();
        let pieces = store.read(&written, 0).await.unwrap();
        let archive = pieces.try_collect::<Vec<Bytes>>().await.unwrap().concat();

        let mut packer = Packer::new(length as u64, NOW / 1000).unwrap();
        let serial = [packer.pack(data).unwrap(), packer.finish().unwrap()].concat();
        assert!(archive == serial, "{length} bytes");
        assert_eq!(written.archive_sha256, hex::encode(Sha256::digest(&serial)));
        assert_eq!(written.is_encrypted, key.is_some());

        let file = directory.path().join("archive.tar.gz");
        std::fs::write(&file, archive).unwrap();
        let tar = Command::new("tar").arg("-xzOf").arg(file).output().unwrap();
        assert!(tar.status.success() && tar.stdout == data, "{length} bytes");
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The store executes the request, but responds with an error.
    Fails,
    /// The store executes the request only after the caller's future has been dropped.
    IsLate,
    /// The request and all later requests never complete.
    Hangs,
}

/// Injects a fault into one of the requests that a backup makes.
#[derive(Debug)]
struct Injector {
    fault: Fault,
    /// How many more requests succeed before the fault is injected.
    countdown: AtomicIsize,
    has_injected: watch::Sender<bool>,
    caller_dropped: Notify,
}

impl Injector {
    async fn run<T>(
        self: Arc<Self>,
        request: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let countdown = self.countdown.fetch_sub(1, Ordering::SeqCst);
        if countdown > 0 || countdown < 0 && self.fault != Fault::Hangs {
            return request.await;
        }
        self.has_injected.send_replace(true);
        match self.fault {
            Fault::Fails => request.await.and(Err(object_store::Error::Generic {
                store: "test",
                source: "injected".into(),
            })),
            Fault::IsLate => {
                self.caller_dropped.notified().await;
                request.await
            }
            Fault::Hangs => std::future::pending().await,
        }
    }
}

/// Wraps a store or a multipart upload, and passes its requests through the fault injector.
#[derive(Debug)]
struct Faulty<T>(T, Arc<Injector>);

fn inject(
    store: &Store,
    fault: Fault,
    successful_requests: isize,
) -> (Store, Arc<Injector>) {
    let injector = Arc::new(Injector {
        fault,
        countdown: successful_requests.into(),
        has_injected: watch::Sender::default(),
        caller_dropped: Notify::new(),
    });
    let layer = |inner| Arc::new(Faulty(inner, Arc::clone(&injector))) as _;
    (store.clone().with_layer(layer), injector)
}

impl fmt::Display for Faulty<Arc<dyn ObjectStore>> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

#[async_trait]
impl MultipartUpload for Faulty<Box<dyn MultipartUpload>> {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        Arc::clone(&self.1).run(self.0.put_part(data)).boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        Arc::clone(&self.1).run(self.0.complete()).await
    }

    async fn abort(&mut self) -> Result<()> {
        self.0.abort().await
    }
}

#[async_trait]
impl ObjectStore for Faulty<Arc<dyn ObjectStore>> {
    async fn put_opts(
        &self,
        path: &Path,
        data: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        Arc::clone(&self.1)
            .run(self.0.put_opts(path, data, options))
            .await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let upload = Arc::clone(&self.1).run(self.0.put_multipart_opts(path, options));
        Ok(Box::new(Faulty(upload.await?, Arc::clone(&self.1))))
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let files = self.0.list(prefix);
        let request = Arc::clone(&self.1).run(async { Ok(files) });
        request.into_stream().try_flatten().boxed()
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.0.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.0.delete_stream(paths)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.0.list_with_delimiter(prefix).await
    }

    async fn copy_opts(
        &self,
        from: &Path,
        to: &Path,
        options: CopyOptions,
    ) -> Result<()> {
        self.0.copy_opts(from, to, options).await
    }
}

async fn wait_until_no_task_is_left() {
    let began = Instant::now();
    while Handle::current().metrics().num_alive_tasks() > 0 {
        assert!(began.elapsed() < Duration::from_secs(30), "a task is left");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Runs a test on a runtime with a single blocking thread. A blocking job that outlives its backup
/// then blocks all later jobs, and makes the test time out.
fn with_one_blocking_thread(test: impl Future<Output = ()>) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder
        .max_blocking_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let ended = runtime
        .block_on(async { tokio::time::timeout(Duration::from_secs(120), test).await });
    runtime.shutdown_background();
    ended.expect("a thread is left");
}

#[test]
fn a_backup_that_fails_or_is_dropped_at_any_request_leaves_no_manifest_and_no_task() {
    // Each case is an archive size and its number of requests. A small archive takes one request,
    // and a large one four: begin, two parts and complete. The manifest and a listing add two.
    let cases = [(1000, 3), (PART_BYTES + 3 * CHUNK_BYTES, 6)];
    with_one_blocking_thread(async {
        for (bytes, requests) in cases {
            let data = random(bytes);
            for fault in [Fault::Fails, Fault::IsLate] {
                let directory = tempfile::tempdir().unwrap();
                let store = open(directory.path(), None);
                for request in 0..requests {
                    let case = format!("request {request} of {requests} {fault:?}");
                    let (faulty, injector) = inject(&store, fault, request);
                    let mut has_injected = injector.has_injected.subscribe();
                    let is_late =
                        has_injected.wait_for(|has| *has && fault == Fault::IsLate);
                    tokio::select! {
                        written = write(&faulty, &data, PIECE_BYTES) => {
                            assert!(written.is_err() && *injector.has_injected.borrow(), "{case}");
                        }
                        _ = is_late => injector.caller_dropped.notify_one(),
                    }
                    wait_until_no_task_is_left().await;
                    assert_eq!(store.list().await.unwrap(), [], "{case}");
                }
                // A fault after the last expected request never triggers, so this backup succeeds
                // despite the earlier failures.
                let (faulty, _) = inject(&store, fault, requests);
                let written = write(&faulty, &data, PIECE_BYTES).await.unwrap();
                wait_until_no_task_is_left().await;
                assert_eq!(store.list().await.unwrap(), [written]);
            }
        }
    });
}

#[test]
fn a_backup_that_ends_early_leaves_nothing_whichever_stages_are_busy() {
    let data = random(PART_BYTES + 9 * CHUNK_BYTES);
    with_one_blocking_thread(async {
        for bytes in [
            0,
            1,
            CHUNK_BYTES,
            2 * CHUNK_BYTES,
            3 * CHUNK_BYTES,
            data.len() - 1,
        ] {
            for end in ["drop", "abort", "finish"] {
                let directory = tempfile::tempdir().unwrap();
                let store = open(directory.path(), None);
                let mut writing = store.begin("c1", NOW, data.len() as u64).unwrap();
                writing.put(&data[..bytes]).await.unwrap();
                match end {
                    "drop" => drop(writing),
                    "abort" => writing.abort().await,
                    _ => assert!(writing.finish(manifest()).await.is_err()),
                }
                wait_until_no_task_is_left().await;
                // Count the files on the only blocking thread, so that the count runs after any
                // cleanup jobs that are still queued.
                let folder = directory.path().join("etcd/c1").join(manifest().id);
                let files = tokio::task::spawn_blocking(|| {
                    std::fs::read_dir(folder).into_iter().flatten().count()
                });
                assert_eq!(files.await.unwrap(), 0, "{end} after {bytes} bytes");
            }
        }
    });
}

#[tokio::test]
async fn a_store_that_hangs_stops_the_source_and_a_cancelled_put_ends_the_backup() {
    const LIMIT: usize = PARTS_AT_ONCE * PART_BYTES + 10 * CHUNK_BYTES;
    let directory = tempfile::tempdir().unwrap();
    // The request that begins the upload succeeds, and every upload of a part hangs.
    let (store, _) = inject(&open(directory.path(), None), Fault::Hangs, 1);
    let (data, accepted_bytes) = (random(2 * LIMIT), AtomicUsize::new(0));
    let mut writing = store.begin("c1", NOW, data.len() as u64).unwrap();
    // The paused clock advances only when no pipeline stage is busy, so the timeout fires only once
    // the pipeline has stalled.
    tokio::time::pause();
    let source = async {
        for piece in data.chunks(PIECE_BYTES) {
            writing.put(piece).await.unwrap();
            accepted_bytes.fetch_add(piece.len(), Ordering::Relaxed);
        }
    };
    assert!(
        tokio::time::timeout(Duration::from_secs(1), source)
            .await
            .is_err()
    );
    let accepted_bytes = accepted_bytes.into_inner();
    assert!(
        (PART_BYTES..LIMIT).contains(&accepted_bytes),
        "{accepted_bytes} bytes"
    );

    assert!(writing.put(b"more").await.is_err());
    assert!(writing.finish(manifest()).await.is_err());
    wait_until_no_task_is_left().await;
}

#[tokio::test]
async fn the_unfinished_file_is_in_the_directory_that_is_flushed() {
    let directory = tempfile::tempdir().unwrap();
    let mut writing = open(directory.path(), None)
        .begin("c1", NOW, u64::MAX)
        .unwrap();
    writing
        .put(&random(PART_BYTES + 8 * CHUNK_BYTES))
        .await
        .unwrap();
    let flushed = &writing.writeback.as_ref().unwrap().directory;
    assert_eq!(std::fs::read_dir(flushed).unwrap().count(), 1);
}

#[tokio::test]
async fn a_scheduler_that_is_fenced_meanwhile_withdraws_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path(), None);
    // Fail the second request, which writes the manifest.
    let (faulty, injector) = inject(&store, Fault::Fails, 1);
    let fenced = faulty.fenced(move || {
        if *injector.has_injected.borrow() {
            return Err(StoreError::Store("fenced".to_owned()));
        }
        Ok(())
    });
    assert!(write(&fenced, b"data", 1).await.is_err());
    assert_eq!(store.list().await.unwrap().len(), 1);
}
