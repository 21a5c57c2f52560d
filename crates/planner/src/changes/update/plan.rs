//! The plan `update`: which members are due, what holds them back, and what operators see.

use etcd_config::DeployStrategy;
use etcd_launch::PodIndex;

use super::state::{self, Input};
use super::{Method, differs, is_spared, method, moving, resize, trial};
use crate::changes::replacement::ReplaceRefusal;
use crate::changes::{authentication, replacement, upgrade};
use crate::members::recipe;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::plan_command::{PlanCommand, PlanRefusal, PlanVerb};
use crate::model::record::{Failures, HowToReplace, Record, ReplaceCause, Seat, Seats};
use crate::model::target::{Recipe, Target};
use crate::procedure::{Next, Procedure};
use crate::turn::draft::Draft;
use crate::words::{Cause, WaitingReason};

pub(crate) struct Plan;

impl Procedure for Plan {
    fn is_due(&self, model: &Model, _: &Record, seat: &Seat) -> bool {
        differs(model, seat)
    }

    fn is_left(
        &self,
        model: &Assessment<'_>,
        record: &Record,
        index: PodIndex,
    ) -> Option<bool> {
        let seat = record.seats.get(index)?;
        let is_updating = seat.wish.updating.is_some() && !recipe::is_switching_tls(seat);
        Some(differs(model, seat) || is_updating)
    }

    fn recipe(&self, model: &Model, _: &Record, seat: &Seat) -> Option<Recipe> {
        Some(model.target.recipe_for(seat))
    }

    fn prepare(&self, draft: &mut Draft<'_>, pod: PodIndex) -> Next {
        if let Some(reason) = upgrade::obstacle(draft, pod) {
            if let Some(rest) = upgrade::all_but_etcd(draft, pod) {
                return Next::Restart(Some(Box::new(rest)));
            }
            draft.wait(pod, reason);
            return Next::Wait;
        }
        let recipe = Box::new(draft.model.target.recipe_for(draft.seat(pod)));
        match method(draft.model, draft.seat(pod)) {
            None => Next::Wait,
            Some(Method::Restart) => Next::Restart(Some(recipe)),
            Some(Method::Move) => prepare_move(draft, pod, recipe),
            Some(Method::Grow) => match resize::prepare(draft, pod) {
                resize::Next::Restart => Next::Restart(Some(recipe)),
                resize::Next::Move => prepare_move(draft, pod, recipe),
                resize::Next::Wait(reason) => {
                    draft.wait(pod, reason);
                    Next::Wait
                }
            },
        }
    }

    fn held_back(&self, draft: &Draft<'_>, index: PodIndex) -> Option<WaitingReason> {
        let stays = method(draft.model, draft.seat(index)) != Some(Method::Move);
        why_stopped(draft)
            .or_else(|| self.awaits(draft.model, &draft.record))
            .or_else(|| resize::obstacle(draft, index).filter(|_| stays))
    }

    /// The first updated member is healthy, and the others have not begun.
    fn awaits(&self, model: &Assessment<'_>, record: &Record) -> Option<WaitingReason> {
        let target = &model.target;
        let approved =
            record.overrides.update_approved.as_ref() == Some(&model.target_id);
        if !target.update_strategy.has_canary() || approved {
            return None;
        }
        let is_done = |seat: &Seat| {
            let has_recipe = target.is_recipe_of(seat);
            seat.launch.is_some() && has_recipe && !differs(model, seat)
        };
        let is_next = |(index, seat): (PodIndex, &Seat)| {
            let is_forced = record.overrides.is_forced(PlanName::Update, seat.pod);
            differs(model, seat) && !is_forced && !is_spared(model, index)
        };
        let part = PlanPart::phase(PlanName::Update, PhaseName::agents());
        (record.seats.values().any(is_done) && record.seats.iter().any(is_next))
            .then_some(WaitingReason::AwaitsApproval { part })
    }

    fn approve(&self, model: &mut Model) {
        model.record.overrides.update_approved = Some(model.target_id.clone());
    }

    fn judge(
        &self,
        model: &Model,
        command: &PlanCommand,
    ) -> Option<Result<(), PlanRefusal>> {
        trial::is_waiver(model, command).then_some(Ok(()))
    }

    fn carry_out(&self, model: &mut Model, command: &PlanCommand) -> bool {
        if command.verb == PlanVerb::Restart {
            trial::forget_refusals(model);
        }
        let is_waiver = trial::is_waiver(model, command);
        if is_waiver {
            trial::waive(model);
        }
        is_waiver
    }

    /// Tries the update again with the present target. Members that have it already are not
    /// restarted.
    fn repeat(&self, seats: &mut Seats, step: PodIndex) {
        for seat in seats.values_mut().filter(|seat| seat.pod == step) {
            seat.failures = Failures::default();
            let Some(failure) = seat.wish.kept_back.clone() else {
                continue;
            };
            state::apply(seat, &failure.target, Input::ClearFailure);
            if !failure.went_back {
                seat.wish.restart_asked = seat.runs();
            }
        }
    }

    fn strategy(&self, target: &Target) -> DeployStrategy {
        target.update_strategy
    }

    fn preparing(&self, model: &Model) -> Option<WaitingReason> {
        // Until the members have their options, their steps say what is waited for.
        let is_rolled_out = || {
            model.record.seats.values().all(|seat| {
                !differs(model, seat)
                    && seat
                        .wish
                        .recipe
                        .as_ref()
                        .is_some_and(|recipe| recipe.tls == model.target.tls)
            })
        };
        (authentication::is_pending(model) && is_rolled_out()).then(|| {
            waits!(
                SwitchingAuth,
                "waiting for etcd's authentication to match the options, which \
                 needs all voters"
            )
        })
    }

    fn errors(&self, model: &Model) -> Vec<String> {
        let failed = recipe::failed(model, &model.record);
        let failed =
            failed.map(|(pod, why)| format!("the update failed on {pod}: {why}"));
        failed.into_iter().collect()
    }
}

/// Why no member gets another recipe now.
pub(crate) fn why_stopped(draft: &Draft<'_>) -> Option<WaitingReason> {
    if let Some((pod, why)) = recipe::failed(draft.model, &draft.record) {
        return Some(waits!(UpdateStopped, "the update stopped at {pod}: {why}"));
    }
    authentication::delays_update(draft).then(|| WaitingReason::WaitingForOthers {
        why: cause!("waiting until authentication is disabled"),
    })
}

/// A member that cannot move first gets the changes that are possible in place.
fn prepare_move(draft: &mut Draft<'_>, pod: PodIndex, recipe: Box<Recipe>) -> Next {
    let reason = match replacement::validate(
        draft.model,
        pod,
        HowToReplace::default(),
        ReplaceCause::Update,
    ) {
        Ok(_) if moving::is_only_unseen(draft, pod) => WaitingReason::WaitingForOthers {
            why: Cause::NotHealthy(pod),
        },
        Ok(_) => return Next::Move,
        Err(ReplaceRefusal::BeingReplaced(_) | ReplaceRefusal::AlmostReplaced) => {
            WaitingReason::WaitingForOthers {
                why: Cause::Restarting(pod),
            }
        }
        Err(refusal) => waits!(
            CannotMove,
            "the new options need another agent, and the member cannot move: {refusal}"
        ),
    };
    if !draft.model.target.is_recipe_of(draft.seat(pod)) {
        return Next::Restart(Some(recipe));
    }
    draft.wait(pod, reason);
    Next::Wait
}
