//! Reads the keys of a backup, or of a follower's snapshot, while the data passes by.

pub(crate) mod comparing;
pub(crate) mod usage;

use std::io;
use std::io::Read;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use etcd_backup::unpacking::Unpacked;
use etcd_keys::{Database, Scratch, Wanted};
use etcd_launch::SlotName;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::{mpsc, oneshot};

use crate::adapters::members::snapshots;
use crate::adapters::members::snapshots::{Donors, Source};
use crate::controllers::context::Context;
use crate::controllers::errors::{BackupError, KeyspaceError};
use crate::controllers::jobs::Job;

/// The network and the reader work side by side.
const PIECES_AHEAD: usize = 8;

/// Begins work with files, on a thread of its own. The allocator hands the heap of a thread that has ended
/// to the next one, whereas each thread of a pool would keep some megabytes.
pub(crate) fn spawn_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, KeyspaceError> + Send + 'static,
) -> impl Future<Output = Result<T, KeyspaceError>> {
    let (sender, ended) = oneshot::channel();
    let begun = std::thread::Builder::new().spawn(move || drop(sender.send(work())));
    async {
        begun?;
        ended.await.unwrap_or(Err(BackupError::Crashed.into()))
    }
}

/// Pieces from the network, for a thread that may wait. The sender knows whether they were all.
struct Received {
    pieces: mpsc::Receiver<Bytes>,
    piece: Bytes,
}

impl Read for Received {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty()
            && let Some(next) = self.pieces.blocking_recv()
        {
            self.piece = next;
        }
        (&mut self.piece).reader().read(into)
    }
}

/// A database on its way.
pub(crate) struct DatabaseStream<'a> {
    /// As operators call it.
    pub(crate) name: String,
    pub(crate) bytes: u64,
    pub(crate) is_archive: bool,
    pub(crate) pieces: BoxStream<'a, Result<Bytes, KeyspaceError>>,
}

/// Reads one database at a time, so that memory stays small.
pub(crate) struct KeyReader {
    pub(crate) context: Arc<Context>,
    reading_keys: tokio::sync::Mutex<()>,
}

impl KeyReader {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        KeyReader {
            context,
            reading_keys: tokio::sync::Mutex::default(),
        }
    }

    /// The keys of the cluster, with every write that was acknowledged before, and the member that sent
    /// them. A range over many keys would fill the memory of that member.
    pub(crate) async fn keys_now(
        &self,
        wanted: &Wanted,
        job: &Job,
    ) -> Result<(Database, Source), KeyspaceError> {
        self.keys_from(None, wanted, job).await
    }

    /// The same from one member, or from the best one.
    pub(crate) async fn keys_from(
        &self,
        pod: Option<SlotName>,
        wanted: &Wanted,
        job: &Job,
    ) -> Result<(Database, Source), KeyspaceError> {
        let _turn = self.turn(job).await;
        job.set_step("waiting for a follower to start a snapshot");
        let published = snapshots::source_candidates(&self.context.published).await;
        let begun = snapshots::begin_any(
            &published,
            &self.context.members,
            &self.context.readers,
            pod.map_or(Donors::Healthy, Donors::Only),
            job.initiator(),
        )
        .await;
        let (source, begun, _reading) = begun.map_err(KeyspaceError::NoSnapshot)?;
        let rest = stream::try_unfold(begun.stream, async |mut stream| {
            Ok(stream.next().await?.map(|piece| (piece.into(), stream)))
        });
        let coming = DatabaseStream {
            name: format!("the snapshot of {}", source.pod),
            bytes: begun.length,
            is_archive: false,
            pieces: stream::iter([Ok(begun.first.into())]).chain(rest).boxed(),
        };
        Ok((self.read_keys(coming, wanted, job).await?, source))
    }

    pub(crate) async fn turn(&self, job: &Job) -> tokio::sync::MutexGuard<'_, ()> {
        job.set_step(
            "waiting until the scheduler has read a database for another request",
        );
        job.wait_for(self.reading_keys.lock()).await
    }

    pub(crate) async fn read_keys(
        &self,
        mut coming: DatabaseStream<'_>,
        wanted: &Wanted,
        job: &Job,
    ) -> Result<Database, KeyspaceError> {
        // Both kinds of stream compare their checksums at their end.
        let (sender, reading) = spawn_parser(
            coming.name.clone(),
            coming.is_archive,
            wanted.clone(),
            self.context.scratch.clone(),
        );
        let mut received = 0;
        while let Some(piece) = coming.pieces.try_next().await? {
            job.progress();
            received += piece.len() as u64;
            let percent = (received * 100 / coming.bytes.max(1)).min(100);
            job.set_step(format!("reading {}: {percent} %", coming.name));
            if sender.send(piece).await.is_err() && !coming.is_archive {
                // The reader says why it has ended.
                break;
            }
        }
        drop(sender);
        let database = reading.await?;
        job.set_step("sorting the keys");
        Ok(database)
    }
}

/// Parses the pieces that are sent to it, until the sender is dropped. The caller compares the checksum.
pub(crate) fn spawn_parser(
    name: String,
    is_archive: bool,
    mut wanted: Wanted,
    scratch: Scratch,
) -> (
    mpsc::Sender<Bytes>,
    impl Future<Output = Result<Database, KeyspaceError>>,
) {
    let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
    wanted.is_checked = true;
    let parsed = spawn_thread(move || {
        let mut data = Received {
            pieces,
            piece: Bytes::new(),
        };
        let read = if is_archive {
            Database::read(&mut Unpacked::new(data), &wanted, &scratch)
        } else {
            Database::read(&mut data, &wanted, &scratch)
        };
        read.map_err(|error| KeyspaceError::Unreadable(name, error))
    });
    (sender, parsed)
}
