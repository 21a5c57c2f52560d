//! The state machine of one member's update. Its diagram is in `docs/development/design/updates-and-downgrades.md`.

use etcd_launch::{PodGeneration, SlotName};
use serde::{Deserialize, Serialize};

use super::{
    Failures, PersistedState, Resize, ResizeStage, RestartRequest, Slot, TargetId,
};
use crate::model::overrides::PlanName;
use crate::model::target::{LaunchConfig, Needs};
use crate::model::time::Timestamp;

/// How a member is being brought to the target. It lasts until the member has proved healthy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Update {
    /// No update is in progress.
    #[default]
    Idle,
    /// The member is restarted on its volume.
    Restarting(UpdateAttempt),
    /// The pod gets a new member on another reservation. The old one keeps its configuration.
    Moving(UpdateAttempt),
}

/// When an update began, and what a rollback returns to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateAttempt {
    /// The start of `service.update_timeout`.
    pub since: Timestamp,
    /// The slot's generation before the update. Later launches have the new configuration.
    pub generation: PodGeneration,
    /// The last configuration that has proved healthy, if it is known.
    pub previous_config: Option<LaunchConfig>,
    /// The previous resources, if they change in place.
    pub previous_needs: Option<Needs>,
}

/// A target that has failed on a pod, and is not tried there again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateFailure {
    /// The target.
    pub target: TargetId,
    /// What has failed.
    pub cause: FailureCause,
    /// The details, for operators.
    pub why: String,
    /// Which configuration the pod has now.
    pub outcome: FailureOutcome,
}

/// What has made an update fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureCause {
    /// The new options or binaries.
    Configuration,
    /// No agent can hold the new member. The update continues once one can.
    NoAgent,
}

/// Which configuration a pod has after its update has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureOutcome {
    /// The previous one: the pod returns to it, or has never left it.
    RolledBack,
    /// The new one.
    Halted,
}

impl UpdateFailure {
    /// Whether the pod has its previous configuration.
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

/// What an update waits for. A launch or a promotion leads to `Observing` without an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpdateStage {
    /// The member is untouched. If it differs from the target, it waits for its turn, its trial and its resources.
    Idle,
    /// The member stops, and its next launch has the new configuration and resources.
    Restarting,
    /// The pod gets a new member, which does not vote yet.
    Moving,
    /// The pod's voter was launched with the new configuration, and has to prove healthy.
    Observing,
    /// The current target has failed here. The pod has kept its old configuration, or returns to it.
    RolledBack,
    /// The current target has failed here, and the pod stays on the new configuration.
    Halted,
}

/// Proof that a member may be changed. It stands for `TrialPermit`, which this layer cannot import, and must have no
/// other implementation outside tests.
pub(crate) trait UpdatePermit: std::fmt::Debug {}

#[derive(Debug)]
pub(crate) enum UpdateInput<'a> {
    /// The member was told to stop, or does not run.
    Restart(&'a dyn UpdatePermit, Box<UpdateRestart>),
    /// The member's replacement is requested.
    Move(&'a dyn UpdatePermit, Timestamp),
    /// The time so far does not count towards `service.update_timeout`.
    ResetTimeout(Timestamp),
    /// The stop or the replacement was taken back before the member was changed.
    Withdraw,
    /// The member needs no further observation.
    Finish,
    /// The member has failed with the configuration of an earlier target, and returns to the one before that.
    RollBackEarlierTarget,
    /// The target has proved impossible here, and there is nothing to undo.
    Reject(FailureCause, String),
    /// The member has failed with the target's configuration, for this reason.
    RollBack(String),
    /// The member has failed for this reason, and must not return to its old configuration.
    Halt(String),
    /// The failure no longer holds the update back.
    ClearFailure,
}

#[derive(Debug)]
pub(crate) struct UpdateRestart {
    pub(crate) at: Timestamp,
    pub(crate) launch_config: LaunchConfig,
    /// The resources that a rollback returns to, if they change.
    pub(crate) previous_needs: Option<Needs>,
}

impl PersistedState {
    /// Whether an operator has forced the pod's step of the plan `update` to complete.
    pub(crate) fn is_update_forced(&self, slot: &Slot) -> bool {
        self.overrides
            .is_forced(PlanName::Update, slot.pod().slot())
    }

    /// The first slot on which this target has failed, unless its step was forced to complete.
    pub(crate) fn failed_update(
        &self,
        target: &TargetId,
    ) -> Option<(SlotName, &UpdateFailure)> {
        self.slots.iter().find_map(|(name, slot)| {
            let failure = slot.update_failure()?;
            let counts = failure.target == *target && !self.is_update_forced(slot);
            counts.then_some((name, failure))
        })
    }
}

impl Slot {
    /// The update in progress.
    pub fn updating(&self) -> Option<&UpdateAttempt> {
        match &self.update {
            Update::Idle => None,
            Update::Restarting(attempt) | Update::Moving(attempt) => Some(attempt),
        }
    }

    /// Whether an update gives the pod a new member on another reservation.
    pub fn is_moved_by_update(&self) -> bool {
        matches!(self.update, Update::Moving(_))
    }

    /// The last target that has failed here. It need not be the current one.
    pub fn update_failure(&self) -> Option<&UpdateFailure> {
        self.update_failure.as_ref()
    }

    pub(crate) fn update_stage(&self, target: &TargetId) -> UpdateStage {
        let Some(attempt) = self.updating() else {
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

    /// Takes a transition, and returns whether the input applies to the current stage. If not, nothing changes.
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
                    self.next_attempt(restart.at, restart.previous_needs),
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
                // A member that was to move has never had the new configuration.
                if let Update::Restarting(attempt) = std::mem::take(&mut self.update) {
                    self.launch_config = attempt.previous_config;
                }
            }
            (Finish, Restarting | Moving | Observing) => self.update = Update::Idle,
            (RollBackEarlierTarget, Moving | Observing) => self.revert_update(),
            // A rejection is stored at once, but a step that has begun is finished.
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

    /// If the last update has not proved healthy, a rollback returns to what came before it.
    fn next_attempt(&self, since: Timestamp, needs: Option<Needs>) -> UpdateAttempt {
        let (previous_config, previous_needs) = match self.updating() {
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
