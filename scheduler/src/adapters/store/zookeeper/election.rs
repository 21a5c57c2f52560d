//! Acquires the leader lock in ZooKeeper, and keeps confirming it for as long as the store is open.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesos_v1::Election;
use parking_lot::Mutex;
use tokio::sync::watch;
use zookeeper_client::{
    Acls, Client, CreateMode, Error, LockOptions, LockPrefix, OwnedLockClient,
};

use super::standbys::{self, StandbyReport};
use super::{
    Table, Trouble, Uptime, ZooKeeperPlace, acl, acls, connect, credentials, repeat,
    within,
};
use crate::adapters::credential_file;

/// How many times the lock is confirmed within one session timeout.
const CONFIRMATIONS_PER_SESSION: u32 = 20;

/// How long a starting scheduler waits for the lock. The previous holder may have exited, and its
/// session has to expire first.
const LOCK_TIMEOUT: Duration = Duration::from_secs(35);

/// How long a standby that is not ready waits for a ready standby to appear before it takes over
/// itself. systemd restarts a scheduler after 5 s.
const READY_STANDBY_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether a standby could take over, according to its own checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    Unknown,
    Ready,
    NotReady,
    /// Mesos rejects the standby's credential, so taking the lock would be useless.
    Rejected,
    Stopping,
}

/// The version argument that makes a ZooKeeper version check succeed for any existing node.
const ANY_VERSION: i32 = -1;

/// The leader lock that this scheduler has acquired, and what is known about its validity.
pub(super) struct HeldLock {
    pub(super) lock: Arc<OwnedLockClient>,
    /// The start time of the last write that ZooKeeper has confirmed. No other scheduler can get
    /// the lock within one session timeout of this time.
    pub(super) confirmed_at: Uptime,
    /// Whether the lock was lost at some point. Even if it has been acquired again, another
    /// scheduler may have written to the store in between.
    pub(super) was_lost: bool,
    /// The last error in confirming or reacquiring the lock.
    pub(super) last_error: Option<Trouble>,
    /// The reports of the standbys, or `None` until they have been listed for the first time.
    pub(super) standbys: Option<Vec<StandbyReport>>,
    pub(super) is_world_writable: bool,
    pub(super) other_users: BTreeSet<String>,
}

pub(super) struct Lock(pub(super) Mutex<HeldLock>);

impl Lock {
    pub(super) fn client(&self) -> Client {
        self.0.lock().lock.client().clone()
    }
}

impl std::fmt::Debug for Lock {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Lock")
    }
}

impl Election for Lock {
    fn is_leader(&self) -> bool {
        let held = self.0.lock();
        held.is_confirmed() && !held.was_lost
    }
}

impl HeldLock {
    pub(super) fn is_confirmed(&self) -> bool {
        // Rely on only half of the session timeout, so that an action that starts now ends before
        // the lock can expire.
        self.confirmed_at.elapsed() < self.lock.client().session_timeout() / 2
    }

    /// Records that ZooKeeper has confirmed a write under `lock` that began at `started_at`. Does
    /// nothing if the lock has been reacquired since.
    pub(super) fn confirm(&mut self, lock: &Arc<OwnedLockClient>, started_at: Uptime) {
        if Arc::ptr_eq(&self.lock, lock) {
            self.confirmed_at = self.confirmed_at.max(started_at);
        }
    }
}

/// Confirms the lock periodically for as long as the store is open, and reacquires it if the
/// session has expired. Ordinary writes to the store count as confirmations too.
pub(super) async fn keep_lock(location: ZooKeeperPlace, shared: Arc<Lock>) {
    let held = &shared.0;
    loop {
        let (lock, confirmed_at) = {
            let held = held.lock();
            (Arc::clone(&held.lock), held.confirmed_at)
        };
        let interval = lock.client().session_timeout() / CONFIRMATIONS_PER_SESSION;
        let left = interval.saturating_sub(confirmed_at.elapsed());
        if !left.is_zero() {
            tokio::time::sleep(left).await;
            continue;
        }
        let started_at = Uptime::now();
        let trouble = match within(repeat(|| confirm_lock(&lock))).await {
            Ok(()) => {
                held.lock().confirm(&lock, started_at);
                continue;
            }
            Err(Error::NoNode | Error::SessionExpired | Error::ClientClosed) => {
                if location.is_standby {
                    // A scheduler that was started as a standby does not reacquire the lock here.
                    // It rejoins the queue later, with no state left from its time as leader.
                    held.lock().was_lost = true;
                    return;
                }
                match acquire_lock(&location, None).await {
                    Ok(reacquired) => {
                        *held.lock() = HeldLock {
                            was_lost: true,
                            ..reacquired
                        };
                        continue;
                    }
                    Err(trouble) => trouble,
                }
            }
            Err(error) => Trouble::of(error),
        };
        held.lock().last_error = Some(trouble);
        tokio::time::sleep(interval).await;
    }
}

/// Confirms the lock with a write transaction that changes nothing, and fails if the lock's node is
/// gone.
async fn confirm_lock(lock: &OwnedLockClient) -> Result<(), Error> {
    let mut writer = lock.client().new_multi_writer();
    writer.add_check_version(lock.lock_path(), ANY_VERSION)?;
    writer.commit().await?;
    Ok(())
}

/// Connects to ZooKeeper, creates any missing nodes of the store, and waits for the leader lock.
pub(super) async fn acquire_lock(
    location: &ZooKeeperPlace,
    standby: Option<watch::Receiver<Readiness>>,
) -> Result<HeldLock, Trouble> {
    let client = connect(location).await?;
    let options = CreateMode::Persistent.with_acls(acls(location));
    let queue_path = format!("{}/lock", location.path);
    let tables = Table::ALL.map(|table| format!("{}/{}", location.path, table.name()));
    for path in tables.iter().chain([&queue_path]) {
        within(client.mkdir(path, &options)).await?;
    }
    let lock = match standby {
        None => wait_for_lock(&client, location, &queue_path, Some(LOCK_TIMEOUT)).await?,
        Some(mut readiness) => {
            // This future must outlive `leave_queue`, because cancelling a wait for the lock breaks
            // the connection to ZooKeeper 3.4.
            let mut contending = std::pin::pin!(wait_as_standby(
                &client,
                location,
                &queue_path,
                readiness.clone()
            ));
            let stopping = async {
                readiness
                    .wait_for(|state| *state == Readiness::Stopping)
                    .await
                    .map(drop)
            };
            tokio::select! {
                lock = &mut contending => lock?,
                _ = stopping => {
                    within(leave_queue(&client, &queue_path)).await?;
                    return Err(Trouble::of("the scheduler is stopping"));
                }
            }
        }
    };
    let is_world_writable = acl::restrict(&client, location).await?;
    // The connected server may lag behind the writes of the previous lock holder. A write makes it
    // catch up.
    let started_at = Uptime::now();
    within(confirm_lock(&lock)).await?;
    Ok(HeldLock {
        lock: Arc::new(lock),
        confirmed_at: started_at,
        was_lost: false,
        last_error: None,
        standbys: None,
        other_users: BTreeSet::new(),
        is_world_writable,
    })
}

/// Joins the queue for the lock and waits. With a `limit`, fails after that time with the name of
/// the lock's holder.
async fn wait_for_lock(
    client: &Client,
    location: &ZooKeeperPlace,
    queue_path: &str,
    limit: Option<Duration>,
) -> Result<OwnedLockClient, Trouble> {
    let (holder, prefix) = (
        own_holder_name(),
        LockPrefix::new_curator(queue_path, "lock-")?,
    );
    let acl = within(acl::read_acl(client, queue_path)).await?;
    let options = LockOptions::new(Acls::new(&acl));
    let mut lock = std::pin::pin!(client.lock(prefix, holder.as_bytes(), options));
    let (started, mut logged) = (Instant::now(), None);
    let mut changes = credential_file::Changes::subscribe();
    loop {
        tokio::select! {
            lock = &mut lock => return Ok(lock?.into_owned()),
            () = changes.next_or_retry() => {}
        }
        // An error can be ignored: the next iteration retries, and the wait for the lock itself
        // reports a lost session.
        let _ = credentials::authenticate(client, location).await;
        // Get the holder's name while still waiting, because cancelling the wait breaks the
        // connection to ZooKeeper 3.4.
        let active = within(lock_holder_name(client, queue_path)).await;
        let active = active.unwrap_or_else(|_| "another scheduler".to_owned());
        if limit.is_some_and(|limit| started.elapsed() >= limit) {
            return Err(Trouble::HeldBy(active));
        }
        if limit.is_none() && logged.as_ref() != Some(&active) {
            tracing::info!(
                "standing by: waiting until {active} releases the state store"
            );
            logged = Some(active);
        }
    }
}

/// Waits for the lock as a standby. A standby that gets the lock but is not ready may release it to
/// a standby that is ready, and rejoin the end of the queue.
async fn wait_as_standby(
    client: &Client,
    location: &ZooKeeperPlace,
    queue_path: &str,
    readiness: watch::Receiver<Readiness>,
) -> Result<OwnedLockClient, Trouble> {
    let mut changes = credential_file::Changes::subscribe();
    loop {
        let lock = wait_for_lock(client, location, queue_path, None).await?;
        let since = Instant::now();
        loop {
            let own = *readiness.borrow();
            if own == Readiness::Ready {
                return Ok(lock);
            }
            let others = within(standbys::list(client, &location.path)).await?;
            match should_take_over(own, &others, since.elapsed() >= READY_STANDBY_TIMEOUT)
            {
                Some(true) => return Ok(lock),
                Some(false) => break,
                None => tokio::time::sleep(Duration::from_millis(250)).await,
            }
        }
        tracing::warn!("this standby is not ready, and leaves the lock to one that is");
        within(client.delete(lock.lock_path(), None)).await?;
        if *readiness.borrow() == Readiness::Rejected {
            changes.next_or_retry().await;
        }
    }
}

/// Decides whether a standby that has got the lock, but is not known to be ready, keeps it. Returns
/// `None` if it should wait longer before deciding. An unready scheduler is better than none, so it
/// keeps the lock in the end if no other standby is ready.
fn should_take_over(
    readiness: Readiness,
    others: &[StandbyReport],
    has_waited: bool,
) -> Option<bool> {
    let is_other_ready = others.iter().any(|other| other.status.is_ready());
    match readiness {
        Readiness::Rejected => Some(false),
        Readiness::Unknown if others.is_empty() => Some(true),
        Readiness::NotReady if is_other_ready => Some(false),
        _ => has_waited.then_some(!is_other_ready),
    }
}

/// Deletes this session's nodes from the lock's queue. If they stayed until the session expires,
/// they would delay a takeover.
async fn leave_queue(client: &Client, queue_path: &str) -> Result<(), Error> {
    for name in client.list_children(queue_path).await? {
        let path = format!("{queue_path}/{name}");
        if client
            .check_stat(&path)
            .await?
            .is_some_and(|stat| stat.ephemeral_owner == client.session_id().0)
        {
            client.delete(&path, None).await?;
        }
    }
    Ok(())
}

/// Returns a description of this scheduler (host and process ID), which other schedulers show when
/// they find the lock taken.
pub(crate) fn own_holder_name() -> String {
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    format!("the scheduler on {host} (process {})", std::process::id())
}

/// Returns the description of the scheduler that is first in the lock's queue, and therefore holds
/// the lock.
pub(super) async fn lock_holder_name(
    client: &Client,
    queue_path: &str,
) -> Result<String, Error> {
    let names = client.list_children(queue_path).await?;
    let number = |name: &String| name.rsplit('-').next().map(str::to_owned);
    let first = names.into_iter().min_by_key(number).ok_or(Error::NoNode)?;
    let (text, _) = client.get_data(&format!("{queue_path}/{first}")).await?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_that_is_not_ready_takes_over_last() {
        use Readiness::{NotReady, Unknown};
        let starting = StandbyReport::default();
        let mut ready = starting.clone();
        ready.status.version = Some("1.3.0".to_owned());
        for (own, other, at_first, after_the_wait) in [
            (Unknown, None, Some(true), true),
            (Unknown, Some(&starting), None, true),
            (Unknown, Some(&ready), None, false),
            (Readiness::Rejected, None, Some(false), false),
            (NotReady, None, None, true),
            (NotReady, Some(&starting), None, true),
            (NotReady, Some(&ready), Some(false), false),
        ] {
            let others = Vec::from_iter(other.cloned());
            assert_eq!(
                should_take_over(own, &others, false),
                at_first,
                "{own:?} {other:?}"
            );
            assert_eq!(
                should_take_over(own, &others, true),
                Some(after_the_wait),
                "{own:?} {other:?}"
            );
        }
    }
}
