//! Reads the keys of a backup, or of a follower's snapshot, while the data passes by.

use std::io::{self, Read};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::{Buf, Bytes};
use etcd_api::backup_id;
use etcd_backup::unpacking::Unpacked;
use etcd_keys::{Database, Wanted};
use etcd_launch::PodIndex;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use tokio::sync::{MutexGuard, mpsc, oneshot};

use super::{Backups, NoBackup, NoKeys};
use crate::adapters::members::snapshots::{self, Donors, Source};

/// The network and the reader work side by side.
const PIECES_AHEAD: usize = 8;

/// What a long piece of work is doing, in words for operators. Clones say the same.
#[derive(Clone, Debug, Default)]
pub struct Doing(Arc<Mutex<String>>);

impl Doing {
    /// Says something else from now on.
    pub fn set(&self, text: impl Into<String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = text.into();
    }

    /// What it says.
    pub fn get(&self) -> String {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// Begins work with files, on a thread of its own. The allocator hands the heap of a thread that has ended
/// to the next one, whereas each thread of a pool would keep some megabytes.
pub fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, NoKeys> + Send + 'static,
) -> impl Future<Output = Result<T, NoKeys>> {
    let (sender, ended) = oneshot::channel();
    let begun = std::thread::Builder::new().spawn(move || drop(sender.send(work())));
    async {
        begun?;
        ended.await.unwrap_or(Err(NoBackup::Crashed.into()))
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
struct Coming<'a> {
    /// As operators call it.
    name: String,
    bytes: u64,
    is_archive: bool,
    pieces: BoxStream<'a, Result<Bytes, NoKeys>>,
}

impl Backups {
    /// The keys of a backup.
    ///
    /// # Errors
    ///
    /// If there is none, or it cannot be read.
    pub async fn keys_of(
        self: &Arc<Self>,
        id: &str,
        wanted: &Wanted,
        doing: &Doing,
    ) -> Result<Database, NoKeys> {
        let _turn = self.turn(doing).await;
        doing.set(match backup_id::is_moment(id) {
            true => format!("building {id} from a full backup and segments"),
            false => format!("waiting for the store to send backup {id}"),
        });
        let (manifest, pieces) = self.read(id, 0).await?;
        let coming = Coming {
            name: format!("backup {}", manifest.id),
            bytes: manifest.archive_bytes,
            is_archive: true,
            pieces: pieces.map_err(|why| NoBackup::from(why).into()).boxed(),
        };
        self.read_keys(coming, wanted, doing).await
    }

    /// The keys of the cluster, with every write that was acknowledged before, and the member that sent
    /// them. A range over many keys would fill the memory of that member.
    pub(crate) async fn keys_now(
        &self,
        wanted: &Wanted,
        doing: &Doing,
    ) -> Result<(Database, Source), NoKeys> {
        self.keys_from(None, wanted, doing).await
    }

    /// The same from one member, or from the best one.
    pub(super) async fn keys_from(
        &self,
        pod: Option<PodIndex>,
        wanted: &Wanted,
        doing: &Doing,
    ) -> Result<(Database, Source), NoKeys> {
        let _turn = self.turn(doing).await;
        doing.set("waiting for a follower to start a snapshot");
        let published = self.published.borrow().clone();
        let begun = snapshots::begin_any(
            &published,
            &self.readers,
            pod.map_or(Donors::Healthy, Donors::Only),
        )
        .await;
        let (source, begun, _reading) = begun.map_err(NoKeys::NoSnapshot)?;
        let rest = stream::try_unfold(begun.stream, async |mut stream| {
            Ok(stream.next().await?.map(|piece| (piece.into(), stream)))
        });
        let coming = Coming {
            name: format!("the snapshot of {}", source.pod),
            bytes: begun.length,
            is_archive: false,
            pieces: stream::iter([Ok(begun.first.into())]).chain(rest).boxed(),
        };
        Ok((self.read_keys(coming, wanted, doing).await?, source))
    }

    async fn turn(&self, doing: &Doing) -> MutexGuard<'_, ()> {
        doing.set("waiting until the scheduler has read a database for another request");
        self.reading_keys.lock().await
    }

    async fn read_keys(
        &self,
        mut coming: Coming<'_>,
        wanted: &Wanted,
        doing: &Doing,
    ) -> Result<Database, NoKeys> {
        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        let (name, is_archive) = (coming.name.clone(), coming.is_archive);
        let (mut wanted, scratch) = (wanted.clone(), self.scratch.clone());
        // The stream of a member compares its checksum, and gzip that of an archive.
        wanted.is_checked = true;
        let reading = aside(move || {
            let piece = Bytes::new();
            let mut data = Received { pieces, piece };
            let read = match is_archive {
                true => Database::read(&mut Unpacked::new(data), &wanted, &scratch),
                false => Database::read(&mut data, &wanted, &scratch),
            };
            read.map_err(|why| NoKeys::Unreadable(name, why))
        });
        let mut received = 0;
        while let Some(piece) = coming.pieces.try_next().await? {
            received += piece.len() as u64;
            let percent = (received * 100 / coming.bytes.max(1)).min(100);
            doing.set(format!("reading {}: {percent} %", coming.name));
            if sender.send(piece).await.is_err() {
                // The reader says why it has ended.
                break;
            }
        }
        drop(sender);
        let database = reading.await?;
        doing.set("sorting the keys");
        Ok(database)
    }
}
