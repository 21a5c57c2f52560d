//! The state `Moving`: `replacement/` gives the pod a new member, and the update follows how that goes.

use std::time::Duration;

use etcd_launch::PodIndex;

use super::state::Input;
use super::trial::{self, TrialPermit};
use super::{apply, is_misplaced};
use crate::changes::replacement;
use crate::model::record::{HowToReplace, ReplaceCause};
use crate::turn::draft::Draft;

pub(super) fn begin(draft: &mut Draft<'_>, pod: PodIndex, permit: TrialPermit) {
    apply(draft, pod, Input::Move(permit, draft.now()));
    replacement::request_now(draft, pod, HowToReplace::default(), ReplaceCause::Update);
}

/// Cancels a replacement that an update has begun, if the target accepts the old member's reservation again.
pub(super) fn cancel_unneeded(draft: &mut Draft<'_>) {
    for pod in draft.seat_names() {
        let seat = draft.seat(pod);
        let needs = seat.placement.as_ref().map(|placement| placement.needs);
        let has_right_size = needs.is_none_or(|needs| needs == draft.model.target.needs);
        if has_right_size && !is_misplaced(draft.model, seat) {
            keep_old_member(draft, pod);
        }
    }
}

/// Cancels the update's replacement of the member in this slot. Returns false if there is none, or if it is too late.
pub(super) fn keep_old_member(draft: &mut Draft<'_>, old: PodIndex) -> bool {
    let Some(seat) = draft.record.seats.get(old) else {
        return false;
    };
    // The model does not show yet what has left the cluster in this pass.
    let has_left = old.is_leaving() && !seat.votes();
    let can_cancel = seat.duty.cause() == Some(ReplaceCause::Update)
        && !has_left
        && replacement::validate_cancel(draft.model, old.successor()).is_ok();
    if can_cancel {
        replacement::cancel(&mut draft.record, old.successor());
    }
    can_cancel
}

pub(super) fn observe(draft: &mut Draft<'_>, pod: PodIndex) {
    let seat = draft.seat(pod);
    if seat.votes() && seat.duty.request().is_none() {
        return apply(draft, pod, Input::Withdraw);
    }
    // The trial may be that of another target or scheduler, or the member may have been down at the time.
    let needs_new_start = seat.votes()
        && !replacement::has_begun(seat)
        && (trial::is_outstanding(draft, pod) || is_only_unseen(draft, pod));
    if needs_new_start && keep_old_member(draft, pod) {
        return apply(draft, pod, Input::Withdraw);
    }
    reset_timeout(draft, pod);
}

/// Whether the scheduler has lost sight of a member that nobody else misses. Its move would begin with its removal.
pub(super) fn is_only_unseen(draft: &Draft<'_>, pod: PodIndex) -> bool {
    let is_unseen = draft
        .status(pod)
        .gap()
        .is_some_and(|gap| !gap.is_transient());
    is_unseen && !draft.model.is_witnessed_down(pod)
}

/// Finding an agent and copying the database do not count towards `service.update_timeout`.
fn reset_timeout(draft: &mut Draft<'_>, pod: PodIndex) {
    // Coarse steps spare the state store.
    let step = Duration::from_millis(draft.model.target.update_timeout_ms) / 10;
    let updating = draft.seat(pod).wish.updating.as_ref();
    if updating.is_some_and(|updating| draft.now().since(updating.since) > step) {
        apply(draft, pod, Input::ResetTimeout(draft.now()));
    }
}
