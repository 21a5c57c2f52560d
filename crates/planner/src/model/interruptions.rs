//! A member's recent unplanned gaps in service, and the elections that it has seen.

use std::ops::Range;
use std::time::Duration;

use super::time::Timestamp;

/// How long gaps in service and elections are remembered.
pub(crate) const INTERRUPTION_WINDOW: Duration = Duration::from_secs(120);
/// A series of interruptions is over after this long without another one.
pub(crate) const QUIET_PERIOD: Duration = Duration::from_secs(45);
/// The number of recent gaps in service from which they can count as a fault.
const MIN_GAPS: usize = 3;
/// The total downtime from which repeated gaps in service count as a fault. A few short gaps are
/// normal on a busy host.
pub(crate) const MIN_DOWNTIME: Duration = Duration::from_secs(10);
/// The number of recent elections from which they count as a fault.
const MIN_ELECTIONS: usize = 4;
/// For how long after its return an agent is expected to become unreachable again.
const AGENT_SETTLE_TIME: Duration = Duration::from_secs(20);
/// The longest interval between two losses of an agent that still counts as recurring. The master
/// marks an agent as unreachable after 75 s without a reply to its pings by default, and after 300
/// s on DC/OS.
const MAX_AGENT_LOSS_INTERVAL: Duration = Duration::from_secs(360);

#[derive(Clone, Debug, Default)]
pub(crate) struct Interruptions {
    gaps: Vec<Range<Timestamp>>,
    is_in_gap: bool,
    elections: Vec<Timestamp>,
}

impl Interruptions {
    /// Records one observation of the member. `since` is the start of the failure if the member is
    /// failing, and `None` otherwise. A gap lasts until the first observation with `None`.
    pub(crate) fn record(&mut self, since: Option<Timestamp>, now: Timestamp) {
        self.record_within(INTERRUPTION_WINDOW, since, now);
    }

    /// Like [`Self::record`], but records whether Mesos currently reports an agent as unreachable,
    /// and keeps a longer history.
    pub(crate) fn record_agent_loss(&mut self, is_lost: bool, now: Timestamp) {
        self.record_within(3 * MAX_AGENT_LOSS_INTERVAL, is_lost.then_some(now), now);
    }

    /// Returns how often an agent has recently become unreachable, if that is likely to happen
    /// again.
    ///
    /// An agent whose port is blocked soon registers again, and is lost again after the master's
    /// ping timeout. The series therefore lasts until the agent has been reachable for clearly
    /// longer than between its last two losses.
    pub(crate) fn recurring_agent_losses(&self, now: Timestamp) -> Option<usize> {
        let [.., previous, last] = self.gaps.as_slice() else {
            return None;
        };
        let loss_interval = last.start.since(previous.end);
        let is_recent = now.since(last.end) <= loss_interval + QUIET_PERIOD;
        // A loss that lasts much longer than that interval means that the host itself is down.
        let is_brief = last.end.since(last.start) <= loss_interval + QUIET_PERIOD;
        let is_current =
            loss_interval <= MAX_AGENT_LOSS_INTERVAL && is_recent && is_brief;
        is_current.then_some(self.gaps.len())
    }

    /// Returns when the agent last became unreachable, if it has only just returned and may be lost
    /// again.
    ///
    /// A single long loss is an outage that is over, and yields `None`. Within a series, a long
    /// loss may only be the agent's backoff before it registers again.
    pub(crate) fn recent_agent_loss(&self, now: Timestamp) -> Option<Timestamp> {
        if self.is_in_gap {
            return None;
        }
        let last = self.gaps.last()?;
        let is_brief = last.end.since(last.start) <= QUIET_PERIOD;
        let may_recur = is_brief || self.gaps.len() > 1;
        (may_recur && now.since(last.end) <= AGENT_SETTLE_TIME).then_some(last.start)
    }

    fn record_within(
        &mut self,
        window: Duration,
        since: Option<Timestamp>,
        now: Timestamp,
    ) {
        let was_in_gap = std::mem::replace(&mut self.is_in_gap, since.is_some());
        match self.gaps.last_mut() {
            Some(last) if was_in_gap => last.end = now,
            _ => self.gaps.extend(since.map(|since| since..now)),
        }
        self.gaps.retain(|gap| now.since(gap.end) <= window);
        self.elections.retain(|at| now.since(*at) <= window);
    }

    pub(crate) fn record_election(&mut self, now: Timestamp) {
        self.elections.push(now);
    }

    /// Whether the member has had recent gaps in service, and the oldest of them began within
    /// `period`.
    ///
    /// Returns `false` if there were repeated elections, because the members report those
    /// themselves, so they cannot be caused by the scheduler's connection.
    pub(crate) fn are_gaps_within(
        &self,
        period: &Range<Timestamp>,
        now: Timestamp,
    ) -> bool {
        let is_current = self
            .gaps
            .last()
            .is_some_and(|gap| now.since(gap.end) <= QUIET_PERIOD);
        let begins_within = self
            .gaps
            .first()
            .is_some_and(|gap| period.contains(&gap.start));
        is_current && begins_within && self.elections.len() < MIN_ELECTIONS
    }

    /// Returns the numbers of recent gaps in service and of recent elections, if either is high
    /// enough to count as a fault.
    pub(crate) fn fault_counts(&self, now: Timestamp) -> Option<(usize, usize)> {
        let (gaps, elections) = (self.gaps.len(), self.elections.len());
        let last_gap = self.gaps.last().map(|gap| &gap.end);
        let is_current = now.since(*last_gap.max(self.elections.last())?) <= QUIET_PERIOD;
        let downtime = self.gaps.iter().map(|gap| gap.end.since(gap.start));
        let has_many_gaps =
            gaps >= MIN_GAPS && downtime.sum::<Duration>() >= MIN_DOWNTIME;
        let is_fault = has_many_gaps || elections >= MIN_ELECTIONS;
        (is_current && is_fault).then_some((gaps, elections))
    }
}
