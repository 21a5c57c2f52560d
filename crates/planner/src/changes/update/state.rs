//! The state machine of one member's update. Its diagram is in `docs/development/design/updates-and-downgrades.md`.
//!
//! The state is decoded from the stored fields `updating` and `kept_back`, which only [`apply`] changes. Two steps need
//! no input, because other modules persist them: the launch of a restarted member, and the promotion of a successor,
//! both lead to [`State::Observing`].

use super::trial::TrialPermit;
use crate::model::record::{Failures, KeptBack, Seat, TargetId, Updating};
use crate::model::target::{Needs, Recipe};
use crate::model::time::Timestamp;
use crate::places::amounts;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The member is untouched. If it differs from the target, it waits for its turn, its trial and its resources.
    Idle,
    /// The member stops, and its next launch has the new configuration and resources.
    Restarting,
    /// The pod gets a new member, which does not vote yet.
    Moving,
    /// The pod's voter was launched with the new configuration, and has to prove healthy.
    Observing,
    /// The update has failed here. The pod has kept its old configuration, or returns to it.
    RolledBack,
    /// The update has failed here, and the pod stays on the new configuration.
    Halted,
}

#[derive(Debug)]
pub(super) enum Input {
    /// The member was told to stop, or does not run.
    Restart(TrialPermit, Box<Restart>),
    /// The member's replacement is requested.
    Move(TrialPermit, Timestamp),
    /// The time so far does not count towards `service.update_timeout`.
    ResetTimeout(Timestamp),
    /// The stop or the replacement was taken back before the member was changed.
    Withdraw,
    /// The member needs no further observation.
    Finish,
    /// The member has failed with the configuration of an earlier target, and returns to the one before that.
    Revert,
    /// The target has proved impossible here, for this reason, and there is nothing to undo.
    Reject(String),
    /// The member has failed with the target's configuration, for this reason.
    RollBack(String),
    /// The member has failed for this reason, and must not return to its old configuration.
    Halt(String),
    /// The failure no longer holds the update back.
    ClearFailure,
}

#[derive(Debug)]
pub(super) struct Restart {
    pub(super) at: Timestamp,
    pub(super) recipe: Recipe,
    /// The resources that a rollback returns to, if they change.
    pub(super) previous_needs: Option<Needs>,
}

impl State {
    /// A failure counts only for the target that has caused it.
    pub(super) fn of(seat: &Seat, target: &TargetId) -> State {
        let Some(updating) = &seat.wish.updating else {
            return match &seat.wish.kept_back {
                Some(failure) if failure.target != *target => State::Idle,
                Some(failure) if failure.went_back => State::RolledBack,
                Some(_) => State::Halted,
                None => State::Idle,
            };
        };
        let launch = seat.launch.as_ref();
        let is_relaunched =
            launch.is_some_and(|launch| launch.generation > updating.generation);
        let has_old_member = !is_relaunched || seat.duty.request().is_some();
        if !seat.votes() || (updating.moves && has_old_member) {
            State::Moving
        } else if is_relaunched {
            State::Observing
        } else {
            State::Restarting
        }
    }
}

/// The next state, or `None` if the input does not apply.
fn transition(state: State, input: &Input) -> Option<State> {
    use Input::{
        ClearFailure, Finish, Halt, Move, Reject, ResetTimeout, Restart, Revert,
        RollBack, Withdraw,
    };
    use State::{Halted, Idle, Moving, Observing, Restarting, RolledBack};

    match (state, input) {
        // A newer target supersedes the update in progress.
        (Idle | Restarting | Moving | Observing, Restart(..)) => Some(Restarting),
        (Idle | Restarting | Moving | Observing, Move(..)) => Some(Moving),

        (Idle, Reject(_)) => Some(RolledBack),
        (Idle, ClearFailure) => Some(Idle),
        (Idle, ResetTimeout(_) | Withdraw | Finish | Revert | RollBack(_) | Halt(_)) => {
            None
        }

        // A rejection is stored at once, but a step that has begun is finished.
        (Restarting | Moving | Observing, Reject(_) | ClearFailure) => Some(state),
        (Restarting | Moving | Observing, Finish)
        | (Restarting | Moving, Withdraw)
        | (Moving | Observing, Revert) => Some(Idle),
        (Moving, ResetTimeout(_)) => Some(Moving),
        (Moving | Observing, RollBack(_)) => Some(RolledBack),
        (Moving | Observing, Halt(_)) => Some(Halted),
        (Restarting, ResetTimeout(_) | Revert | RollBack(_) | Halt(_))
        | (Observing, ResetTimeout(_) | Withdraw) => None,

        (RolledBack | Halted, ClearFailure) => Some(Idle),
        (
            RolledBack | Halted,
            Restart(..) | Move(..) | ResetTimeout(_) | Withdraw | Finish | Revert
            | Reject(_) | RollBack(_) | Halt(_),
        ) => None,
    }
}

/// Writes the stored fields for a transition. An input that does not apply changes nothing.
pub(super) fn apply(seat: &mut Seat, target: &TargetId, input: Input) {
    if transition(State::of(seat, target), &input).is_none() {
        return;
    }
    let failure = |why, went_back| KeptBack {
        target: target.clone(),
        why,
        went_back,
    };
    match input {
        Input::Restart(_permit, restart) => {
            begin(seat, restart.at, restart.previous_needs);
            seat.wish.recipe = Some(restart.recipe);
            seat.failures = Failures::default();
        }
        Input::Move(_permit, at) => begin(seat, at, None).moves = true,
        Input::ResetTimeout(at) => {
            if let Some(updating) = &mut seat.wish.updating {
                updating.since = at;
            }
        }
        Input::Withdraw => {
            // A member that was to move has never had the new configuration.
            if let Some(updating) = seat.wish.updating.take()
                && !updating.moves
            {
                seat.wish.recipe = updating.from;
            }
        }
        Input::Finish => seat.wish.updating = None,
        Input::Revert => revert(seat),
        Input::Reject(why) => seat.wish.kept_back = Some(failure(why, true)),
        Input::RollBack(why) => {
            revert(seat);
            seat.wish.kept_back = Some(failure(why, true));
        }
        Input::Halt(why) => {
            seat.wish.updating = None;
            seat.wish.kept_back = Some(failure(why, false));
        }
        Input::ClearFailure => seat.wish.kept_back = None,
    }
}

/// Stores what a rollback returns to. If the last update has not proved healthy, that is what came before it.
fn begin(seat: &mut Seat, since: Timestamp, needs: Option<Needs>) -> &mut Updating {
    let (from, needs) = match seat.wish.updating.take() {
        Some(unproven) => (unproven.from, unproven.needs.or(needs)),
        None => (seat.wish.recipe.clone(), needs),
    };
    seat.wish.updating.insert(Updating {
        since,
        generation: seat.generation,
        from,
        needs,
        moves: false,
    })
}

fn revert(seat: &mut Seat) {
    let Some(updating) = seat.wish.updating.take() else {
        return;
    };
    if seat.votes() {
        amounts::go_back(seat, updating.needs);
    }
    seat.wish.recipe = updating.from;
    seat.wish.restart_asked = true;
    seat.failures = Failures::default();
}

#[cfg(test)]
mod tests;
