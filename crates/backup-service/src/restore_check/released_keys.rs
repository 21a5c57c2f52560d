//! Keeps a restore from bringing back a lock that its owner has released.
//!
//! A client usually keeps one lease for its whole life, and releases a lock by deleting the lock's key. A restore brings
//! back both the key and the lease. The client goes on renewing that lease and knows nothing of the key, so the lock is
//! never free again. Such a restore is refused until the operator chooses. A lease that has ended needs no choice: nobody
//! renews it, so its restored keys expire.

use std::collections::BTreeSet;
use std::io;

use etcd_admin::EtcdError;
use etcd_keys::{Database, text};
use tokio::sync::mpsc;

use super::restored_users::serves_after_election;
use crate::cluster::{Member, RequestLimits};
use crate::environment::Environment;
use crate::error::{BackupError, KeyspaceError};
use crate::jobs::Job;
use crate::keyspace::spawn_thread;

/// The comparison ends once it has found more released keys than a refusal names.
const NAMED_KEYS: usize = 10;

/// One comparison request stays within the lowest `etcd.max_txn_ops` and `etcd.max_request_bytes`.
const BATCH_KEYS: usize = 100;
const BATCH_BYTES: usize = 256 << 10;

/// A key and the ID of its lease.
type LeasedKey = (Vec<u8>, i64);

/// Whether [`validate`] may need the keys of the backup. A cluster without leases saves the work of sorting them.
pub(super) async fn needs_keys(env: &Environment, job: &Job) -> bool {
    let view = env.view();
    if !view.is_formed {
        return false;
    }
    if !view.members.is_any_serving {
        // The cluster may only be electing a leader.
        return job.wait_for(serves_after_election(env)).await;
    }
    match job.wait_for(live_leases(env)).await {
        Ok((_, leases)) => !leases.is_empty(),
        Err(_) => true,
    }
}

/// Refuses a backup with a key that the serving cluster no longer has under its lease, although that lease is alive.
///
/// # Errors
///
/// Also if the cluster serves, and the keys cannot be compared.
pub(super) async fn validate(
    env: &Environment,
    backup: Result<Database, String>,
    job: &Job,
) -> Result<(), BackupError> {
    let has_no_leases = backup.as_ref().is_ok_and(|backup| backup.leases.is_empty());
    if has_no_leases || !job.wait_for(serves_after_election(env)).await {
        return Ok(());
    }
    let (member, leases) = job
        .wait_for(live_leases(env))
        .await
        .map_err(BackupError::LeasesUnknown)?;
    if leases.is_empty() {
        return Ok(());
    }
    let backup = backup.map_err(BackupError::LeasesUnknown)?;

    let (sender, batches) = mpsc::channel(1);
    let listing = spawn_thread(move || Ok(send_batches(&backup, &leases, &sender)?));
    let released = job
        .wait_for(find_released(&*member, batches))
        .await
        .map_err(|error| BackupError::LeasesUnknown(error.to_string()))?;
    if !released.is_empty() {
        return Err(BackupError::ReleasedKeys(Some(describe(&released))));
    }
    job.wait_for(listing)
        .await
        .map_err(|error: KeyspaceError| BackupError::LeasesUnknown(error.to_string()))
}

/// A member that has applied every acknowledged change, and its leases.
async fn live_leases(
    env: &Environment,
) -> Result<(Box<dyn Member>, BTreeSet<i64>), String> {
    let members = env.view().members.reachable.clone();
    let mut why = "the scheduler reaches no healthy member".to_owned();
    for member in members {
        let listed = async {
            let member = env
                .cluster
                .connect(&member.url, RequestLimits::Short)
                .await?;
            member.linearizable_read().await?;
            let leases = member.lease_ids().await?;
            Ok::<_, EtcdError>((member, leases))
        };
        match Box::pin(listed).await {
            Ok(listed) => return Ok(listed),
            Err(error) => why = error.to_string(),
        }
    }
    Err(why)
}

/// Sends the keys of the backup that have one of these leases. Blocks, and fails once the receiver is gone.
fn send_batches(
    backup: &Database,
    leases: &BTreeSet<i64>,
    sender: &mpsc::Sender<Vec<LeasedKey>>,
) -> io::Result<()> {
    let send = |batch| sender.blocking_send(batch).map_err(io::Error::other);
    let (mut batch, mut bytes) = (Vec::new(), 0);
    backup.keys(0, &mut |name, key| {
        let Some(version) = key.now.filter(|version| leases.contains(&version.lease))
        else {
            return Ok(());
        };
        let is_full = batch.len() == BATCH_KEYS || bytes + name.len() > BATCH_BYTES;
        if is_full && !batch.is_empty() {
            send(std::mem::take(&mut batch))?;
            bytes = 0;
        }
        bytes += name.len();
        batch.push((name.to_vec(), version.lease));
        Ok(())
    })?;
    if batch.is_empty() {
        return Ok(());
    }
    send(batch)
}

/// The first keys that are gone or have another lease, although their own lease is alive.
async fn find_released(
    member: &dyn Member,
    mut batches: mpsc::Receiver<Vec<LeasedKey>>,
) -> Result<Vec<String>, EtcdError> {
    let mut released = Vec::new();
    while let Some(batch) = batches.recv().await {
        if member.are_keys_leased(&batch).await? {
            continue;
        }
        for leased @ (key, lease) in &batch {
            if member.are_keys_leased(std::slice::from_ref(leased)).await? {
                continue;
            }
            // The lease may have ended since it was listed.
            if member.granted_ttl(*lease).await?.is_some() {
                released.push(text::written(key));
            }
            if released.len() > NAMED_KEYS {
                return Ok(released);
            }
        }
    }
    Ok(released)
}

fn describe(released: &[String]) -> String {
    if released.len() > NAMED_KEYS {
        format!("{}, and more", released[..NAMED_KEYS].join(", "))
    } else {
        released.join(", ")
    }
}
