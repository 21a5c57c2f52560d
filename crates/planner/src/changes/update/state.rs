//! The state machine of one member's update. Its diagram is in `docs/development/design/updates-and-downgrades.md`.
//!
//! The state is decoded from the stored fields `updating` and `kept_back`, which only [`apply`] changes. Two steps need
//! no input, because other modules persist them: the launch of a restarted member, and the promotion of a successor,
//! both lead to [`State::Observing`].

use super::trial::TrialPermit;
use crate::model::state::{Failures, KeptBack, Slot, TargetId, Updating};
use crate::model::target::{LaunchConfig, Needs};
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
    pub(super) launch_config: LaunchConfig,
    /// The resources that a rollback returns to, if they change.
    pub(super) previous_needs: Option<Needs>,
}

impl State {
    /// A failure counts only for the target that has caused it.
    pub(super) fn of(slot: &Slot, target: &TargetId) -> State {
        let Some(updating) = &slot.wish.updating else {
            return match &slot.wish.kept_back {
                Some(failure) if failure.target != *target => State::Idle,
                Some(failure) if failure.went_back => State::RolledBack,
                Some(_) => State::Halted,
                None => State::Idle,
            };
        };
        let launch = slot.launch.as_ref();
        let is_relaunched =
            launch.is_some_and(|launch| launch.generation > updating.generation);
        let has_old_member = !is_relaunched || slot.duty.request().is_some();
        if !slot.votes() || (updating.moves && has_old_member) {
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
pub(super) fn apply(slot: &mut Slot, target: &TargetId, input: Input) {
    if transition(State::of(slot, target), &input).is_none() {
        return;
    }
    let failure = |why, went_back| KeptBack {
        target: target.clone(),
        why,
        went_back,
    };
    match input {
        Input::Restart(_permit, restart) => {
            begin(slot, restart.at, restart.previous_needs);
            slot.wish.launch_config = Some(restart.launch_config);
            slot.failures = Failures::default();
        }
        Input::Move(_permit, at) => begin(slot, at, None).moves = true,
        Input::ResetTimeout(at) => {
            if let Some(updating) = &mut slot.wish.updating {
                updating.since = at;
            }
        }
        Input::Withdraw => {
            // A member that was to move has never had the new configuration.
            if let Some(updating) = slot.wish.updating.take()
                && !updating.moves
            {
                slot.wish.launch_config = updating.from;
            }
        }
        Input::Finish => slot.wish.updating = None,
        Input::Revert => revert(slot),
        Input::Reject(why) => slot.wish.kept_back = Some(failure(why, true)),
        Input::RollBack(why) => {
            revert(slot);
            slot.wish.kept_back = Some(failure(why, true));
        }
        Input::Halt(why) => {
            slot.wish.updating = None;
            slot.wish.kept_back = Some(failure(why, false));
        }
        Input::ClearFailure => slot.wish.kept_back = None,
    }
}

/// Stores what a rollback returns to. If the last update has not proved healthy, that is what came before it.
fn begin(slot: &mut Slot, since: Timestamp, needs: Option<Needs>) -> &mut Updating {
    let (from, needs) = match slot.wish.updating.take() {
        Some(unproven) => (unproven.from, unproven.needs.or(needs)),
        None => (slot.wish.launch_config.clone(), needs),
    };
    slot.wish.updating.insert(Updating {
        since,
        generation: slot.generation,
        from,
        needs,
        moves: false,
    })
}

fn revert(slot: &mut Slot) {
    let Some(updating) = slot.wish.updating.take() else {
        return;
    };
    if slot.votes() {
        amounts::go_back(slot, updating.needs);
    }
    slot.wish.launch_config = updating.from;
    slot.wish.restart_asked = true;
    slot.failures = Failures::default();
}

#[cfg(test)]
mod tests;
