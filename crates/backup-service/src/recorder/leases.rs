//! Requests the TTLs of leases for the continuous backup, because a watch event contains only the
//! lease ID.

use std::time::{Duration, Instant};

use etcd_admin::EtcdError;
use etcd_keys::Database;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::Recorder;
use crate::cluster::{Member, RequestTimeouts};
use crate::state::recording::Ttls;

const MAX_CONCURRENT_REQUESTS: usize = 16;
/// How long the recorder keeps requesting lease TTLs without getting an answer. This is longer than
/// a leader election takes.
const NO_PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn unknown_ttls(ttls: &Ttls) -> Ttls {
    let unknown = ttls.iter().filter(|(_, ttl)| ttl.is_none());
    unknown.map(|(id, _)| (*id, None)).collect()
}

/// Requests the unknown TTLs in `ttls` from a member. The TTLs received so far stay in `ttls` if a
/// request fails or the future is cancelled.
pub(super) async fn request_ttls(
    client: &dyn Member,
    ttls: &mut Ttls,
) -> Result<(), EtcdError> {
    let requests = stream::iter(unknown_ttls(ttls).into_keys())
        .map(|id| async move { client.granted_ttl(id).await.map(|ttl| (id, ttl)) });
    let mut answers = requests.buffer_unordered(MAX_CONCURRENT_REQUESTS);
    while let Some((id, ttl)) = answers.try_next().await? {
        ttls.insert(id, Some(ttl.unwrap_or_default()));
    }
    Ok(())
}

impl Recorder {
    /// Requests the unknown lease TTLs from one healthy member after another, until all are known
    /// or none has been received for `NO_PROGRESS_TIMEOUT`.
    pub(super) async fn complete_ttls(&self, ttls: &mut Ttls) {
        let mut progress_at = Instant::now();
        for attempt in 0.. {
            let missing = unknown_ttls(ttls).len();
            if missing == 0 || progress_at.elapsed() >= NO_PROGRESS_TIMEOUT {
                return;
            }
            let sources = self.env.view().members.healthy_endpoints.clone();
            if let Some(source) = sources.get(attempt % sources.len().max(1))
                && let Ok(client) = self
                    .env
                    .cluster
                    .connect(&source.url, RequestTimeouts::Short)
                    .await
                && request_ttls(&*client, ttls).await.is_ok()
            {
                return;
            }
            if unknown_ttls(ttls).len() < missing {
                progress_at = Instant::now();
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Counts the cluster's leases whose TTL is different in the database that was rebuilt from the
    /// continuous backup. A lease that has expired by now is not counted, because it may have
    /// expired before the recorder could request its TTL.
    pub(crate) async fn count_wrong_ttls(
        &self,
        live_leases: &[(i64, i64)],
        rebuilt: &Database,
    ) -> usize {
        let differing = live_leases.iter().filter(|(id, ttl)| {
            rebuilt.lease_ttl(*id).is_some_and(|other| other != *ttl)
        });
        let mut ttls: Ttls = differing.map(|(id, _)| (*id, None)).collect();
        self.complete_ttls(&mut ttls).await;
        ttls.values().filter(|ttl| **ttl != Some(0)).count()
    }
}
