//! Takes the lock, and confirms it for as long as the store is open.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use etcd_api::status::StandbyStatus;
use mesos_v1::Election;
use zookeeper_client::{
    Client, CreateMode, Error, LockOptions, LockPrefix, OwnedLockClient,
};

use super::{ANSWER_WITHIN, Table, Trouble, ZooKeeperPlace, acl, acls, connect, within};

/// So often in the time of a session the lock is confirmed.
const CONFIRMATIONS: u32 = 5;

/// So long a new scheduler waits for the lock of one that may have ended.
const WAIT_FOR_LOCK: Duration = Duration::from_secs(25);

/// In a check, any version will do.
const ANY_VERSION: i32 = -1;

/// What is known of the lock.
pub(super) struct Held {
    pub(super) lock: Arc<OwnedLockClient>,
    /// When the last write was begun that ZooKeeper has confirmed. From then on nobody else
    /// can have the lock for as long as a session lasts.
    pub(super) sure_since: Instant,
    /// It was lost, and perhaps taken again: somebody else may have written meanwhile.
    pub(super) was_lost: bool,
    /// What went wrong since.
    pub(super) trouble: Option<Trouble>,
    pub(super) standbys: Vec<StandbyStatus>,
    pub(super) is_world_writable: bool,
}

pub(super) struct Lock(pub(super) Mutex<Held>);

impl Lock {
    pub(super) fn client(&self) -> Client {
        lock_of(&self.0).lock.client().clone()
    }
}

impl std::fmt::Debug for Lock {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Lock")
    }
}

impl Election for Lock {
    fn is_leader(&self) -> bool {
        let held = lock_of(&self.0);
        held.is_confirmed() && !held.was_lost
    }
}

impl Held {
    pub(super) fn is_confirmed(&self) -> bool {
        // Half of it, so that what is started now ends in time.
        self.sure_since.elapsed() < self.lock.client().session_timeout() / 2
    }

    /// Notes a write that was begun at this moment. The lock may be another one since.
    pub(super) fn confirm(&mut self, lock: &Arc<OwnedLockClient>, asked: Instant) {
        if Arc::ptr_eq(&self.lock, lock) {
            self.sure_since = self.sure_since.max(asked);
        }
    }
}

pub(super) fn lock_of(held: &Mutex<Held>) -> MutexGuard<'_, Held> {
    held.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Confirms the lock for as long as the store is open, and takes it again when the
/// session has expired. Other writes confirm it, too.
pub(super) async fn keep(place: ZooKeeperPlace, shared: Arc<Lock>) {
    let held = &shared.0;
    loop {
        let (lock, sure_since) = {
            let held = lock_of(held);
            (Arc::clone(&held.lock), held.sure_since)
        };
        let pause = lock.client().session_timeout() / CONFIRMATIONS;
        let left = pause.saturating_sub(sure_since.elapsed());
        if !left.is_zero() {
            tokio::time::sleep(left).await;
            continue;
        }
        let asked = Instant::now();
        let trouble = match within(check(&lock)).await {
            Ok(()) => {
                lock_of(held).confirm(&lock, asked);
                continue;
            }
            Err(Error::NoNode | Error::SessionExpired | Error::ClientClosed) => {
                if place.is_standby {
                    // It queues again as a standby, with nothing left of this term.
                    lock_of(held).was_lost = true;
                    return;
                }
                match take(&place, false).await {
                    Ok(again) => {
                        *lock_of(held) = Held {
                            was_lost: true,
                            ..again
                        };
                        continue;
                    }
                    Err(trouble) => trouble,
                }
            }
            Err(error) => Trouble::of(error),
        };
        lock_of(held).trouble = Some(trouble);
        tokio::time::sleep(pause).await;
    }
}

/// A write that changes nothing, and fails if the lock is gone.
async fn check(lock: &OwnedLockClient) -> Result<(), Error> {
    let mut writer = lock.client().new_multi_writer();
    writer.add_check_version(lock.lock_path(), ANY_VERSION)?;
    writer.commit().await?;
    Ok(())
}

/// Connects, makes what is missing, and waits for the lock.
pub(super) async fn take(
    place: &ZooKeeperPlace,
    is_standby: bool,
) -> Result<Held, Trouble> {
    let client = connect(place).await?;
    let options = CreateMode::Persistent.with_acls(acls(place));
    let locks = format!("{}/lock", place.path);
    let tables = Table::ALL.map(|table| format!("{}/{}", place.path, table.name()));
    for path in tables.iter().chain([&locks]) {
        within(client.mkdir(path, &options)).await?;
    }
    let (holder, prefix) = (holder(), LockPrefix::new_curator(&locks, "lock-")?);
    let options = LockOptions::new(acls(place));
    let mut lock = std::pin::pin!(client.lock(prefix, holder.as_bytes(), options));
    let patience = if is_standby {
        ANSWER_WITHIN
    } else {
        WAIT_FOR_LOCK
    };
    let mut logged = None;
    let lock = loop {
        if let Ok(lock) = tokio::time::timeout(patience, lock.as_mut()).await {
            break lock;
        }
        // Asked before the wait is given up: version 3.4 breaks the connection then.
        let active = within(first_holder(&client, &locks)).await;
        let active = active.unwrap_or_else(|_| "another scheduler".to_owned());
        if !is_standby {
            return Err(Trouble::HeldBy(active));
        }
        if logged.as_ref() != Some(&active) {
            tracing::info!(
                "standing by: waiting until {active} releases the state store"
            );
            logged = Some(active);
        }
    };
    let lock = lock?.into_owned();
    let is_world_writable = acl::restrict(&client, place).await?;
    // What this server has may be older than what the last holder wrote. After a write it is not.
    let asked = Instant::now();
    within(check(&lock)).await?;
    Ok(Held {
        lock: Arc::new(lock),
        sure_since: asked,
        was_lost: false,
        trouble: None,
        standbys: Vec::new(),
        is_world_writable,
    })
}

/// Who this scheduler is, for the one that finds the lock taken.
pub(super) fn holder() -> String {
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    format!("the scheduler on {host} (process {})", std::process::id())
}

/// Who has waited for longest.
pub(super) async fn first_holder(client: &Client, locks: &str) -> Result<String, Error> {
    let names = client.list_children(locks).await?;
    let number = |name: &String| name.rsplit('-').next().map(str::to_owned);
    let first = names.into_iter().min_by_key(number).ok_or(Error::NoNode)?;
    let (text, _) = client.get_data(&format!("{locks}/{first}")).await?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}
