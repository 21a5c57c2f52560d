//! How long the service, each pod and each plan has waited without progress.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_conditions::{Code, Subject};
use etcd_launch::PodGeneration;

use super::time::Timestamp;

pub(crate) type Waits = BTreeMap<Subject, Wait>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Wait {
    /// The time for each reason. Reasons that alternate therefore reach their deadlines too.
    pub(crate) elapsed: BTreeMap<Code, Duration>,
    /// The reason whose time runs since the last pass. `None` while it pauses behind other work.
    pub(crate) running: Option<Code>,
    /// The last pass with a reason.
    pub(crate) seen_at: Timestamp,
    pub(crate) progress: ProgressMark,
    /// The first reason that has passed its deadline.
    pub(crate) overdue: Option<Overdue>,
}

/// Any change of these restarts the deadlines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProgressMark {
    /// The number of restores so far.
    pub(crate) restores: u32,
    pub(crate) served_in: Option<PodGeneration>,
    /// The applied index of a member that catches up, or else the bytes that it has received.
    pub(crate) copied: u64,
    /// The sum over all transfers for a restore.
    pub(crate) transferred_percent: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Overdue {
    pub(crate) code: Code,
    pub(crate) cause: String,
    pub(crate) deadline: Duration,
    /// The last pass with this reason.
    pub(crate) seen_at: Timestamp,
}
