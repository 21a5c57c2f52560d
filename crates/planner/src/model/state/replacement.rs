//! The state machine of a member's replacement. Its diagram is in `docs/development/design/member-slots.md`.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Slot, Update};
use crate::model::offer::Hostname;
use crate::model::time::Timestamp;

/// How far the replacement of a slot's member has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Replacement {
    /// The slot has the pod's member, or gets one.
    #[default]
    Idle,
    /// The member stays, because its last replacement was given up for this reason.
    GivenUp(String),
    /// The member has to be replaced. The method is not chosen yet.
    Requested(ReplaceRequest),
    /// The member leaves by this method. There is no request if the planner itself repairs a corrupt member or a stuck
    /// learner.
    MethodChosen(ReplaceMethod, Option<ReplaceRequest>),
    /// Since this time the pod has a second slot. The member leaves once its successor there votes.
    HandingOver(ReplaceRequest, Timestamp),
    /// The handover was cancelled. The member stays, and its successor leaves.
    Cancelling(ReplaceRequest),
}

/// A request to replace a pod's member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaceRequest {
    /// When it was made.
    pub since: Timestamp,
    /// Where the new member may be, and who leaves first.
    pub how: ReplaceOptions,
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
    /// The target needs a reservation that the current one cannot be changed to.
    Update,
    /// An operator drains its agent. If no other agent has capacity, the member stops.
    Drain,
    /// Mesos wants its agent to be empty.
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

/// The inputs that keep the number of a pod's slots. `Slots::add_successor` and `Slots::remove_successor` change it.
#[derive(Clone, Debug)]
pub(crate) enum ReplaceInput {
    Request(ReplaceRequest),
    /// The method is known. Without a request, this is a repair.
    Choose(ReplaceMethod),
    /// The method may no longer be the best.
    Reconsider,
    /// The search for an agent gets its whole time again.
    RestartSearch(Timestamp),
    /// The old member is given up, or was removed by hand.
    MemberLeft,
    /// A stuck learner has become a voter after all.
    Promoted,
    Cancel,
    /// The member has to leave its agent and cannot move, so it is paused.
    PauseInstead,
    GiveUp(String),
}

impl Replacement {
    /// The next state, or `None` if the input does not apply.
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

    /// The request to replace the member.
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

    /// The method by which the member is about to leave.
    pub fn method(&self) -> Option<ReplaceMethod> {
        match *self {
            Replacement::MethodChosen(method, _) => Some(method),
            _ => None,
        }
    }

    /// Why the last replacement was given up.
    pub fn given_up(&self) -> Option<&String> {
        match self {
            Replacement::GivenUp(why) => Some(why),
            _ => None,
        }
    }

    /// Whether this is the older one of a pod's two slots.
    pub fn has_successor(&self) -> bool {
        matches!(
            self,
            Replacement::HandingOver(..) | Replacement::Cancelling(_)
        )
    }

    /// Whether the member stays, and its successor leaves.
    pub fn is_cancelled(&self) -> bool {
        matches!(self, Replacement::Cancelling(_))
    }

    /// The state of an old member that is found beside a newer one after a loss of the state store.
    pub fn handing_over(since: Timestamp) -> Self {
        let (how, cause) = (ReplaceOptions::default(), ReplaceCause::Operator);
        Replacement::HandingOver(ReplaceRequest { since, how, cause }, since)
    }
}

impl Slot {
    /// Whether the member stays or leaves.
    pub fn replacement(&self) -> &Replacement {
        &self.replacement
    }

    /// Whether the member has to make way for another one, or a cancelled handover still has to be undone.
    pub fn is_to_be_replaced(&self) -> bool {
        !matches!(
            self.replacement,
            Replacement::Idle | Replacement::GivenUp(_)
        )
    }

    /// Takes a transition. An input that does not apply changes nothing.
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

    /// The host that `pod replace --to` has named, until the new member has a reservation.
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

    /// Returns the successor's slot, which takes over an unfinished update. `None` unless the successor is to join first.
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
            // A pod that was deployed once belongs to the plan `recovery`.
            deployed: self.deployed,
            ..Slot::default()
        })
    }

    /// The successor is given up. Its pause and its failure stay with the pod, and so does its update if another successor
    /// will follow.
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
