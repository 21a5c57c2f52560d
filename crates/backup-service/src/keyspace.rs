//! Reads the keys of a backup, or of a follower's snapshot, while the data is being streamed.

mod comparison;
mod usage;

use std::io;
use std::io::Read;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use etcd_backup::unpacking::Unpacked;
use etcd_keys::{Database, ReadFilter, Scratch};
use etcd_launch::SlotName;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use tokio::sync::{mpsc, oneshot};

pub use self::comparison::MemberHashes;
pub use self::usage::UsageMeasurement;
pub(crate) use self::usage::UsageMeter;
use crate::cluster::{Donors, MemberEndpoint};
use crate::environment::Environment;
use crate::error::{BackupError, KeyspaceError};
use crate::jobs::Job;

/// How many chunks are buffered for the parser thread, so that downloading and parsing run in
/// parallel.
const BUFFERED_CHUNKS: usize = 8;

/// Runs blocking file work on a new thread, and returns a future for its result.
///
/// A thread pool would use more memory: each pooled thread keeps some megabytes of heap, whereas
/// the allocator reuses the heap of a finished thread for the next one.
pub fn spawn_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, KeyspaceError> + Send + 'static,
) -> impl Future<Output = Result<T, KeyspaceError>> {
    let (sender, receiver) = oneshot::channel();
    let spawn_result =
        std::thread::Builder::new().spawn(move || drop(sender.send(work())));
    async {
        spawn_result?;
        receiver.await.unwrap_or(Err(BackupError::Crashed.into()))
    }
}

/// A blocking [`Read`] over the chunks that arrive on a channel. It reports the end of the data
/// when the channel closes, so only the sender knows whether the data was complete.
struct ChannelReader {
    chunks: mpsc::Receiver<Bytes>,
    current_chunk: Bytes,
}

impl Read for ChannelReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.current_chunk.is_empty()
            && let Some(next) = self.chunks.blocking_recv()
        {
            self.current_chunk = next;
        }
        (&mut self.current_chunk).reader().read(into)
    }
}

/// An etcd database that is being streamed from a backup store or from a member.
pub(crate) struct DatabaseStream<'a> {
    /// The name of the database in messages for operators.
    pub(crate) name: String,
    pub(crate) total_bytes: u64,
    pub(crate) is_archive: bool,
    pub(crate) pieces: BoxStream<'a, Result<Bytes, KeyspaceError>>,
}

/// Reads the keys of etcd databases, only one database at a time to limit memory use.
pub(crate) struct KeyReader {
    pub(crate) env: Arc<Environment>,
    read_lock: tokio::sync::Mutex<()>,
}

impl KeyReader {
    pub(crate) fn new(env: Arc<Environment>) -> Self {
        KeyReader {
            env,
            read_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Reads the cluster's current keys, including every write that was acknowledged before the
    /// call, and returns them with the member that sent them. They are read from a snapshot,
    /// because a range request over many keys would exhaust that member's memory.
    pub(crate) async fn read_current_keys(
        &self,
        filter: &ReadFilter,
        job: &Job,
    ) -> Result<(Database, MemberEndpoint), KeyspaceError> {
        self.read_member_keys(None, filter, job).await
    }

    /// Reads the current keys from a snapshot of the member in `pod`, or of the most suitable
    /// healthy member if `pod` is `None`.
    pub(crate) async fn read_member_keys(
        &self,
        pod: Option<SlotName>,
        filter: &ReadFilter,
        job: &Job,
    ) -> Result<(Database, MemberEndpoint), KeyspaceError> {
        let _guard = self.acquire_read_lock(job).await;
        job.set_step("waiting for a follower to start a snapshot");
        let donors = pod.map_or(Donors::Healthy, Donors::Only);
        let snapshot = self.env.cluster.snapshot(donors, job.initiator()).await;
        let snapshot = snapshot.map_err(KeyspaceError::NoSnapshot)?;
        let stream = DatabaseStream {
            name: format!("the snapshot of {}", snapshot.source.pod),
            total_bytes: snapshot.length,
            is_archive: false,
            pieces: snapshot.chunks.map_ok(Bytes::from).err_into().boxed(),
        };
        Ok((self.read_keys(stream, filter, job).await?, snapshot.source))
    }

    pub(crate) async fn acquire_read_lock(
        &self,
        job: &Job,
    ) -> tokio::sync::MutexGuard<'_, ()> {
        job.set_step(
            "waiting until the scheduler has read a database for another request",
        );
        job.wait_for(self.read_lock.lock()).await
    }

    pub(crate) async fn read_keys(
        &self,
        mut stream: DatabaseStream<'_>,
        filter: &ReadFilter,
        job: &Job,
    ) -> Result<Database, KeyspaceError> {
        // The parser need not verify a checksum: both archive and snapshot streams do that at their
        // end.
        let (sender, parser) = spawn_parser(
            stream.name.clone(),
            stream.is_archive,
            filter.clone(),
            self.env.disk.scratch.clone(),
        );
        let mut received = 0;
        while let Some(chunk) = stream.pieces.try_next().await? {
            job.report_progress();
            received += chunk.len() as u64;
            let percent = (received * 100 / stream.total_bytes.max(1)).min(100);
            job.set_step(format!("reading {}: {percent} %", stream.name));
            if sender.send(chunk).await.is_err() && !stream.is_archive {
                // The parser has stopped early. Awaiting it below returns the reason.
                break;
            }
        }
        drop(sender);
        let database = parser.await?;
        job.set_step("sorting the keys");
        Ok(database)
    }
}

/// Starts a thread that parses a database from the chunks sent to it, until the sender is dropped.
/// The caller has to verify the checksum.
pub(crate) fn spawn_parser(
    name: String,
    is_archive: bool,
    mut filter: ReadFilter,
    scratch: Scratch,
) -> (
    mpsc::Sender<Bytes>,
    impl Future<Output = Result<Database, KeyspaceError>>,
) {
    let (sender, pieces) = mpsc::channel(BUFFERED_CHUNKS);
    filter.skips_checksum = true;
    let parsed = spawn_thread(move || {
        let mut data = ChannelReader {
            chunks: pieces,
            current_chunk: Bytes::new(),
        };
        let read = if is_archive {
            Database::read(&mut Unpacked::new(data), &filter, &scratch)
        } else {
            Database::read(&mut data, &filter, &scratch)
        };
        read.map_err(|error| KeyspaceError::Unreadable(name, error))
    });
    (sender, parsed)
}
