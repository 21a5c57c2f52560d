//! Takes the lock, and confirms it for as long as the store is open.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mesos_v1::Election;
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

/// So often in the time of a session the lock is confirmed.
const CONFIRMATIONS: u32 = 20;

/// So long a new scheduler waits for the lock of one that may have ended.
const WAIT_FOR_LOCK: Duration = Duration::from_secs(35);

/// So long a standby that is not ready waits for one that is. systemd restarts a scheduler after 5 s.
const WAIT_FOR_READY_STANDBY: Duration = Duration::from_secs(10);

/// What a standby has found out about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    Unknown,
    Ready,
    NotReady,
    /// Mesos rejects its credential, so it could do nothing with the lock.
    Rejected,
    Stopping,
}

/// In a check, any version will do.
const ANY_VERSION: i32 = -1;

/// What is known of the lock.
pub(super) struct Held {
    pub(super) lock: Arc<OwnedLockClient>,
    /// When the last write was begun that ZooKeeper has confirmed. From then on nobody else
    /// can have the lock for as long as a session lasts.
    pub(super) sure_since: Uptime,
    /// It was lost, and perhaps taken again: somebody else may have written meanwhile.
    pub(super) was_lost: bool,
    /// What went wrong since.
    pub(super) trouble: Option<Trouble>,
    /// `None` until they have been listed.
    pub(super) standbys: Option<Vec<StandbyReport>>,
    pub(super) is_world_writable: bool,
    pub(super) other_users: BTreeSet<String>,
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
    pub(super) fn confirm(&mut self, lock: &Arc<OwnedLockClient>, asked: Uptime) {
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
        let asked = Uptime::now();
        let trouble = match within(repeat(|| check(&lock))).await {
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
                match take(&place, None).await {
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
    standby: Option<watch::Receiver<Readiness>>,
) -> Result<Held, Trouble> {
    let client = connect(place).await?;
    let options = CreateMode::Persistent.with_acls(acls(place));
    let locks = format!("{}/lock", place.path);
    let tables = Table::ALL.map(|table| format!("{}/{}", place.path, table.name()));
    for path in tables.iter().chain([&locks]) {
        within(client.mkdir(path, &options)).await?;
    }
    let lock = match standby {
        None => queue(&client, place, &locks, Some(WAIT_FOR_LOCK)).await?,
        Some(mut readiness) => {
            // It outlives `leave_queue`: version 3.4 breaks the connection when a wait is given up.
            let mut contending =
                std::pin::pin!(contend(&client, place, &locks, readiness.clone()));
            let stopping = async {
                readiness
                    .wait_for(|state| *state == Readiness::Stopping)
                    .await
                    .map(drop)
            };
            tokio::select! {
                lock = &mut contending => lock?,
                _ = stopping => {
                    within(leave_queue(&client, &locks)).await?;
                    return Err(Trouble::of("the scheduler is stopping"));
                }
            }
        }
    };
    let is_world_writable = acl::restrict(&client, place).await?;
    // What this server has may be older than what the last holder wrote. After a write it is not.
    let asked = Uptime::now();
    within(check(&lock)).await?;
    Ok(Held {
        lock: Arc::new(lock),
        sure_since: asked,
        was_lost: false,
        trouble: None,
        standbys: None,
        other_users: BTreeSet::new(),
        is_world_writable,
    })
}

/// Waits for the lock, with or without a time limit.
async fn queue(
    client: &Client,
    place: &ZooKeeperPlace,
    locks: &str,
    limit: Option<Duration>,
) -> Result<OwnedLockClient, Trouble> {
    let (holder, prefix) = (holder(), LockPrefix::new_curator(locks, "lock-")?);
    let acl = within(acl::of(client, locks)).await?;
    let options = LockOptions::new(Acls::new(&acl));
    let mut lock = std::pin::pin!(client.lock(prefix, holder.as_bytes(), options));
    let (started, mut logged) = (Instant::now(), None);
    let mut changes = credential_file::Changes::subscribe();
    loop {
        tokio::select! {
            lock = &mut lock => return Ok(lock?.into_owned()),
            () = changes.next_or_retry() => {}
        }
        // The next check tries again, and the wait itself reports a lost session.
        let _ = credentials::authenticate(client, place).await;
        // Asked before the wait is given up: version 3.4 breaks the connection then.
        let active = within(first_holder(client, locks)).await;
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

/// Waits for the lock as a standby, which goes to the end of the queue if another one is readier.
async fn contend(
    client: &Client,
    place: &ZooKeeperPlace,
    locks: &str,
    readiness: watch::Receiver<Readiness>,
) -> Result<OwnedLockClient, Trouble> {
    let mut changes = credential_file::Changes::subscribe();
    loop {
        let lock = queue(client, place, locks, None).await?;
        let since = Instant::now();
        loop {
            let own = *readiness.borrow();
            if own == Readiness::Ready {
                return Ok(lock);
            }
            let others = within(standbys::list(client, &place.path)).await?;
            match takes_over(own, &others, since.elapsed() >= WAIT_FOR_READY_STANDBY) {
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

/// For a standby that is not known to be ready. `None` to wait. One that is not ready is better than none.
fn takes_over(
    own: Readiness,
    others: &[StandbyReport],
    has_waited: bool,
) -> Option<bool> {
    let is_other_ready = others.iter().any(|other| other.status.is_ready());
    match own {
        Readiness::Rejected => Some(false),
        Readiness::Unknown if others.is_empty() => Some(true),
        Readiness::NotReady if is_other_ready => Some(false),
        _ => has_waited.then_some(!is_other_ready),
    }
}

/// A node that waited for its session to expire would delay a takeover.
async fn leave_queue(client: &Client, locks: &str) -> Result<(), Error> {
    for name in client.list_children(locks).await? {
        let path = format!("{locks}/{name}");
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

/// Who this scheduler is, for the one that finds the lock taken.
pub(crate) fn holder() -> String {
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
                takes_over(own, &others, false),
                at_first,
                "{own:?} {other:?}"
            );
            assert_eq!(
                takes_over(own, &others, true),
                Some(after_the_wait),
                "{own:?} {other:?}"
            );
        }
    }
}
