//! How stopping a member affects the quorum.

use std::fmt;

use etcd_launch::SlotName;

/// Why an operator may not stop a member: the cluster would lose quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WouldLoseQuorum {
    /// The number of voters that would be left.
    pub left: usize,
    /// The number of all voters.
    pub voters: usize,
    /// The paused pods.
    pub paused: Vec<SlotName>,
    /// The pods that are down for another reason.
    pub down: Vec<SlotName>,
    /// The pods that serve clients, but do not answer the scheduler.
    pub unheard: Vec<SlotName>,
}

impl std::error::Error for WouldLoseQuorum {}

impl fmt::Display for WouldLoseQuorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let needed = self.voters / 2 + 1;
        write!(
            f,
            "the cluster would lose quorum ({} of {} voters left, {needed} needed)",
            self.left, self.voters
        )?;
        let names = |pods: &[SlotName]| {
            let names: Vec<String> = pods.iter().map(SlotName::to_string).collect();
            names.join(" and ")
        };
        if !self.paused.is_empty() {
            write!(f, ". Resume {} first", names(&self.paused))?;
        }
        if !self.down.is_empty() {
            write!(f, ". Bring back {} first", names(&self.down))?;
        }
        if !self.unheard.is_empty() {
            write!(
                f,
                ". The scheduler cannot check {}, where clients are served. See `status`",
                names(&self.unheard)
            )?;
        }
        Ok(())
    }
}

/// A voter may not stop now, because the cluster would lose quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StopWouldCostQuorum {
    /// The number of other healthy voters.
    pub healthy_without: usize,
    /// The number of all voters.
    pub voters: usize,
}
