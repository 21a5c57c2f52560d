//! The state machine. Its diagram is in `docs/development/design/member-slots.md`.

use crate::model::state::{Duty, Exchange, Replace, Slot};
use crate::model::time::Timestamp;

#[derive(Clone, Debug)]
pub(super) enum Input {
    Request(Replace),
    /// The strategy is known. Without a request, this is a repair.
    Choose(Exchange),
    /// The strategy may no longer be the best.
    Reconsider,
    /// The search for an agent gets its whole time again.
    RestartSearch(Timestamp),
    SlotAdded(Timestamp),
    SlotRemoved,
    /// The old member is given up, or was removed by hand.
    MemberLeft,
    /// A stuck learner has become a voter after all.
    Promoted,
    Cancel,
    PauseInstead,
    GiveUp(String),
}

/// The next state, or `None` if the input does not apply. Only `SlotAdded` and `SlotRemoved` rename a slot.
fn transition(state: &Duty, input: Input) -> Option<Duty> {
    use Duty::{HandOver, Leave, Serve, ServeOn, Stay};
    use Input::*;

    Some(match (state, input) {
        (&HandOver(request, _), RestartSearch(since)) => {
            HandOver(Replace { since, ..request }, since)
        }
        (&HandOver(request, _), SlotRemoved) => Duty::Replace(request),
        (&HandOver(request, _), Cancel) => Stay(request),
        (Stay(_), SlotRemoved) => Serve,
        (HandOver(..) | Stay(_), _) => return None,

        (_, Request(request)) => Duty::Replace(request),
        (_, Choose(strategy)) => Leave(strategy, state.request()),
        (&Duty::Replace(request), RestartSearch(since)) => {
            Duty::Replace(Replace { since, ..request })
        }
        (&Leave(_, Some(request)), Reconsider) => Duty::Replace(request),
        (&Leave(Exchange::JoinFirst, Some(request)), SlotAdded(since)) => {
            HandOver(request, since)
        }
        (Duty::Replace(_) | Leave(..), MemberLeft | Cancel)
        | (Leave(_, None), Promoted | GiveUp(_))
        | (ServeOn(_), Cancel)
        | (_, PauseInstead) => Serve,
        (_, GiveUp(why)) => ServeOn(why),
        (Serve | ServeOn(_), MemberLeft)
        | (Serve, Cancel)
        | (
            Serve | ServeOn(_) | Duty::Replace(_) | Leave(..),
            Reconsider | RestartSearch(_) | SlotAdded(_) | SlotRemoved | Promoted,
        ) => return None,
    })
}

pub(super) fn apply(slot: &mut Slot, input: Input) {
    if let Some(next) = transition(&slot.duty, input) {
        slot.duty = next;
    }
}

#[cfg(feature = "test-support")]
impl Duty {
    /// Lets the member leave in this way, unless it has a successor already.
    pub fn choose(&mut self, way: Exchange) {
        if let Some(next) = transition(self, Input::Choose(way)) {
            *self = next;
        }
    }
}

#[cfg(test)]
mod tests;
