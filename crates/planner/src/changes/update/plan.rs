//! The `update` plan: which members need an update, what holds them back, and what operators see.

use etcd_config::DeployStrategy;
use etcd_launch::SlotName;

use super::{Method, canary, differs, method, moving, resize, trial};
use crate::changes::replacement::ReplaceRefusal;
use crate::changes::{authentication, upgrade};
use crate::members::launch_config;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::plan_command::{PlanCommand, PlanRefusal, PlanVerb};
use crate::model::state::{PersistedState, Slot, Slots, UpdateInput};
use crate::model::target::{LaunchConfig, Target};
use crate::procedure::{PodAction, Procedure};
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

pub(crate) struct UpdatePlan;

impl Procedure for UpdatePlan {
    fn is_due(&self, model: &Model, _: &PersistedState, slot: &Slot) -> bool {
        differs(model, slot)
    }

    fn has_work_left(
        &self,
        model: &Assessment<'_>,
        state: &PersistedState,
        index: SlotName,
    ) -> Option<bool> {
        let slot = state.slots().get(index)?;
        let is_updating =
            slot.update_attempt().is_some() && !launch_config::is_switching_tls(slot);
        Some(differs(model, slot) || is_updating)
    }

    fn launch_config(
        &self,
        model: &Model,
        _: &PersistedState,
        slot: &Slot,
    ) -> Option<LaunchConfig> {
        Some(model.target.launch_config_for(slot))
    }

    fn prepare(&self, draft: &mut Draft<'_>, pod: SlotName) -> PodAction {
        if let Some(reason) = upgrade::obstacle(draft, pod) {
            if let Some(config_without_upgrade) = upgrade::all_but_etcd(draft, pod) {
                return PodAction::Restart(Some(Box::new(config_without_upgrade)));
            }
            draft.wait(pod, reason);
            return PodAction::Wait;
        }
        let launch_config =
            Box::new(draft.model.target.launch_config_for(draft.slot(pod)));
        match method(draft.model, draft.slot(pod)) {
            None => PodAction::Wait,
            Some(Method::Restart) => PodAction::Restart(Some(launch_config)),
            Some(Method::Move) => prepare_move(draft, pod, launch_config),
            Some(Method::Grow) => match resize::prepare(draft, pod) {
                resize::Next::Restart => PodAction::Restart(Some(launch_config)),
                resize::Next::Move => prepare_move(draft, pod, launch_config),
                resize::Next::Wait(reason) => {
                    draft.wait(pod, reason);
                    PodAction::Wait
                }
            },
        }
    }

    fn operator_hold(&self, draft: &Draft<'_>, pod: SlotName) -> Option<WaitingReason> {
        let stays_on_agent = method(draft.model, draft.slot(pod)) != Some(Method::Move);
        if let Some(reason) = blocking_reason(draft) {
            return Some(reason);
        }
        if let Some(reason) = canary::obstacle(draft.model, &draft.state) {
            return Some(reason);
        }
        if stays_on_agent {
            resize::obstacle(draft, pod)
        } else {
            None
        }
    }

    /// Returns the approval that a canary update waits for, once the first updated member is
    /// healthy and the others have not begun.
    fn awaited_approval(
        &self,
        model: &Assessment<'_>,
        state: &PersistedState,
    ) -> Option<WaitingReason> {
        canary::obstacle(model, state)
            .filter(|reason| matches!(reason, WaitingReason::AwaitsApproval { .. }))
    }

    fn approve(&self, model: &mut Model) {
        model.state.overrides_mut().update_approved = Some(model.target_id.clone());
    }

    fn validate_plan_command(
        &self,
        model: &Model,
        command: &PlanCommand,
    ) -> Option<Result<(), PlanRefusal>> {
        trial::is_waiver(model, command).then_some(Ok(()))
    }

    fn execute_plan_command(&self, model: &mut Model, command: &PlanCommand) -> bool {
        if command.verb == PlanVerb::Restart {
            trial::forget_refusals(model);
        }
        let is_waiver = trial::is_waiver(model, command);
        if is_waiver {
            trial::waive(model);
        }
        is_waiver
    }

    /// Retries the update of this pod with the current target. Members that already have the
    /// target's configuration are not restarted.
    fn repeat(&self, slots: &mut Slots, step: SlotName) {
        for slot in slots.values_mut().filter(|slot| slot.pod().slot() == step) {
            slot.clear_failures();
            let Some(failure) = slot.update_failure().cloned() else {
                continue;
            };
            slot.apply_update(&failure.target, UpdateInput::ClearFailure);
            if !failure.is_rolled_back() {
                slot.restart_if_running();
            }
        }
    }

    fn strategy(&self, target: &Target) -> DeployStrategy {
        target.update_strategy
    }

    fn activity_outside_steps(&self, model: &Model) -> Option<WaitingReason> {
        // Report a reason for the whole plan only once all members have their options. Until then,
        // each member's step shows what it waits for.
        let is_rolled_out = || {
            model.state.slots().values().all(|slot| {
                !differs(model, slot)
                    && slot.launch_config().is_some_and(|launch_config| {
                        launch_config.tls == model.target.tls
                    })
            })
        };
        if !model.target.later_programs.is_empty() && is_rolled_out() {
            return Some(WaitingReason::BeforeAnotherEtcd {
                why: Cause::StepUnfinished,
            });
        }
        (authentication::is_pending(model) && is_rolled_out())
            .then_some(WaitingReason::SwitchingAuthentication)
    }

    fn errors(&self, model: &Model) -> Vec<String> {
        let failed = launch_config::failed_update_pod(model, &model.state);
        let failed =
            failed.map(|(pod, why)| format!("the update failed on {pod}: {why}"));
        failed.into_iter().collect()
    }
}

/// Returns why no member may get a new launch configuration now: the update has failed, or
/// authentication has to be disabled first.
pub(crate) fn blocking_reason(draft: &Draft<'_>) -> Option<WaitingReason> {
    if let Some((pod, why)) = launch_config::failed_update_pod(draft.model, &draft.state)
    {
        return Some(WaitingReason::UpdateStopped {
            pod,
            why: why.to_owned(),
        });
    }
    authentication::delays_update(draft).then_some(WaitingReason::WaitingForOthers {
        why: Cause::AuthenticationStillEnabled,
    })
}

/// Decides the next step for a member that has to move to a new reservation. If it cannot move now,
/// it first restarts with the changes that are possible in place.
fn prepare_move(
    draft: &mut Draft<'_>,
    pod: SlotName,
    launch_config: Box<LaunchConfig>,
) -> PodAction {
    let reason = match moving::validate(draft, pod) {
        Ok(_) if moving::is_unreachable_only_for_scheduler(draft, pod) => {
            WaitingReason::WaitingForOthers {
                why: Cause::NotHealthy(pod),
            }
        }
        Ok(_) => return PodAction::Move,
        Err(ReplaceRefusal::BeingReplaced(_) | ReplaceRefusal::AlmostReplaced) => {
            WaitingReason::WaitingForOthers {
                why: Cause::Restarting(pod),
            }
        }
        Err(refusal) => WaitingReason::CannotMove {
            refusal: refusal.to_string(),
        },
    };
    if !draft.model.target.is_launch_config_of(draft.slot(pod)) {
        return PodAction::Restart(Some(launch_config));
    }
    draft.wait(pod, reason);
    PodAction::Wait
}
