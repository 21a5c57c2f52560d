//! The members' health in the published state expires when it is read.
//!
//! The event loop publishes nothing new while it waits for its store or is suspended. Its last assessment would then
//! call members healthy that may have failed long ago.

use std::sync::Arc;
use std::time::Duration;

use etcd_conditions::{Code, Condition, Verdict};
use etcd_launch::SlotName;
use etcd_planner::Model;
use etcd_planner::health::expiry::AnswerAge;
use etcd_planner::health::member_status;
use etcd_planner::health::serving::Serving;
use etcd_planner::model::member_status::{Gap, MemberStatus};
use etcd_planner::model::observation::MonotonicTime;

use super::clock;
use super::published::{Published, PublishedReceiver};

/// The event loop makes a pass at least every 5 s.
const PASS_OVERDUE_AFTER: Duration = Duration::from_secs(6);

/// How current the assessment of one member is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Freshness {
    assessed_at: MonotonicTime,
    /// At the assessment. `None` if the member had not answered.
    answer_age: Option<AnswerAge>,
    awaits_first_probe: bool,
}

impl Freshness {
    fn has_expired(self, now: MonotonicTime) -> bool {
        self.answer_age
            .is_some_and(|age| age.has_expired_after(now.since(self.assessed_at)))
    }
}

impl Published {
    /// Lets the members' health expire. `model` is the one that this state was made of, and `at` the time of its pass.
    pub(crate) fn expiring(mut self, model: &Model, at: MonotonicTime) -> Self {
        for (pod, member) in &mut self.members {
            member.freshness = Some(Freshness {
                assessed_at: at,
                answer_age: AnswerAge::of(model, *pod),
                awaits_first_probe: member_status::awaits_first_probe(model, *pod),
            });
        }
        self
    }

    fn freshness(&self) -> impl Iterator<Item = (SlotName, Freshness)> {
        self.members
            .iter()
            .filter_map(|(pod, member)| Some((*pod, member.freshness?)))
    }

    fn awaits_probes(&self, now: MonotonicTime) -> bool {
        // No probe is taken in until the store responds.
        self.store_failure().is_none()
            && self
                .freshness()
                .any(|(_, member)| member.awaits_first_probe || member.has_expired(now))
    }

    fn set_unknown(&mut self, pod: SlotName, since: MonotonicTime) {
        const CAUSE: &str = "has not been checked lately";
        if let Some(member) = self.members.get_mut(&pod) {
            member.status = MemberStatus::Unobserved {
                gap: Gap::MissedProbe,
                since: since.timestamp(),
            };
            member.lag = None;
        }
        if let Some(serving) = self.serving.get_mut(&pod) {
            *serving = Serving::NotKnown(CAUSE.to_owned());
        }
        if self.healthy.remove(&pod) {
            self.tolerated_failures = self.tolerated_failures.saturating_sub(1);
            self.conditions
                .push(Condition::new(Code::MemberChanging, pod, CAUSE));
        }
    }
}

/// The latest cluster state, in which each member whose answer has expired is unknown.
pub(crate) fn current(receiver: &PublishedReceiver) -> Arc<Published> {
    let latest = Arc::clone(&receiver.borrow());
    expire(latest, clock::monotonic_time())
}

/// Waits until each member has been probed since the scheduler's start or pause, for at most 10 s.
pub(crate) async fn wait_for_probes(receiver: &PublishedReceiver) {
    let mut receiver = receiver.clone();
    let probed =
        receiver.wait_for(|published| !published.awaits_probes(clock::monotonic_time()));
    drop(tokio::time::timeout(member_status::FIRST_PROBE, probed).await);
}

fn expire(latest: Arc<Published>, now: MonotonicTime) -> Arc<Published> {
    let expired = || {
        latest
            .freshness()
            .filter(|(_, member)| member.has_expired(now))
    };
    let Some(assessed_at) = expired().next().map(|(_, member)| member.assessed_at) else {
        return latest;
    };
    let mut published = Published::clone(&latest);
    for (pod, _) in expired() {
        published.set_unknown(pod, assessed_at);
    }
    if published.healthy.is_empty() {
        published.leader = None;
        published.connected_unmanaged.clear();
    }
    let age = now.since(assessed_at);
    if age > PASS_OVERDUE_AFTER {
        let cause = format!(
            "the scheduler has not checked the members for {} s, so their health is unknown",
            age.as_secs()
        );
        let mut condition = Condition::of_service(Code::SchedulerHost, cause);
        condition.impact = Verdict::Degraded;
        published.conditions.push(condition);
    }
    Arc::new(published)
}

#[cfg(test)]
mod tests {
    use etcd_planner::model::observation::Observation;
    use tokio::sync::watch;
    use tokio::time::Instant;

    use super::*;
    use crate::samples;

    fn publish(model: &Model, at: MonotonicTime) -> Arc<Published> {
        Arc::new(
            Published::of(model, Default::default(), None, model.clock)
                .expiring(model, at),
        )
    }

    #[test]
    fn a_stale_view_calls_no_voter_healthy() {
        let model = samples::healthy_model();
        let after =
            |seconds| MonotonicTime::new(model.clock, Duration::from_secs(seconds));
        let published = publish(&model, after(0));
        assert_eq!(expire(Arc::clone(&published), after(5)).healthy.len(), 3);

        let stale = expire(published, after(11));
        assert_eq!(
            (stale.healthy.len(), stale.tolerated_failures, stale.leader),
            (0, 0, None)
        );
        assert!(
            stale
                .serving
                .values()
                .all(|serving| matches!(serving, Serving::NotKnown(_)))
        );
        assert_eq!(Verdict::of(&stale.conditions), Verdict::Degraded);
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_probes_is_bounded_and_a_timeout_ends_it() {
        let mut model = samples::healthy_model();
        let now = MonotonicTime::new(model.clock, Duration::ZERO);
        model.observe(Observation::Pause, now, now);
        let (sender, receiver) = watch::channel(publish(&model, now));
        let start = Instant::now();
        wait_for_probes(&receiver).await;
        assert_eq!(start.elapsed(), member_status::FIRST_PROBE);

        for pod in (0..3).map(SlotName::of) {
            model.observe(Observation::Probe(pod, Err("timeout".into())), now, now);
        }
        sender.send_replace(publish(&model, now));
        wait_for_probes(&receiver).await;
        assert_eq!(start.elapsed(), member_status::FIRST_PROBE);
    }
}
