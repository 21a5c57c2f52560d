//! The persisted state of a replacement. Only `changes/replacement/state.rs` changes it.

use serde::{Deserialize, Serialize};

use crate::model::time::Timestamp;

/// The duty of a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Duty {
    /// It has the pod's member, or gets one.
    #[default]
    Serve,
    /// The same after a replacement was given up, for this reason.
    ServeOn(String),
    /// The member has to be replaced. The way is not chosen yet.
    Replace(Replace),
    /// The member leaves in this way. A repair has no request.
    Leave(Exchange, Option<Replace>),
    /// Since this time the pod has a second slot. The member leaves once the one there votes.
    HandOver(Replace, Timestamp),
    /// That was cancelled. The member stays, and the second slot is given up.
    Stay(Replace),
}

impl Duty {
    /// The request to replace the member.
    pub fn request(&self) -> Option<Replace> {
        match *self {
            Duty::Serve | Duty::ServeOn(_) => None,
            Duty::Leave(_, asked) => asked,
            Duty::Replace(asked) | Duty::HandOver(asked, _) | Duty::Stay(asked) => {
                Some(asked)
            }
        }
    }

    pub(crate) fn cause(&self) -> Option<ReplaceCause> {
        Some(self.request()?.cause)
    }

    /// The way in which the member is about to leave.
    pub fn way(&self) -> Option<Exchange> {
        match *self {
            Duty::Leave(way, _) => Some(way),
            _ => None,
        }
    }

    /// Why the last replacement was given up.
    pub fn given_up(&self) -> Option<&String> {
        match self {
            Duty::ServeOn(why) => Some(why),
            _ => None,
        }
    }

    /// Whether this is the older one of two slots of a pod.
    pub fn has_successor(&self) -> bool {
        matches!(self, Duty::HandOver(..) | Duty::Stay(_))
    }

    /// Whether the member stays, and its successor leaves.
    pub fn stays(&self) -> bool {
        matches!(self, Duty::Stay(_))
    }

    /// The duty of an old member whose request is not known any more.
    pub fn handing_over(since: Timestamp) -> Self {
        let (how, cause) = (HowToReplace::default(), ReplaceCause::Operator);
        Duty::HandOver(Replace { since, how, cause }, since)
    }
}

impl super::Slot {
    /// The initial state of a slot that is found beside a newer one after a loss of the state store.
    pub(crate) fn into_predecessor(self, since: Timestamp) -> Self {
        let duty = Duty::handing_over(since);
        Self { duty, ..self }
    }
}

/// A request to replace a pod's member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replace {
    /// When it was made.
    pub since: Timestamp,
    /// Where the new member may be, and who leaves first.
    pub how: HowToReplace,
    /// Why the member is replaced.
    pub cause: ReplaceCause,
}

/// Why a member is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplaceCause {
    /// An operator asked for it.
    Operator,
    /// It was down for longer than `service.replace_after`.
    Policy,
    /// The target needs a place that the present one cannot be changed to.
    Update,
    /// An operator drains its agent. If no other agent has room, the member stops.
    Drain,
    /// Mesos wants its agent to be empty.
    Maintenance,
}

/// An operator's choices for a replacement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HowToReplace {
    /// Where the new member may be placed.
    pub place: NewPlace,
    /// Whether the old member leaves before the new one has joined.
    pub force: bool,
}

/// Where a new member may be placed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewPlace {
    /// On another agent, or in place if no other agent is suitable.
    #[default]
    Any,
    /// On the same volume.
    InPlace,
    /// Only on another agent.
    Elsewhere,
}

/// How a pod's member is exchanged for a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exchange {
    /// Replace on another agent. The old member leaves after its successor has joined. If
    /// it is down, it leaves first.
    JoinFirst,
    /// Replace on another agent. The old member leaves before its successor has joined.
    LeaveFirst,
    /// Reset: on the same volume. The old member's data there is set aside.
    InPlace,
}
