//! Sets the task state and health in status updates, on which service discovery and load balancers
//! rely.
//!
//! dcos-net and Mesos-DNS publish a task's DNS name only in `TASK_RUNNING`, and etcd needs the
//! names to reach a quorum. The task is therefore reported as running as soon as etcd starts, and
//! its readiness check fails until etcd answers. A VIP routes to every running task that is not
//! marked unhealthy, so `healthy` is always set.

use std::time::{Duration, Instant};

use etcd_launch::DRAIN_EXPIRES_AFTER;
use etcd_launch::Phase;
use etcd_launch::status_labels::RESTART_REASON;
use mesos_v1::v1;

/// How many health checks in a row must fail before the task is marked unhealthy. A single failure
/// can come from a leader election, which would make all members unhealthy at once.
const UNHEALTHY_AFTER_FAILURES: u32 = 2;

/// The longest time between two successful health-check reads that still counts as continuous
/// service. A longer interval is a gap in service, even if the cause is that the executor itself
/// was suspended.
const MAX_READ_INTERVAL: Duration =
    super::progress::LOOK_EVERY.saturating_add(Duration::from_secs(1));

/// The health of a member's task. Its methods return the status update to send, if any.
#[derive(Debug, Default)]
pub(crate) struct TaskHealth {
    /// The latest status update, or `None` if the member is not in the `Answering` phase.
    answering_status: Option<v1::TaskStatus>,
    consecutive_failures: u32,
    drained_until: Option<Instant>,
    /// The times of the first and the latest successful read since the last gap in service.
    serving_period: Option<(Instant, Instant)>,
}

impl TaskHealth {
    pub(crate) fn on_phase_entered(
        &mut self,
        phase: &Phase,
        mut status: v1::TaskStatus,
    ) -> v1::TaskStatus {
        status.set_state(match phase {
            Phase::Preparing | Phase::Restoring => v1::TaskState::TaskStarting,
            Phase::EtcdStarted
            | Phase::Answering { .. }
            | Phase::Crashed { .. }
            | Phase::Paused
            | Phase::Holds { .. } => v1::TaskState::TaskRunning,
            Phase::Stopping => v1::TaskState::TaskKilling,
            Phase::Stopped { .. } => v1::TaskState::TaskKilled,
            Phase::Refused(_) => v1::TaskState::TaskFailed,
        });
        status.healthy = Some(false);
        // While etcd is starting, report a failing readiness check. Unlike `data`, `check_status`
        // is included in the master's answers to a reconciliation.
        status.check_status =
            (*phase == Phase::EtcdStarted).then(|| v1::CheckStatusInfo {
                r#type: Some(v1::check_info::Type::Command.into()),
                command: Some(v1::check_status_info::Command { exit_code: Some(1) }),
                ..Default::default()
            });
        self.answering_status =
            matches!(phase, Phase::Answering { .. }).then(|| status.clone());
        status
    }

    /// Records the result of a health check. `serves` is whether a linearizable read has succeeded,
    /// which it never does on a learner. Returns a status update if the task's health has changed.
    pub(crate) fn record_health_check(
        &mut self,
        serves: bool,
        now: Instant,
    ) -> Option<v1::TaskStatus> {
        let since = now - self.serving_for(now).unwrap_or_default();
        self.serving_period = serves.then_some((since, now));
        self.consecutive_failures = if serves {
            0
        } else {
            self.consecutive_failures.saturating_add(1)
        };
        match self.consecutive_failures {
            0 => self.set_healthy(self.drained_until.is_none_or(|until| now >= until)),
            1..UNHEALTHY_AFTER_FAILURES => None,
            _ => self.set_healthy(false),
        }
    }

    /// Returns how long the member has served without a gap, or `None` if it is not serving.
    pub(crate) fn serving_for(&self, now: Instant) -> Option<Duration> {
        let (first, last) = self.serving_period?;
        (now - last <= MAX_READ_INTERVAL).then(|| now - first)
    }

    pub(crate) fn drain(&mut self, now: Instant) -> Option<v1::TaskStatus> {
        self.drained_until = Some(now + DRAIN_EXPIRES_AFTER);
        self.set_healthy(false)
    }

    pub(crate) fn end_drain(&mut self) {
        self.drained_until = None;
    }

    pub(crate) fn announce_restart(&mut self, why: &str) -> Option<v1::TaskStatus> {
        // Clear the health so that an update with the restart reason is sent even if the task is
        // already unhealthy.
        self.answering_status.as_mut()?.healthy = None;
        let mut status = self.set_healthy(false)?;
        let label = v1::Label {
            key: RESTART_REASON.to_owned(),
            value: Some(why.to_owned()),
        };
        status.labels.get_or_insert_default().labels.push(label);
        Some(status)
    }

    fn set_healthy(&mut self, healthy: bool) -> Option<v1::TaskStatus> {
        let status = self.answering_status.as_mut()?;
        status.set_reason(v1::task_status::Reason::TaskHealthCheckStatusUpdated);
        let has_changed = status.healthy != Some(healthy);
        status.healthy = Some(healthy);
        has_changed.then(|| status.clone())
    }
}

#[cfg(test)]
mod tests {
    use etcd_launch::{ClusterId, MemberId};

    use super::*;

    #[test]
    fn only_a_serving_member_that_is_not_drained_is_healthy() {
        let (mut health, now) = (TaskHealth::default(), Instant::now());
        let sent = |status: Option<v1::TaskStatus>| status.map(|it| it.healthy.unwrap());
        let answering = Phase::Answering {
            cluster_id: ClusterId(1),
            member_id: MemberId(2),
            version: String::new(),
        };
        for phase in [Phase::Paused, Phase::EtcdStarted, answering] {
            assert_eq!(sent(health.record_health_check(true, now)), None);
            let status = health.on_phase_entered(&phase, v1::TaskStatus::default());
            assert_eq!(
                (status.state(), status.healthy),
                (v1::TaskState::TaskRunning, Some(false))
            );
        }
        let checks = [false, true, true, false, false, true];
        assert_eq!(
            checks.map(|serves| sent(health.record_health_check(serves, now))),
            [None, Some(true), None, None, Some(false), Some(true)]
        );
        assert_eq!(sent(health.drain(now)), Some(false));
        assert_eq!(sent(health.record_health_check(true, now)), None);
        assert_eq!(
            health
                .announce_restart("memory")
                .unwrap()
                .labels
                .unwrap()
                .labels[0]
                .value(),
            "memory"
        );
        assert_eq!(
            sent(health.record_health_check(true, now + DRAIN_EXPIRES_AFTER)),
            Some(true)
        );
    }

    #[test]
    fn a_failed_or_late_read_ends_the_time_in_service() {
        let (start, mut health) = (Instant::now(), TaskHealth::default());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (second, serves, expected) in [
            (0, true, Some(0)),
            (2, true, Some(2)),
            (4, false, None),
            (5, true, Some(0)),
            (7, true, Some(2)),
            (11, true, Some(0)),
        ] {
            health.record_health_check(serves, at(second));
            assert_eq!(
                health.serving_for(at(second)),
                expected.map(Duration::from_secs),
                "{second}"
            );
        }
        assert_eq!(health.serving_for(at(15)), None);
    }
}
