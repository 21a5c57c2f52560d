//! The state machine of one member's update. Its diagram is in `docs/development/design/updates-and-downgrades.md`.

use etcd_launch::{PodGeneration, SlotName};
use serde::{Deserialize, Serialize};

use super::{
    Failures, PersistedState, Resize, ResizeStage, RestartRequest, Slot, TargetId,
};
use crate::model::overrides::PlanName;
use crate::model::target::{LaunchConfig, Needs};
use crate::model::time::Timestamp;

/// How a member is being updated to the target configuration. An update lasts until the member has
/// proved healthy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Update {
    /// No update is in progress.
    #[default]
    Idle,
    /// The member is restarted on its volume.
    Restarting(UpdateAttempt),
    /// The pod gets a new member on another reservation. The old member keeps its configuration.
    Moving(UpdateAttempt),
}

/// When an update began, and what a rollback returns to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateAttempt {
    /// When `service.update_timeout` began to count.
    pub since: Timestamp,
    /// The slot's generation before the update. Later launches have the new configuration.
    pub generation: PodGeneration,
    /// The last configuration that has proved healthy, if it is known.
    pub previous_config: Option<LaunchConfig>,
    /// The member's resources before the update. `None` unless the update resizes the reservation
    /// in place.
    pub previous_needs: Option<Needs>,
}

/// Records that a target configuration has failed on a pod, so that it is not tried there again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateFailure {
    pub target: TargetId,
    pub cause: FailureCause,
    /// The details of the failure, as text for operators.
    pub why: String,
    pub outcome: FailureOutcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureCause {
    /// The target's new options or binaries caused the failure.
    Configuration,
    /// No agent can hold the new member. The update continues once one can.
    NoAgent,
}

/// Which configuration a pod has after its update has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureOutcome {
    /// The pod returns to its previous configuration, or has never left it.
    RolledBack,
    /// The pod stays on the new configuration.
    Halted,
}

impl UpdateFailure {
    pub fn is_rolled_back(&self) -> bool {
        self.outcome == FailureOutcome::RolledBack
    }

    pub(crate) fn lacks_agent(&self) -> bool {
        self.cause == FailureCause::NoAgent
    }
}

impl Update {
    pub(super) fn attempt_mut(&mut self) -> Option<&mut UpdateAttempt> {
        match self {
            Update::Idle => None,
            Update::Restarting(attempt) | Update::Moving(attempt) => Some(attempt),
        }
    }
}

/// The stage of a member's update, derived from its slot. The stage changes to `Observing` without
/// an `UpdateInput` when the member is launched or promoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpdateStage {
    /// The update has not touched the member. A member that differs from the target waits until it
    /// is next in order, the trial run of the new configuration has passed, and its resources are
    /// reserved.
    Idle,
    /// The member stops, and its next launch has the new configuration and resources.
    Restarting,
    /// The pod gets a new member, which does not vote yet.
    Moving,
    /// The pod's voter was launched with the new configuration, and has to prove healthy.
    Observing,
    /// The current target has failed on this pod, which has kept its old configuration or is
    /// returning to it.
    RolledBack,
    /// The current target has failed on this pod, which stays on the new configuration.
    Halted,
}

/// Proof that an update may change a member. This trait stands in for `TrialPermit`, which the
/// model layer cannot import, and must have no other implementation outside tests.
pub(crate) trait UpdatePermit: std::fmt::Debug {}

#[derive(Debug)]
pub(crate) enum UpdateInput<'a> {
    /// Restarts the member with a new configuration. The member has been asked to stop, or is not
    /// running.
    Restart(&'a dyn UpdatePermit, Box<UpdateRestart>),
    /// Starts an update that replaces the member with a new member on another reservation.
    Move(&'a dyn UpdatePermit, Timestamp),
    /// Restarts `service.update_timeout` at the given time.
    ResetTimeout(Timestamp),
    /// Cancels the update, because the stop or the replacement was withdrawn before the member was
    /// changed.
    Withdraw,
    /// Ends the update, because the member needs no further health observation.
    Finish,
    /// Rolls back a member that has failed with the configuration of a superseded target. No
    /// failure is recorded for the current target.
    RollBackEarlierTarget,
    /// Records that the target is impossible on this pod. There is nothing to roll back.
    Reject(FailureCause, String),
    /// Rolls back a member that has failed with the target's configuration, and records the given
    /// reason.
    RollBack(String),
    /// Records that the member has failed for the given reason, and must not be rolled back to its
    /// old configuration.
    Halt(String),
    /// Forgets the recorded failure, so that the update can continue.
    ClearFailure,
}

/// The details of a restart that gives a member a new configuration.
#[derive(Debug)]
pub(crate) struct UpdateRestart {
    pub(crate) started_at: Timestamp,
    pub(crate) launch_config: LaunchConfig,
    /// The resources that a rollback returns to. `None` if the update does not change the
    /// resources.
    pub(crate) previous_needs: Option<Needs>,
}

impl PersistedState {
    /// Whether an operator has forced the pod's step of the plan `update` to complete.
    pub(crate) fn is_update_forced(&self, slot: &Slot) -> bool {
        self.overrides
            .is_forced(PlanName::Update, slot.pod().slot())
    }

    /// Returns the first slot on which `target` has failed, ignoring slots whose update step an
    /// operator has forced to complete.
    pub(crate) fn failed_update(
        &self,
        target: &TargetId,
    ) -> Option<(SlotName, &UpdateFailure)> {
        self.slots.iter().find_map(|(name, slot)| {
            let failure = slot.update_failure()?;
            let is_relevant = failure.target == *target && !self.is_update_forced(slot);
            is_relevant.then_some((name, failure))
        })
    }
}

impl Slot {
    /// Returns the slot's update in progress, if any.
    pub fn update_attempt(&self) -> Option<&UpdateAttempt> {
        match &self.update {
            Update::Idle => None,
            Update::Restarting(attempt) | Update::Moving(attempt) => Some(attempt),
        }
    }

    /// Whether an update gives the pod a new member on another reservation.
    pub fn is_moved_by_update(&self) -> bool {
        matches!(self.update, Update::Moving(_))
    }

    /// Returns the last update failure of this slot. The failure may belong to an earlier target
    /// than the current one.
    pub fn update_failure(&self) -> Option<&UpdateFailure> {
        self.update_failure.as_ref()
    }

    pub(crate) fn update_stage(&self, target: &TargetId) -> UpdateStage {
        let Some(attempt) = self.update_attempt() else {
            let failure = self.update_failure().filter(|it| it.target == *target);
            return match failure.map(|failure| failure.outcome) {
                None => UpdateStage::Idle,
                Some(FailureOutcome::RolledBack) => UpdateStage::RolledBack,
                Some(FailureOutcome::Halted) => UpdateStage::Halted,
            };
        };
        let launch = self.launch.as_ref();
        let is_relaunched =
            launch.is_some_and(|launch| launch.generation > attempt.generation);
        let has_old_member = !is_relaunched || self.replacement.request().is_some();
        if !self.votes() || (self.is_moved_by_update() && has_old_member) {
            UpdateStage::Moving
        } else if is_relaunched {
            UpdateStage::Observing
        } else {
            UpdateStage::Restarting
        }
    }

    /// Applies `input` to the slot's update state machine. Returns `false`, and changes nothing, if
    /// the input is not valid in the current stage.
    pub(crate) fn apply_update(
        &mut self,
        target: &TargetId,
        input: UpdateInput<'_>,
    ) -> bool {
        use UpdateInput::{
            ClearFailure, Finish, Halt, Move, Reject, ResetTimeout, Restart, RollBack,
            RollBackEarlierTarget, Withdraw,
        };
        use UpdateStage::{Idle, Moving, Observing, Restarting};

        let failure = |cause, why, outcome| {
            Some(UpdateFailure {
                target: target.clone(),
                cause,
                why,
                outcome,
            })
        };
        match (input, self.update_stage(target)) {
            // A newer target supersedes the update in progress.
            (Restart(_permit, restart), Idle | Restarting | Moving | Observing) => {
                self.update = Update::Restarting(
                    self.next_attempt(restart.started_at, restart.previous_needs),
                );
                self.launch_config = Some(restart.launch_config);
                self.failures = Failures::default();
            }
            (Move(_permit, at), Idle | Restarting | Moving | Observing) => {
                self.update = Update::Moving(self.next_attempt(at, None));
            }
            (ResetTimeout(at), Moving) => {
                if let Some(attempt) = self.update.attempt_mut() {
                    attempt.since = at;
                }
            }
            (Withdraw, Restarting | Moving) => {
                // Only a restart has a configuration to undo. A member that was going to move never
                // received the new configuration.
                if let Update::Restarting(attempt) = std::mem::take(&mut self.update) {
                    self.launch_config = attempt.previous_config;
                }
            }
            (Finish, Restarting | Moving | Observing) => self.update = Update::Idle,
            (RollBackEarlierTarget, Moving | Observing) => self.revert_update(),
            // The rejection is recorded at once, but an update step that has already begun still
            // runs to its end.
            (Reject(cause, why), Idle | Restarting | Moving | Observing) => {
                self.update_failure = failure(cause, why, FailureOutcome::RolledBack);
            }
            (RollBack(why), Moving | Observing) => {
                self.revert_update();
                self.update_failure =
                    failure(FailureCause::Configuration, why, FailureOutcome::RolledBack);
            }
            (Halt(why), Moving | Observing) => {
                self.update = Update::Idle;
                self.update_failure =
                    failure(FailureCause::Configuration, why, FailureOutcome::Halted);
            }
            (ClearFailure, _) => self.update_failure = None,
            _ => return false,
        }
        true
    }

    /// Builds the record of a new update attempt. If an earlier update has not proved healthy yet,
    /// the attempt inherits that update's rollback configuration, so a rollback never returns to an
    /// unproven one.
    fn next_attempt(&self, since: Timestamp, needs: Option<Needs>) -> UpdateAttempt {
        let (previous_config, previous_needs) = match self.update_attempt() {
            Some(unproven) => {
                (&unproven.previous_config, unproven.previous_needs.or(needs))
            }
            None => (&self.launch_config, needs),
        };
        UpdateAttempt {
            since,
            generation: self.generation,
            previous_config: previous_config.clone(),
            previous_needs,
        }
    }

    fn revert_update(&mut self) {
        let (Update::Restarting(attempt) | Update::Moving(attempt)) =
            std::mem::take(&mut self.update)
        else {
            return;
        };
        if self.votes()
            && let Some(to) = attempt.previous_needs
            && let Some(placement) = self.placement_mut()
            && to != placement.needs
        {
            placement.resize = Some(Resize::new(to, ResizeStage::AtNextLaunch));
        }
        self.launch_config = attempt.previous_config;
        self.request_restart(RestartRequest::Normal);
        self.failures = Failures::default();
    }
}

#[cfg(test)]
mod tests;
