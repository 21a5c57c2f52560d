//! Expires stale member health when the published state is read.
//!
//! The event loop publishes nothing while it waits for the state store or the process is suspended.
//! Without expiry, readers would see members as healthy that may have failed long ago.

use std::sync::Arc;
use std::time::Duration;

use etcd_planner::health::member_status;
use etcd_planner::model::observation::MonotonicTime;
use etcd_planner::status::{SchedulerFacts, health};

use super::clock;
use super::published::{Published, PublishedReceiver};

impl Published {
    /// Records the time of the planner pass that produced this state. The members' health expires
    /// relative to that time.
    pub(crate) fn assessed_at(mut self, at: MonotonicTime) -> Self {
        self.assessed_at = Some(at);
        self
    }

    /// Returns the time since the members' health was assessed, or `None` if no probe result has
    /// expired since then.
    fn age_if_expired(&self, now: MonotonicTime) -> Option<Duration> {
        let age = now.since(self.assessed_at?);
        health::pods_with_expired_probes(&self.model, age)
            .next()
            .map(|_| age)
    }

    fn awaits_probes(&self, now: MonotonicTime) -> bool {
        // Waiting is pointless while the state store fails, because the event loop processes no
        // probe results until the store responds.
        if self.assessed_at.is_none() || self.store_failure().is_some() {
            return false;
        }
        let mut pods = self.members.keys();
        pods.any(|pod| member_status::awaits_first_probe(&self.model, *pod))
            || self.age_if_expired(now).is_some()
    }
}

/// Returns the latest cluster state, in which the health of each member whose probe result has
/// expired is unknown.
pub(crate) fn current(receiver: &PublishedReceiver) -> Arc<Published> {
    let latest = Arc::clone(&receiver.borrow());
    expire_stale_health(latest, clock::monotonic_time())
}

/// Waits, for at most 10 s, until each member has been probed since the scheduler started or
/// resumed from a pause.
pub(crate) async fn wait_for_probes(receiver: &PublishedReceiver) {
    let mut receiver = receiver.clone();
    let probed =
        receiver.wait_for(|published| !published.awaits_probes(clock::monotonic_time()));
    drop(tokio::time::timeout(member_status::FIRST_PROBE_TIMEOUT, probed).await);
}

fn expire_stale_health(latest: Arc<Published>, now: MonotonicTime) -> Arc<Published> {
    let Some(assessment_age) = latest.age_if_expired(now) else {
        return latest;
    };
    Arc::new(latest.with_facts(SchedulerFacts {
        assessment_age,
        ..latest.facts.clone()
    }))
}

#[cfg(test)]
mod tests {
    use etcd_conditions::Verdict;
    use etcd_launch::SlotName;
    use etcd_planner::Model;
    use etcd_planner::health::serving::Serving;
    use etcd_planner::model::observation::Observation;
    use tokio::sync::watch;
    use tokio::time::Instant;

    use super::*;
    use crate::samples;

    fn publish(model: &Model, at: MonotonicTime) -> Arc<Published> {
        Arc::new(
            Published::of(model, SchedulerFacts::default(), model.clock).assessed_at(at),
        )
    }

    #[test]
    fn a_stale_view_calls_no_voter_healthy() {
        let model = samples::healthy_model();
        let after =
            |seconds| MonotonicTime::new(model.clock, Duration::from_secs(seconds));
        let published = publish(&model, after(0));
        assert_eq!(
            expire_stale_health(Arc::clone(&published), after(5))
                .status
                .health
                .healthy
                .len(),
            3
        );

        let stale = expire_stale_health(published, after(11));
        assert_eq!(
            (
                stale.status.health.healthy.len(),
                stale.status.health.tolerated_failures,
                stale.status.health.leader
            ),
            (0, 0, None)
        );
        assert!(
            stale
                .status
                .health
                .serving
                .values()
                .all(|serving| matches!(serving, Serving::Unknown(_)))
        );
        assert_eq!(stale.status.verdict, Verdict::Degraded);
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_probes_is_bounded_and_a_timeout_ends_it() {
        let mut model = samples::healthy_model();
        let now = MonotonicTime::new(model.clock, Duration::ZERO);
        model.observe(Observation::Pause, now, now);
        let (sender, receiver) = watch::channel(publish(&model, now));
        let start = Instant::now();
        wait_for_probes(&receiver).await;
        assert_eq!(start.elapsed(), member_status::FIRST_PROBE_TIMEOUT);

        for pod in (0..3).map(SlotName::of) {
            model.observe(Observation::Probe(pod, Err("timeout".into())), now, now);
        }
        sender.send_replace(publish(&model, now));
        wait_for_probes(&receiver).await;
        assert_eq!(start.elapsed(), member_status::FIRST_PROBE_TIMEOUT);
    }
}
