//! How long the answer of each witness counts. An answer that has expired is the same as none.

use std::time::Duration;

use etcd_launch::SlotName;
use etcd_launch::health::REPORT_INTERVAL;
use etcd_launch::room::{TOLD_EVERY, TOLD_WITHOUT_QUORUM_EVERY};

use crate::model::Model;

/// The kinds of answers that expire. Mesos reports only changes of a task's status, so that counts until the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Probe,
    /// An executor's read that has succeeded.
    ExecutorRead,
    ExecutorFailure,
    /// An executor's health report, as a sign that its host is alive now.
    ExecutorHeartbeat,
    /// The links and diagnostics in an executor's health report.
    HealthReport,
    /// The master's list of the agents that have not registered with it.
    AgentList,
}

impl Source {
    pub(crate) const fn lifetime(self) -> Duration {
        match self {
            // Members are probed every second or two, so at least five attempts have failed by then.
            Self::Probe => Duration::from_secs(10),
            // One message may be lost.
            Self::ExecutorRead => TOLD_EVERY.saturating_mul(2),
            Self::ExecutorFailure => TOLD_WITHOUT_QUORUM_EVERY.saturating_mul(2),
            Self::ExecutorHeartbeat => {
                REPORT_INTERVAL.saturating_add(Duration::from_secs(2))
            }
            // Two reports in a row may be lost.
            Self::HealthReport => REPORT_INTERVAL.saturating_mul(3),
            // It is read at least every 30 s.
            Self::AgentList => Duration::from_secs(90),
        }
    }

    pub(crate) fn has_expired(self, age: Duration) -> bool {
        age > self.lifetime()
    }
}

/// The age of a member's answer to a probe at the time of a pass.
///
/// The event loop may hang after that pass, so whoever reads its result later has to apply the expiry again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnswerAge(Duration);

impl AnswerAge {
    /// `None` if the member has no answer that counts.
    #[must_use]
    pub fn of(model: &Model, pod: SlotName) -> Option<Self> {
        let readings = model.readings(pod)?;
        Some(AnswerAge(model.clock.since(readings.at)))
    }

    /// Whether the answer no longer counts this long after the pass.
    #[must_use]
    pub fn has_expired_after(self, elapsed: Duration) -> bool {
        Source::Probe.has_expired(self.0.saturating_add(elapsed))
    }
}
