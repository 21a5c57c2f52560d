//! What a status update tells service discovery and load balancers.
//!
//! dcos-net and Mesos-DNS publish a name only for `TASK_RUNNING`, and etcd needs the names to reach a quorum.
//! So a task runs as soon as etcd starts, and its readiness check says whether etcd has got further.
//! A VIP takes every running task that is not marked unhealthy, so `healthy` is always set.

use std::time::{Duration, Instant};

use etcd_launch::DRAIN_EXPIRES_AFTER;
use etcd_launch::Phase;
use etcd_launch::status_labels::RESTART_REASON;
use mesos_v1::v1;

/// A single failed check can come from a leader election, which all members see at once.
const UNHEALTHY_AFTER_FAILURES: u32 = 2;

/// A longer time between two successful reads is a gap in service. It includes a suspension of the executor itself.
const MAX_READ_INTERVAL: Duration =
    super::progress::LOOK_EVERY.saturating_add(Duration::from_secs(1));

/// The health of a member's task. Its methods return the status update to send, if any.
#[derive(Debug, Default)]
pub(crate) struct TaskHealth {
    /// The last update, while etcd answers.
    answering: Option<v1::TaskStatus>,
    failures: u32,
    drained_until: Option<Instant>,
    /// The first and the last successful read since the last gap in service.
    serving: Option<(Instant, Instant)>,
}

impl TaskHealth {
    pub(crate) fn entered(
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
        // Unlike `data`, this is repeated in the master's answers to a reconciliation.
        status.check_status =
            (*phase == Phase::EtcdStarted).then(|| v1::CheckStatusInfo {
                r#type: Some(v1::check_info::Type::Command.into()),
                command: Some(v1::check_status_info::Command { exit_code: Some(1) }),
                ..Default::default()
            });
        self.answering = matches!(phase, Phase::Answering { .. }).then(|| status.clone());
        status
    }

    /// Takes the result of a linearizable read, which a learner refuses.
    pub(crate) fn checked(
        &mut self,
        serves: bool,
        now: Instant,
    ) -> Option<v1::TaskStatus> {
        let since = now - self.serving_for(now).unwrap_or_default();
        self.serving = serves.then_some((since, now));
        self.failures = if serves {
            0
        } else {
            self.failures.saturating_add(1)
        };
        match self.failures {
            0 => self.set(self.drained_until.is_none_or(|until| now >= until)),
            1..UNHEALTHY_AFTER_FAILURES => None,
            _ => self.set(false),
        }
    }

    /// For how long the member has served without a gap. `None` if it is in one.
    pub(crate) fn serving_for(&self, now: Instant) -> Option<Duration> {
        let (first, last) = self.serving?;
        (now - last <= MAX_READ_INTERVAL).then(|| now - first)
    }

    pub(crate) fn drain(&mut self, now: Instant) -> Option<v1::TaskStatus> {
        self.drained_until = Some(now + DRAIN_EXPIRES_AFTER);
        self.set(false)
    }

    pub(crate) fn end_drain(&mut self) {
        self.drained_until = None;
    }

    pub(crate) fn restarts(&mut self, why: &str) -> Option<v1::TaskStatus> {
        // The reason is sent even if the task is unhealthy already.
        self.answering.as_mut()?.healthy = None;
        let mut status = self.set(false)?;
        let label = v1::Label {
            key: RESTART_REASON.to_owned(),
            value: Some(why.to_owned()),
        };
        status.labels.get_or_insert_default().labels.push(label);
        Some(status)
    }

    fn set(&mut self, healthy: bool) -> Option<v1::TaskStatus> {
        let status = self.answering.as_mut()?;
        status.set_reason(v1::task_status::Reason::TaskHealthCheckStatusUpdated);
        (status.healthy.replace(healthy) != Some(healthy)).then(|| status.clone())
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
            assert_eq!(sent(health.checked(true, now)), None);
            let status = health.entered(&phase, v1::TaskStatus::default());
            assert_eq!(
                (status.state(), status.healthy),
                (v1::TaskState::TaskRunning, Some(false))
            );
        }
        let checks = [false, true, true, false, false, true];
        assert_eq!(
            checks.map(|serves| sent(health.checked(serves, now))),
            [None, Some(true), None, None, Some(false), Some(true)]
        );
        assert_eq!(sent(health.drain(now)), Some(false));
        assert_eq!(sent(health.checked(true, now)), None);
        assert_eq!(
            health.restarts("memory").unwrap().labels.unwrap().labels[0].value(),
            "memory"
        );
        assert_eq!(
            sent(health.checked(true, now + DRAIN_EXPIRES_AFTER)),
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
            health.checked(serves, at(second));
            assert_eq!(
                health.serving_for(at(second)),
                expected.map(Duration::from_secs),
                "{second}"
            );
        }
        assert_eq!(health.serving_for(at(15)), None);
    }
}
