//! The state store in ZooKeeper, so that a scheduler can start on another host.
//!
//! One scheduler at a time holds a lock, which ZooKeeper deletes when the scheduler's
//! session expires. Every write is refused by ZooKeeper itself if the lock is gone. A
//! scheduler that is cut off never hears that its session has expired, so it counts on the
//! lock only for a part of the session's time after ZooKeeper has last confirmed it.
//!
//! Only a write confirms it. A server that has lost its leader goes on answering what it knows, while
//! the others may have given the lock away. Writes need a majority of the servers. The smallest one
//! checks that the lock is there, and changes nothing.
//!
//! Servers from version 3.4 on will do, which DC/OS has. They close the connection on requests that
//! they do not know.

mod acl;
mod credentials;
pub(super) mod election;
pub(super) mod servers;
pub(super) mod standbys;
mod uptime;

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

pub(crate) use credentials::StateAccess;
use credentials::{CredentialLine, Credentials};
use election::{Lock, Readiness, acquire_lock, keep_lock};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use uptime::Uptime;
use zookeeper_client::{Acls, Client, CreateMode, Error, OwnedLockClient};

use super::{Fence, StoreError, Table};
use crate::state::task::spawn_detached;

/// ZooKeeper forgets a scheduler that it has not heard of for so long. The servers may
/// choose another time, within their limits.
const SESSION: Duration = Duration::from_secs(20);

/// The oldest servers that this store works with. Newer ones know all their requests.
const OLDEST: (u32, u32, u32) = (3, 4, 0);

/// For one question to ZooKeeper.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// The client leaves a server that is silent for so long. It may try the same one again first, and the lock has to
/// be confirmed by another before half of the session is over. A server also answers no ping while it commits a write.
const SILENCE_LIMIT: Duration = Duration::from_secs(4);

/// Without an answer, the lock ends with the session.
const RELEASE_WITHIN: Duration = Duration::from_secs(1);

/// Why ZooKeeper answers `NoAuth`.
pub(crate) const REFUSES: &str = "not authorized: scheduler.zookeeper_credentials has no password of this state. Copy \
    the file from a scheduler that works, or put the earlier password back on a line above the new one";

/// Where in ZooKeeper, and as whom. It holds a secret, so it cannot be printed.
#[derive(Clone)]
pub(crate) struct ZooKeeperPlace {
    servers: String,
    path: String,
    credentials: Option<Arc<Credentials>>,
    /// Whether opening the store waits for the lock without a time limit.
    pub(crate) is_standby: bool,
}

impl ZooKeeperPlace {
    /// From options that were checked: `zk://host:port,host:port/path`. Without a path it
    /// is the one of the DC/OS SDK.
    ///
    /// # Errors
    ///
    /// When the file with the credentials cannot be read.
    pub(crate) fn new(
        url: &str,
        credentials: Option<&Path>,
        service: &str,
    ) -> Result<Self, StoreError> {
        let (servers, path) = etcd_config::split_zookeeper_url(url, service);
        let credentials = credentials
            .map(Credentials::open)
            .transpose()?
            .map(Arc::new);
        Ok(ZooKeeperPlace {
            servers: servers.to_owned(),
            path,
            credentials,
            is_standby: false,
        })
    }

    /// For messages.
    pub(super) fn shown(&self) -> PathBuf {
        PathBuf::from(format!("zk://{}{}", self.servers, self.path))
    }
}

/// The version of a node that nobody has changed yet.
const NEW: i32 = 0;

/// What is in a node.
#[derive(Default)]
struct Found {
    /// `None` also if nothing was ever written to the node: its scheduler has died before.
    value: Option<Vec<u8>>,
    /// `None` if there is no node.
    version: Option<i32>,
}

#[derive(Clone)]
enum Trouble {
    Unreachable(String),
    HeldBy(String),
}

impl Trouble {
    fn of(error: impl ToString) -> Self {
        Trouble::Unreachable(error.to_string())
    }

    fn at(self, place: &ZooKeeperPlace) -> StoreError {
        let place = place.shown();
        match self {
            Trouble::Unreachable(why) => StoreError::Unreachable { place, why },
            Trouble::HeldBy(holder) => StoreError::Held { place, holder },
        }
    }
}

enum Session {
    Holder {
        lock: Arc<Lock>,
        keeping: AbortHandle,
        /// Set if `keeping` has panicked. It also ends on purpose, when the state is deleted.
        has_crashed: Arc<AtomicBool>,
    },
    /// Reads the state without the lock.
    Observer(Box<Client>),
}

pub(crate) struct ZooKeeper {
    place: ZooKeeperPlace,
    /// A thread of its own: it looks after the lock, and whoever asks waits for the answer.
    runtime: Option<Runtime>,
    session: Session,
}

/// What the tasks need that run while this scheduler holds the lock.
#[derive(Clone)]
pub(crate) struct LockHolder {
    place: ZooKeeperPlace,
    lock: Arc<Lock>,
}

impl LockHolder {
    pub(crate) async fn watch_standbys(self) {
        standbys::watch(self.place, self.lock).await;
    }

    pub(crate) async fn follow_credentials(self) {
        credentials::sync_acls(self.place, self.lock).await;
    }
}

impl ZooKeeper {
    pub(super) fn lock_holder(&self) -> Option<LockHolder> {
        Some(LockHolder {
            place: self.place.clone(),
            lock: Arc::clone(self.lock().ok()?),
        })
    }

    pub(super) fn spawn_holder_tasks(&self) {
        if let Some((runtime, holder)) = self.runtime.as_ref().zip(self.lock_holder()) {
            runtime.spawn(holder.clone().watch_standbys());
            runtime.spawn(holder.follow_credentials());
        }
    }

    pub(super) fn open(
        place: &ZooKeeperPlace,
        standby: Option<watch::Receiver<Readiness>>,
    ) -> Result<Self, StoreError> {
        let at = place.clone();
        Self::with_session(place, async move {
            let lock = Arc::new(Lock(parking_lot::Mutex::new(
                acquire_lock(&at, standby).await?,
            )));

            let task = spawn_detached(keep_lock(at, Arc::clone(&lock)));
            let (keeping, has_crashed) =
                (task.abort_handle(), Arc::<AtomicBool>::default());
            let crash = Arc::clone(&has_crashed);
            spawn_detached(async move {
                let has_panicked = task.await.is_err_and(|error| error.is_panic());
                crash.store(has_panicked, Ordering::Relaxed);
            });
            Ok(Session::Holder {
                lock,
                keeping,
                has_crashed,
            })
        })
    }

    pub(super) fn observe(place: &ZooKeeperPlace) -> Result<Self, StoreError> {
        let at = place.clone();
        Self::with_session(place, async move {
            Ok(Session::Observer(Box::new(connect(&at).await?)))
        })
    }

    fn with_session(
        place: &ZooKeeperPlace,
        session: impl Future<Output = Result<Session, Trouble>> + Send + 'static,
    ) -> Result<Self, StoreError> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("zookeeper")
            .enable_all()
            .build()
            .map_err(|error| Trouble::of(error).at(place))?;
        Ok(ZooKeeper {
            session: ask(&runtime, session).map_err(|trouble| trouble.at(place))?,
            place: place.clone(),
            runtime: Some(runtime),
        })
    }

    pub(super) fn fence(&self) -> Fence {
        Fence(self.lock().ok().map(|lock| Arc::clone(lock) as _))
    }

    /// Ends this scheduler's term now, so that a standby need not wait for the session to expire.
    pub(super) fn release(&self) {
        let Session::Holder { lock, keeping, .. } = &self.session else {
            return;
        };
        keeping.abort();
        self.note_loss(true);
        let lock = Arc::clone(&lock.0.lock().lock);
        let deleted = self.ask(async move {
            let delete = lock.client().delete(lock.lock_path(), None);
            tokio::time::timeout(RELEASE_WITHIN, delete)
                .await
                .unwrap_or(Err(Error::Timeout))
        });
        if deleted.is_ok() {
            tracing::info!("released the lock of the state store");
        }
    }

    /// Fails once the task that confirms the lock has panicked, and with `scheduler.standby` once a standby may have taken over.
    pub(super) fn check_term(&self) -> Result<(), StoreError> {
        let held = self.lock()?.0.lock();
        let has_expired =
            held.confirmed_at.elapsed() >= held.lock.client().session_timeout();
        let is_abandoned = matches!(&self.session, Session::Holder { has_crashed, .. } if has_crashed.load(Ordering::Relaxed));
        if is_abandoned || self.place.is_standby && (has_expired || held.was_lost) {
            return Err(self.no_lock());
        }
        Ok(())
    }

    pub(crate) fn is_world_writable(&self) -> bool {
        self.lock()
            .is_ok_and(|lock| lock.0.lock().is_world_writable)
    }

    /// Whether this scheduler has held the lock ever since its last look at the state.
    pub(super) fn has_always_been_held(&self) -> Result<bool, StoreError> {
        self.check_term()?;
        let held = self.lock()?.0.lock();
        if !held.is_confirmed() {
            let trouble = held.last_error.clone();
            let silent = || Trouble::of("ZooKeeper does not answer");
            return Err(trouble.unwrap_or_else(silent).at(&self.place));
        }
        Ok(!held.was_lost)
    }

    /// Whether the state must be read before it counts again.
    pub(super) fn note_loss(&self, was_lost: bool) {
        if let Ok(lock) = self.lock() {
            lock.0.lock().was_lost = was_lost;
        }
    }

    pub(super) fn read(
        &self,
        table: Table,
        key: &str,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.find(table, key)?.value)
    }

    pub(super) fn write(
        &self,
        table: Table,
        key: &str,
        value: &[u8],
        check: impl FnOnce(Option<&[u8]>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let found = self.find(table, key)?;
        check(found.value.as_deref())?;
        let (held, asked) = (Arc::clone(self.lock()?), Uptime::now());
        let (lock, path) = (Arc::clone(&held.0.lock().lock), self.path(table, key));
        let (value, parent) = (value.to_vec(), self.table(table));
        let written = self.ask(async move {
            let version = match found.version {
                Some(version) => version,
                // Version 3.4 knows no request by which the library makes a node only if the lock
                // is held. An empty node says nothing, so anybody may make it.
                None => {
                    let acl = repeat(|| acl::read_acl(lock.client(), &parent)).await?;
                    let options = CreateMode::Persistent.with_acls(Acls::new(&acl));
                    match repeat(|| lock.client().create(&path, &[], &options)).await {
                        Ok(_) | Err(Error::NodeExists) => NEW,
                        Err(error) => return Err(error),
                    }
                }
            };
            set_data(&lock, &path, &value, version).await?;
            held.0.lock().confirm(&lock, asked);
            Ok(())
        });
        written.map_err(|error| Trouble::of(error).at(&self.place))
    }

    pub(super) fn names(&self, table: Table) -> Result<Vec<String>, StoreError> {
        let (client, path) = (self.client(), self.table(table));
        let names = self.ask(async move { repeat(|| client.list_children(&path)).await });
        let mut names = match names {
            Ok(names) => names,
            // Everything was deleted.
            Err(Error::NoNode) => Vec::new(),
            Err(error) => return Err(Trouble::of(error).at(&self.place)),
        };
        names.sort();
        Ok(names)
    }

    /// Deletes what this store has made, the lock last. It is not taken again. The path may
    /// have other things below it, which stay.
    pub(super) fn delete(&self) -> Result<(), StoreError> {
        let Session::Holder { keeping, .. } = &self.session else {
            return Err(self.no_lock());
        };
        keeping.abort();
        let (client, path) = (self.client(), self.place.path.clone());
        let deleted = self.ask(async move {
            for own in own_nodes() {
                delete_all(&client, format!("{path}/{own}")).await?;
            }
            match client.delete(&path, None).await {
                // DC/OS Enterprise lets a service create its node below `/`, but not delete it.
                Ok(()) | Err(Error::NoNode | Error::NotEmpty | Error::NoAuth) => Ok(()),
                Err(error) => Err(error),
            }
        });
        deleted.map_err(|error| Trouble::of(error).at(&self.place))
    }

    fn find(&self, table: Table, key: &str) -> Result<Found, StoreError> {
        let (client, path) = (self.client(), self.path(table, key));
        match self.ask(async move { repeat(|| client.get_data(&path)).await }) {
            Ok((value, stat)) => {
                let is_new = value.is_empty() && stat.version == NEW;
                Ok(Found {
                    value: (!is_new).then_some(value),
                    version: Some(stat.version),
                })
            }
            Err(Error::NoNode) => Ok(Found::default()),
            Err(error) => Err(Trouble::of(error).at(&self.place)),
        }
    }

    fn ask<T: Send + 'static>(
        &self,
        question: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        match &self.runtime {
            Some(runtime) => ask(runtime, within(question)),
            None => Err(Error::ClientClosed),
        }
    }

    fn lock(&self) -> Result<&Arc<Lock>, StoreError> {
        match &self.session {
            Session::Holder { lock, .. } => Ok(lock),
            Session::Observer(_) => Err(self.no_lock()),
        }
    }

    fn no_lock(&self) -> StoreError {
        StoreError::NoLock {
            place: self.place.shown(),
        }
    }

    fn client(&self) -> Client {
        match &self.session {
            Session::Holder { lock, .. } => lock.client(),
            Session::Observer(client) => Client::clone(client),
        }
    }

    fn table(&self, table: Table) -> String {
        format!("{}/{}", self.place.path, table.name())
    }

    fn path(&self, table: Table, key: &str) -> String {
        format!("{}/{key}", self.table(table))
    }
}

impl Drop for ZooKeeper {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // May be dropped where nothing may block.
            runtime.shutdown_background();
        }
    }
}

/// The children that this store creates below its path, the lock last.
fn own_nodes() -> impl Iterator<Item = &'static str> {
    Table::ALL.map(Table::name).into_iter().chain([
        super::upgrade::UNUSED_TABLE,
        standbys::STANDBYS_NODE,
        "lock",
    ])
}

/// With credentials, the state is this user's alone.
fn acls(place: &ZooKeeperPlace) -> Acls<'static> {
    match place.credentials {
        Some(_) => Acls::creator_all(),
        None => Acls::anyone_all(),
    }
}

/// Asks on the store's own thread, and waits here. The question has to end by itself.
fn ask<T: Send + 'static, E: From<Error> + Send + 'static>(
    runtime: &Runtime,
    question: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Result<T, E> {
    let (answer, answered) = mpsc::sync_channel(1);
    runtime.spawn(async move {
        // Fails only if nobody waits any more.
        let _ = answer.send(question.await);
    });
    answered
        .recv()
        .unwrap_or_else(|_| Err(Error::ClientClosed.into()))
}

impl From<Error> for Trouble {
    fn from(error: Error) -> Self {
        match error {
            Error::NoAuth => Trouble::of(REFUSES),
            error => Trouble::of(error),
        }
    }
}

async fn within<T>(question: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let answer = tokio::time::timeout(ANSWER_WITHIN, question).await;
    answer.unwrap_or(Err(Error::Timeout))
}

/// Repeats a request whose connection was lost. The client holds it back until it has another server, and the caller
/// bounds the time.
async fn repeat<T, Request: Future<Output = Result<T, Error>>>(
    request: impl Fn() -> Request,
) -> Result<T, Error> {
    loop {
        match request().await {
            Err(Error::ConnectionLoss | Error::Custom(_)) => {
                tokio::time::sleep(Duration::from_millis(20)).await
            }
            answer => return answer,
        }
    }
}

/// An attempt whose answer was lost may have been applied, which the next one finds by the version.
async fn set_data(
    lock: &OwnedLockClient,
    path: &str,
    value: &[u8],
    version: i32,
) -> Result<(), Error> {
    match repeat(|| lock.set_data(path, value, Some(version))).await {
        Err(Error::BadVersion) => {
            let (stored, stat) = repeat(|| lock.client().get_data(path)).await?;
            let is_applied = stored == value && stat.version == version + 1;
            is_applied.then_some(()).ok_or(Error::BadVersion)
        }
        written => written.map(drop),
    }
}

/// With every password that this process has read, so that a wrong file does not lock it out.
async fn connect(place: &ZooKeeperPlace) -> Result<Client, Error> {
    let lines = place
        .credentials
        .as_ref()
        .map(|credentials| credentials.all_seen_lines());
    connect_as(place, &lines.unwrap_or_default()).await
}

async fn connect_as(
    place: &ZooKeeperPlace,
    lines: &[CredentialLine],
) -> Result<Client, Error> {
    let mut connector = Client::connector()
        .with_session_timeout(SESSION)
        .with_connection_timeout(SILENCE_LIMIT)
        .with_server_version(OLDEST.0, OLDEST.1, OLDEST.2);
    for line in lines {
        connector = connector.with_auth("digest", line.as_bytes());
    }
    within(async {
        connector
            .connect(&servers::resolve(&place.servers).await?)
            .await
    })
    .await
}

/// ZooKeeper deletes only nodes that have no others below them.
async fn delete_all(client: &Client, path: String) -> Result<(), Error> {
    let mut left = vec![path];
    while let Some(node) = left.last().cloned() {
        let below = match client.list_children(&node).await {
            Ok(below) => below,
            Err(Error::NoNode) => Vec::new(),
            Err(error) => return Err(error),
        };
        if !below.is_empty() {
            left.extend(below.iter().map(|name| format!("{node}/{name}")));
            continue;
        }
        match client.delete(&node, None).await {
            Ok(()) | Err(Error::NoNode) => left.pop(),
            Err(error) => return Err(error),
        };
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_the_state_is() {
        #[track_caller]
        fn check(url: &str, service: &str, expected: &str) {
            let place = ZooKeeperPlace::new(url, None, service).unwrap();
            assert_eq!(place.shown(), Path::new(expected));
        }
        check("zk://a:1,b:2/state/etcd", "etcd", "zk://a:1,b:2/state/etcd");
        check("zk://a:1/state/", "etcd", "zk://a:1/state");
        // As the DC/OS SDK names it.
        check("zk://a:1/", "etcd", "zk://a:1/dcos-service-etcd");
        check("zk://a:1", "etcd", "zk://a:1/dcos-service-etcd");
        check("zk://a:1", "/team/etcd", "zk://a:1/dcos-service-team__etcd");
    }

    #[test]
    fn credentials_are_read_from_their_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "etcd:secret\n").unwrap();
        let place = ZooKeeperPlace::new("zk://a:1", Some(file.path()), "etcd").unwrap();
        assert_eq!(place.credentials.unwrap().all_seen_lines(), ["etcd:secret"]);
        let missing = ZooKeeperPlace::new("zk://a:1", Some(Path::new("/none")), "etcd");
        assert!(matches!(missing, Err(StoreError::System { .. })));
        for (text, expected) in [
            ("\u{feff}etcd:se:cret \r\n", "good"),
            ("etcd", "the password is missing. Write USER:PASSWORD"),
            ("hunter2:\n", "the password is missing"),
            (":hunter2", "the user is missing"),
            ("etcd:hunter2\nhunter2", "the password is missing"),
            ("etcd:old\n\netcd:se:cret\n", "good"),
        ] {
            std::fs::write(file.path(), text).unwrap();
            let read = credentials::read(file.path());
            let said = read.map_or_else(
                |why| why.to_string(),
                |read| {
                    assert_eq!(read.last().unwrap(), "etcd:se:cret");
                    "good".to_owned()
                },
            );
            assert!(said.contains(expected), "{text}: {said}");
            assert!(!said.contains("hunter2"), "{said}");
        }
    }
}
