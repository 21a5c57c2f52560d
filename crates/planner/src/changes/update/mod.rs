//! Brings changed options and programs to all members, one after the other.
//!
//! A member that does not become healthy returns to its old recipe, and the others keep theirs.

mod resize;
pub(crate) mod rolling;
pub(crate) mod trial;

use std::time::Duration;

use etcd_config::DeployStrategy;
use etcd_launch::PodIndex;

use crate::changes::{authentication, replacement, upgrade};
use crate::health::{links, member_list, quorum};
use crate::members::recipe;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::record::{
    Failures, HowToReplace, Record, ReplaceCause, Seat, Seats, Updating,
};
use crate::model::target::{Recipe, Target};
use crate::places::amounts;
use crate::procedure::{Next, Procedure};
use crate::turn::draft::Draft;
use crate::words::WaitingReason;

/// So long after its start, a scheduler knows which members are healthy.
const LOOKS_FOR: Duration = Duration::from_secs(30);

/// A member whose new peer URL still fails after this time returns to the old one.
const PEERS_CONNECT_WITHIN: Duration = Duration::from_secs(30);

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

    fn prepare(&self, draft: &mut Draft<'_>, index: PodIndex) -> Next {
        let recipe = Box::new(draft.model.target.recipe_for(draft.seat(index)));
        let reason = if let Some(reason) = upgrade::obstacle(draft, index) {
            match upgrade::all_but_etcd(draft, index) {
                Some(rest) => return Next::Restart(Some(Box::new(rest))),
                None => reason,
            }
        } else {
            let next = match is_misplaced(draft.model, draft.seat(index)) {
                true => resize::Next::Move,
                false => resize::prepare(draft, index),
            };
            let how = HowToReplace::default();
            match next {
                resize::Next::Restart => return Next::Restart(Some(recipe)),
                resize::Next::Wait(reason) => reason,
                resize::Next::Move => {
                    match replacement::validate(draft.model, index, how) {
                        Ok(_) => {
                            begin_move(draft, index, how);
                            return Next::Wait;
                        }
                        Err(refusal)
                            if draft.seat(index).wish.recipe.as_ref()
                                == Some(&*recipe) =>
                        {
                            waits!(
                                CannotMove,
                                "the new options need another agent, and the member cannot \
                             move: {refusal}"
                            )
                        }
                        // The member gets the changes that are possible in place.
                        Err(_) => return Next::Restart(Some(recipe)),
                    }
                }
            }
        };
        draft.wait(index, reason);
        Next::Wait
    }

    fn held_back(&self, draft: &Draft<'_>, index: PodIndex) -> Option<WaitingReason> {
        let stays = !is_misplaced(draft.model, draft.seat(index));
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

    /// Tries the update again with the present target. Members that have it already are not
    /// restarted.
    fn repeat(&self, seats: &mut Seats, step: PodIndex) {
        for seat in seats.values_mut().filter(|seat| seat.pod == step) {
            seat.failures = Failures::default();
            let failure = seat.wish.kept_back.take();
            if failure.is_some_and(|it| !it.went_back) {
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

/// Whether a member needs no restart because it is healthy and is to leave the service.
pub(crate) fn is_spared(model: &Assessment<'_>, index: PodIndex) -> bool {
    index.0 >= model.target.members && model.status(index).is_serving()
}

/// Whether the pod must be updated: its recipe, place or amounts differ from the target.
pub(crate) fn differs(model: &Model, seat: &Seat) -> bool {
    let was_launched = seat.votes() && seat.launch.is_some();
    let is_other = !model.target.is_recipe_of(seat);
    was_launched
        && (is_other
            || is_misplaced(model, seat)
            || amounts::wanted(model, seat).is_some())
        && recipe::kept_back(model, seat).is_none()
}

/// Whether a voter has to move because its place cannot be changed to what the target
/// wants.
pub(super) fn is_misplaced(model: &Model, seat: &Seat) -> bool {
    // The founders' member ids are computed from their places, so they cannot move yet.
    let is_formed = model.record.cluster.is_formed();
    let placement = seat.placement.as_ref().filter(|_| seat.votes());
    is_formed && placement.is_some_and(|it| !model.suits_place(it))
}

/// Has the member replaced by one at another place.
fn begin_move(draft: &mut Draft<'_>, index: PodIndex, how: HowToReplace) {
    let now = draft.now();
    let seat = draft.seat_mut(index);
    seat.begin_update(now, seat.wish.recipe.clone(), None).moves = true;
    replacement::request_now(draft, index, how, ReplaceCause::Update);
}

/// Cancels a replacement that an update has begun, if the target accepts the member's
/// present place again.
fn cancel_unneeded_moves(draft: &mut Draft<'_>) {
    for index in draft.seat_names() {
        let seat = draft.seat(index);
        let is_for_update = seat.duty.cause() == Some(ReplaceCause::Update);
        let needs = seat.placement.as_ref().map(|placement| placement.needs);
        let suits = !is_misplaced(draft.model, seat)
            && needs.is_none_or(|needs| needs == draft.model.target.needs);
        let successor = index.successor();
        // The model does not show yet what has left the cluster in this turn.
        let has_left = index.is_leaving() && !seat.votes();
        if is_for_update
            && suits
            && !has_left
            && replacement::validate_cancel(draft.model, successor).is_ok()
        {
            replacement::cancel(&mut draft.record, successor);
        }
    }
}

/// Ends an update if the stop or the move of its member was cancelled.
fn end_if_taken_back(draft: &mut Draft<'_>, index: PodIndex) {
    let seat = draft.seat(index);
    let (Some(updating), Some(launch)) = (&seat.wish.updating, &seat.launch) else {
        return;
    };
    if launch.generation > updating.generation || seat.duty.request().is_some() {
        return;
    }
    if updating.moves && seat.votes() {
        // The replacement was cancelled or given up.
        draft.seat_mut(index).wish.updating = None;
    } else if seat.runs() && !seat.is_told_to_stop() {
        // The other members lost quorum without this one. It is updated later.
        amounts::set_resize(draft, index, None);
        let wish = &mut draft.seat_mut(index).wish;
        wish.recipe = wish.updating.take().and_then(|it| it.from);
    }
}

/// Finishes updates of members that have become healthy, and gives up those that fail.
pub(crate) fn watch(draft: &mut Draft<'_>) {
    cancel_unneeded_moves(draft);
    let limit = Duration::from_millis(draft.model.target.update_timeout_ms);
    let (now, is_formed) = (draft.now(), draft.record.cluster.is_formed());
    for index in draft.seat_names() {
        end_if_taken_back(draft, index);
        let seat = draft.seat_mut(index);
        if !is_formed && !rolling::is_stopping(seat) {
            // Founders become healthy only together.
            seat.wish.updating = None;
        }
        let votes = seat.votes();
        let Some(updating) = &mut seat.wish.updating else {
            continue;
        };
        let is_to_move = updating.moves && seat.duty.request().is_some();
        // Finding a place and copying the database do not count towards the limit. Coarse
        // steps spare the store.
        if (is_to_move || !votes) && now.since(updating.since) > limit / 10 {
            updating.since = now;
        }
        // A member that does not vote yet has no recipe to return to.
        if !is_formed || !votes {
            continue;
        }
        let updating = updating.clone();
        let launch = seat.launch.as_ref();
        let is_new = launch.is_some_and(|it| it.generation > updating.generation);
        let settings = [&updating.from, &seat.wish.recipe].map(|recipe| {
            recipe
                .as_ref()
                .map(|recipe| (recipe.tls.peer_scheme(), &recipe.tuning.extra_flags))
        });
        let may_affect_peers = matches!(settings, [Some(old), Some(new)] if old != new);
        let unlinked = may_affect_peers
            .then(|| links::unconfirmed(draft.model, index))
            .flatten();
        let is_settled = is_new && !is_to_move && member_list::is_settled(draft, index);
        if is_settled && let Some(why) = unlinked {
            let failed = links::failed(draft.model).find(|link| link.to == index);
            match failed
                .filter(|_| quorum::has_answered_for(draft, index, PEERS_CONNECT_WITHIN))
            {
                Some(link) => give_up(draft, index, updating, link.cause),
                None => draft.wait(index, WaitingReason::WaitingForOthers { why }),
            }
            continue;
        }
        if is_settled {
            draft.seat_mut(index).wish.updating = None;
            continue;
        }
        let settles = draft
            .model
            .seen(index)
            .answering_since
            .map(|since| since.plus(member_list::SETTLED_AFTER));
        if let Some(time) = settles.filter(|time| *time > draft.now()) {
            draft.wake_at(time);
        }
        // A scheduler that was away has not seen the member fail.
        let deadline = draft.model.measured_since(updating.since).plus(limit);
        let session = draft.model.session().map(|it| it.since);
        let has_looked = session.is_some_and(|it| draft.now().since(it) >= LOOKS_FOR);
        let is_late = draft.now() >= deadline && has_looked;
        let why = recipe::failing(draft, index).or_else(|| {
            let seconds = limit.as_secs();
            is_late.then(|| cause!("the member was not healthy within {seconds} s"))
        });
        let soon = draft.now().plus(Duration::from_secs(1));
        draft.wake_at(deadline.max(soon));
        if let (true, Some(why)) = (is_new, why) {
            give_up(draft, index, updating, why.into());
        }
    }
}

/// Ends the update as failed. The member returns to its old recipe if the target wants
/// that.
fn give_up(draft: &mut Draft<'_>, index: PodIndex, updating: Updating, why: String) {
    let observed = &draft.model.observed;
    let can_go_back = |from: &Recipe| {
        observed.why_not_at_hand(&from.program).is_none()
            && upgrade::may_be_given_again(draft, index, &from.program)
    };
    let goes_back = draft.model.target.update_rollback
        && updating.from.as_ref().is_some_and(can_go_back);
    // The failed recipe may belong to an earlier target. Then the present target is not
    // at fault.
    let wanted = draft.model.target.recipe_for(draft.seat(index));
    let is_wanted = draft
        .seat(index)
        .wish
        .recipe
        .as_ref()
        .is_some_and(|recipe| {
            let from = updating.from.as_ref().map(|from| &from.program);
            let mut all_but_program = wanted.clone();
            all_but_program.program.clone_from(&recipe.program);
            let kept_program =
                from == Some(&recipe.program) && *recipe == all_but_program;
            *recipe == wanted || kept_program
        });
    let target = &draft.model.target_id;
    let seat = draft.seat_mut(index);
    if is_wanted {
        seat.keep_back(target, why, goes_back);
    }
    seat.wish.updating = None;
    if goes_back {
        amounts::go_back(seat, updating.needs);
        seat.wish.recipe = updating.from;
        seat.failures = Failures::default();
        seat.wish.restart_asked = true;
    }
}
