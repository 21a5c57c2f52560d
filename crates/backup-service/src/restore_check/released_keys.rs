//! Prevents a restore from bringing back a lock that its owner has released.
//!
//! An etcd client usually keeps one lease for its whole life, and releases a lock by deleting the
//! lock's key. A restore brings back both the key and the lease. The client keeps renewing that
//! lease without knowing of the key, so the lock is never released again. Such a restore is refused
//! until the operator chooses whether to restore leased keys. An expired lease needs no choice:
//! nobody renews it, so its restored keys expire.

use std::collections::BTreeSet;
use std::io;

use etcd_admin::EtcdError;
use etcd_keys::{Database, text};
use tokio::sync::mpsc;

use super::restored_users::serves_after_election;
use crate::cluster::{Member, RequestTimeouts};
use crate::environment::Environment;
use crate::error::{BackupError, KeyspaceError};
use crate::jobs::Job;
use crate::keyspace::spawn_thread;

/// The most released keys that the refusal of a restore lists. The search stops once it has found
/// more.
const MAX_LISTED_KEYS: usize = 10;

/// The most keys in one comparison request. Together with `MAX_BATCH_BYTES`, this keeps the request
/// within the lowest allowed `etcd.max_txn_ops` and `etcd.max_request_bytes`.
const MAX_BATCH_KEYS: usize = 100;
const MAX_BATCH_BYTES: usize = 256 << 10;

/// A key and the ID of its lease.
type LeasedKey = (Vec<u8>, i64);

/// Whether [`validate`] may need the keys of the backup. If the cluster has no leases, the caller
/// can skip reading and sorting the keys.
pub(super) async fn needs_keys(env: &Environment, job: &Job) -> bool {
    let view = env.view();
    if !view.is_formed {
        return false;
    }
    if !view.members.is_any_serving {
        // The cluster may be unavailable only because it is electing a leader.
        return job.wait_for(serves_after_election(env)).await;
    }
    match job.wait_for(live_leases(env)).await {
        Ok((_, leases)) => !leases.is_empty(),
        Err(_) => true,
    }
}

/// Refuses a backup that contains a released key: a key whose lease is still alive in the running
/// cluster, but which has been deleted or attached to another lease since the backup.
///
/// # Errors
///
/// Fails if the backup has such a key, or if the cluster is serving but the keys cannot be
/// compared.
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
        return Err(BackupError::ReleasedKeys(Some(format_key_list(&released))));
    }
    job.wait_for(listing)
        .await
        .map_err(|error: KeyspaceError| BackupError::LeasesUnknown(error.to_string()))
}

/// Connects to a member that has applied every acknowledged write, and returns the connection with
/// the IDs of all leases.
async fn live_leases(
    env: &Environment,
) -> Result<(Box<dyn Member>, BTreeSet<i64>), String> {
    let members = env.view().members.healthy_endpoints.clone();
    let mut why = "the scheduler reaches no healthy member".to_owned();
    for member in members {
        let listed = async {
            let member = env
                .cluster
                .connect(&member.url, RequestTimeouts::Short)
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

/// Sends, in batches, the backup's keys that are attached to one of `leases`. Blocks the calling
/// thread, and fails once the receiver is dropped.
fn send_batches(
    backup: &Database,
    leases: &BTreeSet<i64>,
    sender: &mpsc::Sender<Vec<LeasedKey>>,
) -> io::Result<()> {
    let send = |batch| sender.blocking_send(batch).map_err(io::Error::other);
    let (mut batch, mut bytes) = (Vec::new(), 0);
    backup.for_each_key(0, &mut |name, key| {
        let Some(version) = key
            .current
            .filter(|version| leases.contains(&version.lease))
        else {
            return Ok(());
        };
        let is_full =
            batch.len() == MAX_BATCH_KEYS || bytes + name.len() > MAX_BATCH_BYTES;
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

/// Returns the first keys from `batches` that have been deleted or attached to another lease,
/// although their lease from the backup is still alive.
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
            // The lease may have expired since the leases were listed.
            if member.granted_ttl(*lease).await?.is_some() {
                released.push(text::escape_bytes(key));
            }
            if released.len() > MAX_LISTED_KEYS {
                return Ok(released);
            }
        }
    }
    Ok(released)
}

fn format_key_list(released: &[String]) -> String {
    if released.len() > MAX_LISTED_KEYS {
        format!("{}, and more", released[..MAX_LISTED_KEYS].join(", "))
    } else {
        released.join(", ")
    }
}
