//! Test doubles that simulate a slow connection to an etcd member and a faulty backup store.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// The size of the relay's read buffer. etcd sends a snapshot in chunks of 32 kB, so a snapshot
/// fills this buffer.
const CHUNK_BYTES: usize = 16 << 10;

/// The delay of each request while the store is slow. It is shorter than the timeout for requests
/// to a store.
const STORE_LATENCY: Duration = Duration::from_secs(12);

/// A TCP relay to etcd. While it is set to slow, large responses are forwarded one chunk at a time,
/// each after a call of `release_chunk`.
pub(super) struct SlowRelay {
    pub(super) port: u16,
    throttle: Arc<Throttle>,
    _relay: JoinSet<()>,
}

#[derive(Default)]
struct Throttle {
    is_slow: AtomicBool,
    next_chunk: Notify,
}

impl SlowRelay {
    pub(super) async fn start(etcd_port: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let throttle = Arc::<Throttle>::default();
        let (mut relay, shared) = (JoinSet::new(), Arc::clone(&throttle));
        relay.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(forward(client, etcd_port, Arc::clone(&shared)));
            }
        });
        SlowRelay {
            port,
            throttle,
            _relay: relay,
        }
    }

    pub(super) fn set_slow(&self, is_slow: bool) {
        self.throttle.is_slow.store(is_slow, Ordering::Relaxed);
    }

    pub(super) fn is_slow(&self) -> bool {
        self.throttle.is_slow.load(Ordering::Relaxed)
    }

    pub(super) fn release_chunk(&self) {
        self.throttle.next_chunk.notify_waiters();
    }
}

async fn forward(
    mut client: TcpStream,
    etcd_port: u16,
    throttle: Arc<Throttle>,
) -> io::Result<()> {
    let mut member = TcpStream::connect(("127.0.0.1", etcd_port)).await?;
    client.set_nodelay(true)?;
    member.set_nodelay(true)?;
    let ((mut from_client, mut to_client), (mut from_member, mut to_member)) =
        (client.split(), member.split());
    let forward_responses = async {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let length @ 1.. = from_member.read(&mut chunk).await? {
            if length == CHUNK_BYTES && throttle.is_slow.load(Ordering::Relaxed) {
                throttle.next_chunk.notified().await;
            }
            to_client.write_all(&chunk[..length]).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = forward_responses => ended,
        ended = io::copy(&mut from_client, &mut to_member) => ended.map(drop),
    }
}

/// The faults to inject into a backup store. A store that is set to full refuses writes, but still
/// allows deletions.
#[derive(Debug, Default)]
pub(super) struct StoreFaults {
    is_slow: AtomicBool,
    is_full: AtomicBool,
    delayed_requests: AtomicUsize,
    /// If set, listings omit all backups whose ID is less than or equal to this ID.
    last_hidden_id: Mutex<Option<String>>,
}

impl StoreFaults {
    pub(super) fn wrap(
        self: &Arc<Self>,
        store: etcd_backup::Store,
    ) -> etcd_backup::Store {
        store.with_layer(|inner| {
            Arc::new(FaultLayer {
                inner,
                faults: Arc::clone(self),
            })
        })
    }

    pub(super) fn set_slow(&self, is_slow: bool) {
        self.is_slow.store(is_slow, Ordering::Relaxed);
    }

    pub(super) fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    pub(super) fn hide_backups_up_to(&self, id: Option<String>) {
        *self.last_hidden_id.lock().unwrap() = id;
    }

    pub(super) fn is_delaying(&self) -> bool {
        self.delayed_requests.load(Ordering::Relaxed) > 0
    }

    async fn delay(self: Arc<Self>) {
        struct DelayGuard(Arc<StoreFaults>);

        impl Drop for DelayGuard {
            fn drop(&mut self) {
                self.0.delayed_requests.fetch_sub(1, Ordering::Relaxed);
            }
        }

        if self.is_slow.load(Ordering::Relaxed) {
            self.delayed_requests.fetch_add(1, Ordering::Relaxed);
            let _delayed = DelayGuard(self);
            tokio::time::sleep(STORE_LATENCY).await;
        }
    }
}

#[derive(Debug)]
struct FaultLayer {
    inner: Arc<dyn ObjectStore>,
    faults: Arc<StoreFaults>,
}

impl FaultLayer {
    fn delay(&self) -> impl Future<Output = ()> + use<> {
        Arc::clone(&self.faults).delay()
    }

    async fn admit_write(&self) -> Result<()> {
        self.delay().await;
        if self.faults.is_full.load(Ordering::Relaxed) {
            return Err(Error::Generic {
                store: "stand-in",
                source: "no space left on device".into(),
            });
        }
        Ok(())
    }

    fn delayed<T: Send + 'static>(
        &self,
        stream: BoxStream<'static, T>,
    ) -> BoxStream<'static, T> {
        self.delay().map(|()| stream).flatten_stream().boxed()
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
        self.admit_write().await?;
        self.inner.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.admit_write().await?;
        self.inner.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.delay().await;
        self.inner.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.delayed(self.inner.delete_stream(paths))
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let hidden_until = self.faults.last_hidden_id.lock().unwrap().clone();
        let files = self.inner.list(prefix).try_filter(move |file| {
            // Only the files of full backups have paths with four components: service, cluster,
            // backup ID and file name.
            let parts: Vec<&str> = file.location.as_ref().split('/').collect();
            let is_hidden =
                matches!(parts[..], [_, _, id, _] if Some(id) <= hidden_until.as_deref());
            std::future::ready(!is_hidden)
        });
        self.delayed(files.boxed())
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.delay().await;
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(
        &self,
        from: &Path,
        to: &Path,
        options: CopyOptions,
    ) -> Result<()> {
        self.admit_write().await?;
        self.inner.copy_opts(from, to, options).await
    }
}
