//! How long each kind of observation about a member stays valid. An expired observation is treated
//! as missing.

use std::time::Duration;

use etcd_launch::SlotName;
use etcd_launch::health::REPORT_INTERVAL;
use etcd_launch::room::{TOLD_EVERY, TOLD_WITHOUT_QUORUM_EVERY};

use crate::model::Model;

/// The kinds of observations that expire. A Mesos task status is not among them: Mesos reports only
/// changes, so a status is valid until the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObservationKind {
    Probe,
    /// A successful read by an executor from its own member.
    ExecutorRead,
    ExecutorFailure,
    /// An executor's health report, used as evidence that its host is alive now.
    ExecutorHeartbeat,
    /// The links and diagnostics in an executor's health report.
    HealthReport,
    /// The Mesos master's list of the agents that have not re-registered with it.
    AgentList,
}

impl ObservationKind {
    pub(crate) const fn lifetime(self) -> Duration {
        match self {
            // Members are probed every second or two, so at least five probes have failed within
            // this time.
            Self::Probe => Duration::from_secs(10),
            // Twice the report interval, to tolerate one lost message.
            Self::ExecutorRead => TOLD_EVERY.saturating_mul(2),
            Self::ExecutorFailure => TOLD_WITHOUT_QUORUM_EVERY.saturating_mul(2),
            Self::ExecutorHeartbeat => {
                REPORT_INTERVAL.saturating_add(Duration::from_secs(2))
            }
            // Three times the report interval, to tolerate two lost reports in a row.
            Self::HealthReport => REPORT_INTERVAL.saturating_mul(3),
            // The scheduler fetches the agent list at least every 30 s.
            Self::AgentList => Duration::from_secs(90),
        }
    }

    pub(crate) fn has_expired(self, age: Duration) -> bool {
        age > self.lifetime()
    }
}

/// The age of a member's latest probe response at the time of a planner pass.
///
/// The event loop may hang after that pass, so code that reads the published state later has to
/// check the expiry again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnswerAge(Duration);

impl AnswerAge {
    /// Returns the age of the member's latest probe response, or `None` if it has no unexpired
    /// response.
    #[must_use]
    pub fn of(model: &Model, pod: SlotName) -> Option<Self> {
        let readings = model.readings(pod)?;
        Some(AnswerAge(model.clock.since(readings.at)))
    }

    /// Whether the probe response has expired once `elapsed` has passed since the planner pass.
    #[must_use]
    pub fn has_expired_after(self, elapsed: Duration) -> bool {
        ObservationKind::Probe.has_expired(self.0.saturating_add(elapsed))
    }
}
