//! The state machine of a member's replacement. Its diagram is in `docs/development/design/member-slots.md`.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Slot, Update};
use crate::model::offer::Hostname;
use crate::model::time::Timestamp;

/// The progress of replacing a slot's member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Replacement {
    /// No replacement is requested. The slot has the pod's member, or is getting one.
    #[default]
    Idle,
    /// The member stays, because its last replacement was given up for this reason.
    GivenUp(String),
    /// The member has to be replaced. The method is not chosen yet.
    Requested(ReplaceRequest),
    /// The member will be replaced by this method. The request is `None` if the planner itself is
    /// repairing a corrupt member or a stuck learner.
    MethodChosen(ReplaceMethod, Option<ReplaceRequest>),
    /// The pod has had a second slot, for the successor, since the given time. This slot's member
    /// leaves once the successor is a voter.
    HandingOver(ReplaceRequest, Timestamp),
    /// The handover was cancelled. The member stays, and its successor leaves.
    Cancelling(ReplaceRequest),
}

/// A request to replace a pod's member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaceRequest {
    /// When the request was made, or the search for an agent was last restarted.
    pub since: Timestamp,
    /// Where the new member may be placed, and whether the old member leaves before the new one
    /// joins.
    pub how: ReplaceOptions,
    pub cause: ReplaceCause,
}

/// Why a member is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplaceCause {
    /// An operator has requested the replacement.
    Operator,
    /// The member was down for longer than `service.replace_after`.
    Policy,
    /// The new target needs a reservation that the member's current reservation cannot be changed
    /// into.
    Update,
    /// An operator is draining the member's agent. If no other agent has capacity, the member is
    /// stopped instead.
    Drain,
    /// Mesos has scheduled maintenance for the member's agent, and asks for it to be vacated.
    Maintenance,
}

impl fmt::Display for ReplaceCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ReplaceCause::Operator => "an operator asked for another member",
            ReplaceCause::Policy => "it was down for longer than service.replace_after",
            ReplaceCause::Update => "the new options need another reservation",
            ReplaceCause::Drain => "an operator drains its agent",
            ReplaceCause::Maintenance => "Mesos wants its agent to be empty",
        })
    }
}

/// The flags of `pod replace`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaceOptions {
    /// Where the new member may be placed.
    pub place: ReplaceLocation,
    /// Whether the old member leaves before the new one has joined.
    pub force: bool,
}

/// Where a new member may be placed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplaceLocation {
    /// On another agent, or in place if no other agent is suitable.
    #[default]
    Any,
    /// On the same volume.
    InPlace,
    /// Only on another agent.
    Elsewhere,
}

/// Where the new member runs, and whether it joins before the old one leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplaceMethod {
    /// On another agent. The old member leaves after its successor has joined, unless it is down.
    JoinFirst,
    /// On another volume, usually of another agent. The old member leaves before its successor has joined.
    LeaveFirst,
    /// On the same volume. The old member's data there is set aside.
    InPlace,
}

/// The inputs of the replacement state machine that do not change the number of a pod's slots. The
/// transitions that do are `Slots::add_successor` and `Slots::remove_successor`.
#[derive(Clone, Debug)]
pub(crate) enum ReplaceInput {
    Request(ReplaceRequest),
    /// The planner has chosen the replacement method. If no replacement was requested, the planner
    /// is repairing the member on its own.
    Choose(ReplaceMethod),
    /// The chosen method may no longer be the best, so the planner chooses again.
    Reconsider,
    /// Restarts the timeout of the search for an agent at the given time.
    RestartSearch(Timestamp),
    /// The old member was given up, or was removed from etcd manually.
    MemberLeft,
    /// A stuck learner has become a voter after all, so its repair is unnecessary.
    Promoted,
    Cancel,
    /// The member has to leave its agent but cannot move to another, so it is paused instead of
    /// replaced.
    PauseInstead,
    GiveUp(String),
}

impl Replacement {
    /// Returns the next state, or `None` if the input does not apply in the current state.
    fn next(&self, input: ReplaceInput) -> Option<Replacement> {
        use ReplaceInput::{
            Cancel, Choose, GiveUp, MemberLeft, PauseInstead, Promoted, Reconsider,
            Request, RestartSearch,
        };
        use Replacement::{
            Cancelling, GivenUp, HandingOver, Idle, MethodChosen, Requested,
        };

        Some(match (self, input) {
            (&HandingOver(request, _), RestartSearch(since)) => {
                HandingOver(ReplaceRequest { since, ..request }, since)
            }
            (&HandingOver(request, _), Cancel) => Cancelling(request),
            (HandingOver(..) | Cancelling(_), _) => return None,

            (_, Request(request)) => Requested(request),
            (_, Choose(method)) => MethodChosen(method, self.request()),
            (&Requested(request), RestartSearch(since)) => {
                Requested(ReplaceRequest { since, ..request })
            }
            (&MethodChosen(_, Some(request)), Reconsider) => Requested(request),
            (Requested(_) | MethodChosen(..), MemberLeft | Cancel)
            | (MethodChosen(_, None), Promoted | GiveUp(_))
            | (GivenUp(_), Cancel)
            | (_, PauseInstead) => Idle,
            (_, GiveUp(why)) => GivenUp(why),
            (_, MemberLeft | Cancel | Reconsider | RestartSearch(_) | Promoted) => {
                return None;
            }
        })
    }

    pub fn request(&self) -> Option<ReplaceRequest> {
        match *self {
            Replacement::Idle | Replacement::GivenUp(_) => None,
            Replacement::MethodChosen(_, request) => request,
            Replacement::Requested(request)
            | Replacement::HandingOver(request, _)
            | Replacement::Cancelling(request) => Some(request),
        }
    }

    pub(crate) fn cause(&self) -> Option<ReplaceCause> {
        Some(self.request()?.cause)
    }

    /// Returns the chosen replacement method. `None` before one is chosen, and once the successor
    /// has its own slot.
    pub fn method(&self) -> Option<ReplaceMethod> {
        match *self {
            Replacement::MethodChosen(method, _) => Some(method),
            _ => None,
        }
    }

    /// Why the last replacement was given up.
    pub fn given_up_reason(&self) -> Option<&String> {
        match self {
            Replacement::GivenUp(why) => Some(why),
            _ => None,
        }
    }

    /// Whether the pod has two slots, and this is the state of the older one.
    pub fn has_successor(&self) -> bool {
        matches!(
            self,
            Replacement::HandingOver(..) | Replacement::Cancelling(_)
        )
    }

    /// Whether a handover is being cancelled, so that this member stays and its successor leaves.
    pub fn is_cancelled(&self) -> bool {
        matches!(self, Replacement::Cancelling(_))
    }

    /// Creates the state for an old member that an adoption has found beside its successor, after
    /// the persisted state was lost.
    pub fn handing_over(since: Timestamp) -> Self {
        let (how, cause) = (ReplaceOptions::default(), ReplaceCause::Operator);
        Replacement::HandingOver(ReplaceRequest { since, how, cause }, since)
    }
}

impl Slot {
    pub fn replacement(&self) -> &Replacement {
        &self.replacement
    }

    /// Whether the member has to be replaced, or a cancelled handover still has to be undone.
    pub fn is_to_be_replaced(&self) -> bool {
        !matches!(
            self.replacement,
            Replacement::Idle | Replacement::GivenUp(_)
        )
    }

    /// Applies `input` to the slot's replacement state machine. An input that does not apply in the
    /// current state changes nothing.
    pub(crate) fn apply_replacement(&mut self, input: ReplaceInput) {
        let keeps_destination = matches!(
            input,
            ReplaceInput::Choose(_)
                | ReplaceInput::Reconsider
                | ReplaceInput::RestartSearch(_)
                | ReplaceInput::MemberLeft
        );
        if let Some(next) = self.replacement.next(input) {
            self.destination.take_if(|_| !keeps_destination);
            self.replacement = next;
        }
    }

    /// Returns the host that `pod replace --to` has named. It is cleared once the new member has a
    /// reservation.
    pub(crate) fn destination(&self) -> Option<&Hostname> {
        self.destination.as_ref()
    }

    /// Restricts the replacement that was just requested to one host.
    pub(crate) fn set_destination(&mut self, host: Hostname) {
        self.destination = Some(host);
    }

    /// Makes this the leaving slot of a pod that an adoption has found with two members.
    pub(crate) fn into_predecessor(self, since: Timestamp) -> Self {
        let replacement = Replacement::handing_over(since);
        Self {
            replacement,
            ..self
        }
    }

    /// Starts the handover, and returns the new slot for the successor, which takes over an
    /// unfinished update. Returns `None` unless a replacement was requested and its method is
    /// `JoinFirst`.
    pub(super) fn begin_handover(&mut self, now: Timestamp) -> Option<Slot> {
        let Replacement::MethodChosen(ReplaceMethod::JoinFirst, Some(request)) =
            self.replacement
        else {
            return None;
        };
        self.replacement = Replacement::HandingOver(request, now);
        Some(Slot {
            update: std::mem::take(&mut self.update),
            generation: self.generation.next(),
            // The successor inherits this flag, because a pod that was deployed once is handled by
            // the `recovery` plan.
            deployed: self.deployed,
            ..Slot::default()
        })
    }

    /// Ends the handover after `successor` was given up. This slot inherits the successor's pause
    /// and update failure, and also its unfinished update if another successor will follow.
    pub(super) fn end_handover(&mut self, successor: &Slot) {
        self.replacement = match self.replacement {
            Replacement::HandingOver(request, _) => Replacement::Requested(request),
            _ => Replacement::Idle,
        };
        if self.update == Update::Idle && self.is_to_be_replaced() {
            self.update = successor.update.clone();
        }
        self.update_failure = successor
            .update_failure
            .clone()
            .or(self.update_failure.take());
        self.paused = self.paused.take().or(successor.paused.clone());
        // The successor's member IDs must never be used again.
        self.superseded.extend(&successor.superseded);
    }
}

#[cfg(test)]
mod tests;
