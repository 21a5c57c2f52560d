//! How long the service, each pod and each plan has waited without progress.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_conditions::{Code, Subject};
use etcd_launch::PodGeneration;

use super::time::Timestamp;

pub(crate) type Waits = BTreeMap<Subject, Wait>;

/// How long one subject (the service, a pod or a plan) has waited without progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wait {
    /// The time spent waiting for each reason. It accumulates, so reasons that alternate still
    /// reach their deadlines.
    pub(crate) elapsed: BTreeMap<Code, Duration>,
    /// The reason whose timer has been running since the last planner pass. `None` while the wait
    /// is paused behind other work.
    pub(crate) running_reason: Option<Code>,
    /// The time of the last planner pass that reported a waiting reason.
    pub(crate) seen_at: Timestamp,
    pub(crate) progress: ProgressMark,
    /// The first reason that has passed its deadline.
    pub(crate) overdue: Option<Overdue>,
}

/// The values that indicate progress. A change in any of them restarts the deadlines of a wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProgressMark {
    /// The number of restores so far.
    pub(crate) restores: u32,
    /// The slot generation in which the member last served.
    pub(crate) served_in: Option<PodGeneration>,
    /// The applied index of a member that is catching up or, if it does not respond yet, the bytes
    /// of data that it has received.
    pub(crate) catch_up_progress: u64,
    /// The sum of the completion percentages of all transfers for a restore.
    pub(crate) transferred_percent: u64,
}

/// A waiting reason that has passed its deadline.
#[derive(Clone, Debug)]
pub(crate) struct Overdue {
    pub(crate) code: Code,
    pub(crate) cause: String,
    pub(crate) deadline: Duration,
    /// The time of the last planner pass that reported the overdue reason.
    pub(crate) seen_at: Timestamp,
}
