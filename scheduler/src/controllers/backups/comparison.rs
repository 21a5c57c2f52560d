//! Checks the consistency of members whose databases are too large for `HashKV`. The backup service
//! hashes their snapshots, and the hashes are reported to the planner.

use std::sync::Arc;
use std::time::Duration;

use etcd_backup_service::BackupService;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::observed::HashSeen;
use tokio::time::sleep;

use crate::adapters::members::hashing::fit_in_memory;
use crate::adapters::store::Fence;
use crate::state::clock;
use crate::state::facts::FactSender;
use crate::state::published::PublishedReceiver;

const POLL_INTERVAL: Duration = Duration::from_secs(30);
const COMPARE_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// The delay after a failed or incomplete comparison. It is deliberately not a multiple of the
/// usual compaction intervals, since a compaction between two snapshots invalidates the comparison.
const RETRY_INTERVAL: Duration = Duration::from_secs(17 * 60);

pub(crate) async fn compare_large_databases(
    backups: Arc<BackupService>,
    published: PublishedReceiver,
    facts: FactSender,
    fence: Fence,
) {
    loop {
        sleep(POLL_INTERVAL).await;
        if fence.check().is_err() {
            continue;
        }
        let published = Arc::clone(&published.borrow());
        if fit_in_memory(&published) || published.status.health.healthy.len() < 2 {
            backups.clear_comparison_error();
            continue;
        }
        let started_at = clock::monotonic_time();
        let mut delay = RETRY_INTERVAL;
        if let Ok(round) = backups
            .compare_members(published.status.health.healthy.iter().copied().collect())
            .await
        {
            if round.hashes.len() == published.status.health.serving.len() {
                delay = COMPARE_INTERVAL;
            }
            let hashes = round.hashes.into_iter().map(|(pod, (member_id, hash))| {
                (
                    pod,
                    HashSeen {
                        member_id,
                        hash,
                        compact_revision: 0,
                    },
                )
            });
            facts
                .observe(
                    started_at,
                    Observation::Hashes(round.revision, hashes.collect()),
                )
                .await;
        }
        sleep(delay).await;
    }
}
