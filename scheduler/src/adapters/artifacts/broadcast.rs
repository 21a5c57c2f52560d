//! Reads and encrypts a backup archive only once for all executors that request it at the same
//! time.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use etcd_backup::StoreError;
use etcd_launch::sealed_snapshot::{
    SealError, SnapshotEncryptor, SnapshotRequest, StreamKey,
};
use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::warn;

use crate::state::task::spawn_detached;

/// How long the first executor's download waits for other executors to join it. An executor that
/// arrives later gets a separate stream.
const JOIN_TIMEOUT: Duration = Duration::from_secs(1);
/// An executor that stalls the shared stream for this long is disconnected, and requests the
/// archive again. This must be less than the 60 s after which the other executors give up.
const STALL_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 20 });
/// The number of chunks by which the fastest executor can be ahead of the slowest.
const BUFFERED_CHUNKS: usize = 16;

type Subscriber = mpsc::Sender<io::Result<Bytes>>;

/// A shared stream that further executors can join until it starts sending.
#[derive(Debug)]
struct PendingStream {
    path: String,
    key: StreamKey,
    subscribers: mpsc::UnboundedSender<Subscriber>,
}

#[derive(Debug, Default)]
pub(crate) struct Broadcaster(Mutex<Option<PendingStream>>);

impl Broadcaster {
    /// Subscribes an authorized request to the encrypted stream of an archive. Returns the stream's
    /// key, encrypted for the requester, and the stream.
    ///
    /// `archive` is read only if there is no pending stream to join. The stream starts without
    /// further waiting once `expected` executors have joined.
    pub(crate) fn subscribe(
        &self,
        request: &SnapshotRequest,
        expected: usize,
        archive: BoxStream<'static, Result<Bytes, StoreError>>,
    ) -> Result<(String, impl Stream<Item = io::Result<Bytes>> + use<>), SealError> {
        let (subscriber, mut chunks) = mpsc::channel(BUFFERED_CHUNKS);
        let mut pending = self.0.lock();
        let sealed_key = if let Some(pending) = pending.as_ref()
            && pending.path == request.path
            && pending.subscribers.send(subscriber.clone()).is_ok()
        {
            pending.key.seal_for(request)?
        } else {
            let (key, header, encryptor) = StreamKey::generate(&request.path)?;
            let sealed_key = key.seal_for(request)?;
            let (subscribers, joining) = mpsc::unbounded_channel();
            spawn_detached(async move {
                let subscribers = gather_subscribers(subscriber, joining, expected).await;
                forward_to_subscribers(
                    encrypt_stream(archive, header, encryptor).boxed(),
                    subscribers,
                )
                .await;
            });
            *pending = Some(PendingStream {
                path: request.path.clone(),
                key,
                subscribers,
            });
            sealed_key
        };
        Ok((
            sealed_key,
            stream::poll_fn(move |context| chunks.poll_recv(context)),
        ))
    }
}

async fn gather_subscribers(
    first: Subscriber,
    mut joining: mpsc::UnboundedReceiver<Subscriber>,
    expected: usize,
) -> Vec<Subscriber> {
    let mut subscribers = vec![first];
    let _ = timeout(JOIN_TIMEOUT, async {
        while subscribers.len() < expected
            && let Some(subscriber) = joining.recv().await
        {
            subscribers.push(subscriber);
        }
    })
    .await;
    joining.close();
    while let Some(subscriber) = joining.recv().await {
        subscribers.push(subscriber);
    }
    subscribers
}

async fn forward_to_subscribers(
    mut chunks: BoxStream<'static, io::Result<Bytes>>,
    mut subscribers: Vec<Subscriber>,
) {
    while !subscribers.is_empty()
        && let Some(chunk) = chunks.next().await
    {
        if let Err(error) = &chunk {
            warn!(%error, "cannot send a backup to the agents");
        }
        let limit = if subscribers.len() > 1 {
            STALL_TIMEOUT
        } else {
            Duration::MAX
        };
        let sent = subscribers.into_iter().map(|subscriber| {
            let copy = chunk.as_ref().cloned().map_err(|error| error.kind().into());
            async move {
                subscriber
                    .send_timeout(copy, limit)
                    .await
                    .ok()
                    .map(|()| subscriber)
            }
        });
        subscribers = join_all(sent).await.into_iter().flatten().collect();
    }
}

/// Encrypts `data` with `encryptor`. The output starts with `header`, which was generated
/// together with `encryptor`.
fn encrypt_stream<Chunk: AsRef<[u8]>>(
    data: BoxStream<'static, Result<Chunk, StoreError>>,
    header: Vec<u8>,
    encryptor: SnapshotEncryptor,
) -> impl Stream<Item = io::Result<Bytes>> + use<Chunk> {
    let chunks =
        stream::try_unfold((data, Some(encryptor)), async |(mut data, encryptor)| {
            let Some(mut encryptor) = encryptor else {
                return Ok(None);
            };
            let (chunk, encryptor) =
                match data.try_next().await.map_err(io::Error::other)? {
                    Some(chunk) => (encryptor.seal(chunk.as_ref()), Some(encryptor)),
                    None => (encryptor.finish(), None),
                };
            Ok(Some((
                chunk.map_err(io::Error::other)?.into(),
                (data, encryptor),
            )))
        });
    stream::iter([Ok(header.into())]).chain(chunks)
}

#[cfg(test)]
mod tests {
    use etcd_launch::sealed_snapshot::{SchedulerKey, SnapshotDecryptor};

    use super::*;

    const CHUNK_COUNT: usize = 4 * BUFFERED_CHUNKS;

    struct Download {
        decryptor: SnapshotDecryptor,
        sealed_key: String,
        chunks: BoxStream<'static, io::Result<Bytes>>,
    }

    impl Download {
        /// Starts a download of the path with this `secret`. If that starts a new stream, the
        /// archive consists of repetitions of `byte`.
        fn begin(broadcaster: &Broadcaster, secret: &str, byte: u8) -> Self {
            let key = SchedulerKey::new().unwrap();
            let url = key.add_to(&format!("http://scheduler/{secret}/file"));
            let (url, opening) =
                SnapshotDecryptor::prepare_download(&url).unwrap().unwrap();
            let (header, hidden) =
                url["http://scheduler/".len()..].split_once('/').unwrap();
            let request = key.decrypt_request(header, hidden).unwrap();
            let archive = stream::repeat(Bytes::from(vec![byte]))
                .take(CHUNK_COUNT)
                .map(Ok)
                .boxed();
            let (sealed_key, pieces) =
                broadcaster.subscribe(&request, 3, archive).unwrap();
            Download {
                decryptor: opening,
                sealed_key,
                chunks: pieces.boxed(),
            }
        }

        async fn finish(self) -> Result<Vec<u8>, SealError> {
            let mut opening =
                self.decryptor.with_stream_key(self.sealed_key.as_bytes())?;
            let pieces: Vec<Bytes> = self.chunks.try_collect().await.unwrap();
            let data = opening.open(&pieces.concat())?;
            opening.finish().map(|()| data)
        }
    }

    #[tokio::test]
    async fn one_read_serves_all_and_a_stalled_executor_is_dropped() {
        let broadcaster = Broadcaster::default();
        let [first, second, stalled] =
            [1, 2, 3].map(|byte| Download::begin(&broadcaster, "a", byte));
        let (first, second) = tokio::join!(first.finish(), second.finish());
        assert_eq!([first.unwrap(), second.unwrap()], [[1; CHUNK_COUNT]; 2]);
        assert!(matches!(stalled.finish().await, Err(SealError::Damaged)));

        // A slow executor is not disconnected if it is the only subscriber, since it delays no
        // other.
        let again = Download::begin(&broadcaster, "a", 4);
        tokio::time::sleep(3 * STALL_TIMEOUT).await;
        assert_eq!(again.finish().await.unwrap(), [4; CHUNK_COUNT]);
    }

    #[tokio::test]
    async fn a_key_opens_one_stream_for_one_executor() {
        let broadcaster = Broadcaster::default();
        let [one, other] = [("a", 1), ("b", 2)]
            .map(|(secret, byte)| Download::begin(&broadcaster, secret, byte));
        assert_eq!(other.finish().await.unwrap(), [2; CHUNK_COUNT]);

        let stranger = Download::begin(&broadcaster, "a", 3);
        let with_foreign_key = Download {
            sealed_key: one.sealed_key.clone(),
            ..stranger
        };
        assert!(with_foreign_key.finish().await.is_err());

        let pieces = Download::begin(&broadcaster, "a", 4).chunks;
        assert!(
            Download {
                chunks: pieces,
                ..one
            }
            .finish()
            .await
            .is_err()
        );
    }
}
