//! Finds out whether a restart would let a new learner serve sooner.
//!
//! At its start, etcd announces its name and URLs through Raft, and keeps its client port silent
//! until it has applied that entry (`publishV3` in etcd's `server.go`). If the leader commits the
//! entry before it cuts the snapshot for the learner, the entry arrives inside that snapshot, and
//! the learner does not notice it. Such a learner is *late*: it repeats the announcement only
//! after etcd's request timeout, which is 7 s by default. A restarted etcd announces itself at
//! once, and that entry arrives through the log.
//!
//! The restart must never hit a voter, whose vote the others may need. An initial member that starts
//! after the others has a first run like a learner's, so the snapshot has to list the member as a
//! learner. It then stays one, because the scheduler promotes it only after its client port has answered.

use std::time::{Duration, Instant};

use etcd_launch::{EtcdVersion, Tuning};
use tokio::time::{sleep, timeout};

use super::Member;
use crate::log::snapshot_progress::{AppliedSnapshot, SnapshotProgress};
use crate::supervisor::reporter::Reporter;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long the last request before the restart has to stay unanswered.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(100);

impl<R: Reporter> Member<'_, R> {
    /// Returns if the new learner is late, and a restart is quicker than etcd's own retry.
    /// Otherwise it never returns. It has to be called when etcd starts.
    pub(super) async fn wait_until_learner_is_late(&self) {
        let started = Instant::now();
        let tuning = &self.spec.tuning;
        let retries_at = started + request_timeout(tuning);
        let is_safe = self
            .version
            .is_some_and(EtcdVersion::survives_kill_after_snapshot);
        while is_safe && Instant::now() < retries_at {
            let progress = self.findings.snapshot_progress();
            if let SnapshotProgress::Applied(snapshot) = progress
                && self.findings.is_learner(self.spec.identity.member_id)
                && restart_is_quicker(tuning, started, snapshot, Instant::now())
                && self.is_client_port_silent().await
                // The next snapshot may have begun to arrive, or etcd may be ready by now.
                && self.findings.snapshot_progress() == progress
            {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
        std::future::pending().await
    }

    /// A port that reports an error is not silent: the scheduler may get an answer from it.
    async fn is_client_port_silent(&self) -> bool {
        let request = async { self.connect().await?.status().await };
        timeout(SILENCE_TIMEOUT, Box::pin(request)).await.is_err()
    }
}

/// The time after which etcd repeats its announcement (`ReqTimeout` in etcd's `config.go`).
fn request_timeout(tuning: &Tuning) -> Duration {
    Duration::from_secs(5) + 2 * Duration::from_millis(tuning.election_timeout_ms)
}

fn restart_is_quicker(
    tuning: &Tuning,
    started: Instant,
    snapshot: AppliedSnapshot,
    now: Instant,
) -> bool {
    // A learner that is not late gets its announcement with the first entries after the snapshot.
    // It has to connect to the leader again for those, and to answer a heartbeat.
    let first_entries_delay = 2 * Duration::from_millis(tuning.heartbeat_interval_ms);
    if now < snapshot.applied_at + first_entries_delay {
        return false;
    }
    // A restart repeats all work so far, except for the transfer.
    let restart_duration = (snapshot.arrival_began - started) + snapshot.apply_duration;
    now + SILENCE_TIMEOUT + restart_duration < started + request_timeout(tuning)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_has_to_end_before_etcd_repeats_its_announcement() {
        // Milliseconds since etcd's start, except for the time that applying took.
        for (election_timeout_ms, arrival, applying, applied, now, expected) in [
            (1000, 200, 20, 300, 500, true),
            (1000, 200, 20, 300, 450, false),
            (1000, 200, 1000, 5000, 5200, true),
            (1000, 200, 1000, 5600, 5800, false),
            (1000, 4000, 20, 4100, 4300, false),
            (1000, 200, 1000, 9000, 9200, false),
            (5000, 200, 1000, 9000, 9200, true),
        ] {
            let started = Instant::now();
            let at = |milliseconds| started + Duration::from_millis(milliseconds);
            let snapshot = AppliedSnapshot {
                arrival_began: at(arrival),
                apply_duration: Duration::from_millis(applying),
                applied_at: at(applied),
            };
            let tuning = Tuning {
                election_timeout_ms,
                heartbeat_interval_ms: 100,
                ..Tuning::default()
            };
            assert_eq!(
                restart_is_quicker(&tuning, started, snapshot, at(now)),
                expected,
                "{snapshot:?} after {now} ms"
            );
        }
    }
}
