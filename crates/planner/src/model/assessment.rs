//! A snapshot of the health of all members. `health::assess` derives it once for each planner pass,
//! and the decisions of that pass read it.

use std::ops::Deref;

use etcd_launch::SlotName;

use crate::model::Model;
use crate::model::finding::Finding;
use crate::model::member_status::MemberStatus;

#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberHealth {
    pub(crate) finding: Finding,
    /// The member's status, which combines `finding` with the planned work on the member.
    pub(crate) status: MemberStatus,
    /// Whether a replacement or removal may proceed without waiting for the member to return. This
    /// does not prove that its etcd has stopped.
    pub(crate) is_down: bool,
    /// Whether the member's task keeps running after a kill, although its agent is reachable.
    pub(crate) ignores_kill: bool,
}

/// A model together with the health of its members. It borrows the model, so the health cannot
/// become outdated.
pub struct Assessment<'m> {
    pub(crate) model: &'m Model,
    pub(crate) members: Vec<(SlotName, MemberHealth)>,
}

impl Assessment<'_> {
    pub(crate) fn health(&self, pod: SlotName) -> MemberHealth {
        let absent = MemberHealth {
            status: MemberStatus::ABSENT,
            finding: Finding::ABSENT,
            is_down: true,
            ignores_kill: false,
        };
        let found = self.members.iter().find(|(name, _)| *name == pod);
        found.map_or(absent, |(_, health)| *health)
    }

    pub(crate) fn status(&self, pod: SlotName) -> MemberStatus {
        self.health(pod).status
    }

    pub(crate) fn finding(&self, pod: SlotName) -> Finding {
        self.health(pod).finding
    }

    /// Whether the scheduler or the member's executor sees the member serve. Use `status` instead
    /// to decide whether the member counts for the quorum.
    pub(crate) fn is_seen_serving(&self, pod: SlotName) -> bool {
        self.finding(pod).serves()
    }

    /// Whether evidence other than a failed probe confirms that the member is down, so that the
    /// scheduler may treat it as down without an operator's request.
    pub(crate) fn is_confirmed_down(&self, pod: SlotName) -> bool {
        self.finding(pod).down_since().is_some()
    }

    pub(crate) fn has_quorum(&self) -> bool {
        let mut members = self.members.iter();
        members.any(|(_, health)| health.status.is_serving())
    }
}

impl Deref for Assessment<'_> {
    type Target = Model;

    fn deref(&self) -> &Model {
        self.model
    }
}
