//! Reads the keys of a backup, or of a follower's snapshot, while the data passes by.

mod comparison;
mod usage;

use std::io;
use std::io::Read;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use etcd_backup::unpacking::Unpacked;
use etcd_keys::{Database, Scratch, Wanted};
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

/// The network and the reader work side by side.
const PIECES_AHEAD: usize = 8;

/// Begins work with files, on a thread of its own. The allocator hands the heap of a thread that has ended
/// to the next one, whereas each thread of a pool would keep some megabytes.
pub fn spawn_thread<T: Send + 'static>(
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
    pub(crate) env: Arc<Environment>,
    reading_keys: tokio::sync::Mutex<()>,
}

impl KeyReader {
    pub(crate) fn new(env: Arc<Environment>) -> Self {
        KeyReader {
            env,
            reading_keys: tokio::sync::Mutex::default(),
        }
    }

    /// The keys of the cluster, with every write that was acknowledged before, and the member that sent
    /// them. A range over many keys would fill the memory of that member.
    pub(crate) async fn keys_now(
        &self,
        wanted: &Wanted,
        job: &Job,
    ) -> Result<(Database, MemberEndpoint), KeyspaceError> {
        self.keys_from(None, wanted, job).await
    }

    /// The same from one member, or from the best one.
    pub(crate) async fn keys_from(
        &self,
        pod: Option<SlotName>,
        wanted: &Wanted,
        job: &Job,
    ) -> Result<(Database, MemberEndpoint), KeyspaceError> {
        let _turn = self.turn(job).await;
        job.set_step("waiting for a follower to start a snapshot");
        let donors = pod.map_or(Donors::Healthy, Donors::Only);
        let snapshot = self.env.cluster.snapshot(donors, job.initiator()).await;
        let snapshot = snapshot.map_err(KeyspaceError::NoSnapshot)?;
        let stream = DatabaseStream {
            name: format!("the snapshot of {}", snapshot.source.pod),
            bytes: snapshot.length,
            is_archive: false,
            pieces: snapshot.pieces.map_ok(Bytes::from).err_into().boxed(),
        };
        Ok((self.read_keys(stream, wanted, job).await?, snapshot.source))
    }

    pub(crate) async fn turn(&self, job: &Job) -> tokio::sync::MutexGuard<'_, ()> {
        job.set_step(
            "waiting until the scheduler has read a database for another request",
        );
        job.wait_for(self.reading_keys.lock()).await
    }

    pub(crate) async fn read_keys(
        &self,
        mut stream: DatabaseStream<'_>,
        wanted: &Wanted,
        job: &Job,
    ) -> Result<Database, KeyspaceError> {
        // Both kinds of stream compare their checksums at their end.
        let (sender, reading) = spawn_parser(
            stream.name.clone(),
            stream.is_archive,
            wanted.clone(),
            self.env.disk.scratch.clone(),
        );
        let mut received = 0;
        while let Some(piece) = stream.pieces.try_next().await? {
            job.progress();
            received += piece.len() as u64;
            let percent = (received * 100 / stream.bytes.max(1)).min(100);
            job.set_step(format!("reading {}: {percent} %", stream.name));
            if sender.send(piece).await.is_err() && !stream.is_archive {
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
