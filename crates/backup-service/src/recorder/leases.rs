//! A watch event names its lease but not the TTL, so the TTL is requested separately.

use std::time::{Duration, Instant};

use etcd_admin::EtcdError;
use etcd_keys::Database;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::Recorder;
use crate::cluster::{Member, RequestLimits};
use crate::state::recording::Ttls;

const CONCURRENCY: usize = 16;
/// Longer than an election.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn unknown(ttls: &Ttls) -> Ttls {
    let unknown = ttls.iter().filter(|(_, ttl)| ttl.is_none());
    unknown.map(|(id, _)| (*id, None)).collect()
}

/// Fills in the unknown TTLs. Those that have arrived stay if it fails or is cancelled.
pub(super) async fn request(
    client: &dyn Member,
    ttls: &mut Ttls,
) -> Result<(), EtcdError> {
    let requests = stream::iter(unknown(ttls).into_keys())
        .map(|id| async move { client.granted_ttl(id).await.map(|ttl| (id, ttl)) });
    let mut answers = requests.buffer_unordered(CONCURRENCY);
    while let Some((id, ttl)) = answers.try_next().await? {
        ttls.insert(id, Some(ttl.unwrap_or_default()));
    }
    Ok(())
}

impl Recorder {
    /// Asks the healthy members in turn, until all TTLs are known or none has arrived for a while.
    pub(super) async fn complete_ttls(&self, ttls: &mut Ttls) {
        let mut progress_at = Instant::now();
        for attempt in 0.. {
            let missing = unknown(ttls).len();
            if missing == 0 || progress_at.elapsed() >= GIVE_UP_AFTER {
                return;
            }
            let sources = self.env.view().members.reachable.clone();
            if let Some(source) = sources.get(attempt % sources.len().max(1))
                && let Ok(client) = self
                    .env
                    .cluster
                    .connect(&source.url, RequestLimits::Short)
                    .await
                && request(&*client, ttls).await.is_ok()
            {
                return;
            }
            if unknown(ttls).len() < missing {
                progress_at = Instant::now();
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// How many of the cluster's leases have another TTL in a rebuilt database. One that has expired since
    /// does not count, because that may have been before its TTL was requested.
    pub(crate) async fn count_wrong_ttls(
        &self,
        live: &[(i64, i64)],
        rebuilt: &Database,
    ) -> usize {
        let differing = live
            .iter()
            .filter(|(id, ttl)| rebuilt.lease(*id).is_some_and(|other| other != *ttl));
        let mut ttls: Ttls = differing.map(|(id, _)| (*id, None)).collect();
        self.complete_ttls(&mut ttls).await;
        ttls.values().filter(|ttl| **ttl != Some(0)).count()
    }
}
