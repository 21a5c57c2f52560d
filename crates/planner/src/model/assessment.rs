//! The health of all members at one moment. `health::assess` derives it once in a pass, and decisions read it.

use std::ops::Deref;

use etcd_launch::SlotName;

use crate::model::Model;
use crate::model::finding::Finding;
use crate::model::member_status::MemberStatus;

#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberHealth {
    pub(crate) finding: Finding,
    /// The finding, with regard to planned work.
    pub(crate) status: MemberStatus,
    /// Whether a replacement or removal need not wait for it to return. This is no proof that it has stopped.
    pub(crate) is_down: bool,
    /// Whether its task outlasts its kill, although its agent is reachable.
    pub(crate) ignores_kill: bool,
}

/// A model with its members' health. It borrows the model, so it cannot become outdated.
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

    /// Whether any source sees it serve. Only its status decides whether it counts for the quorum.
    pub(crate) fn is_seen_serving(&self, pod: SlotName) -> bool {
        self.finding(pod).serves()
    }

    /// Whether the member may be treated as down without an operator's request.
    pub(crate) fn is_witnessed_down(&self, pod: SlotName) -> bool {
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
