//! With which settings a pod's next reservation is made, while the members do not all have the target's.
//!
//! An update may fail, or wait for days for capacity. A pod that needs a new member meanwhile must not wait with it,
//! so it can get the resources, ports, disk, user and network that have worked before.

use std::borrow::Cow;

use etcd_launch::PodIndex;

use crate::model::Model;
use crate::model::offer::DiskKind;
use crate::model::overrides::PlanName;
use crate::model::record::{KeptBack, Placement, Record};
use crate::model::target::{DiskWish, Target};

/// The settings that the pod may be placed with, the preferred ones first. The list is never empty.
pub(super) fn candidates<'m>(
    model: &'m Model,
    record: &Record,
    pod: PodIndex,
) -> Vec<Cow<'m, Target>> {
    let seat = &record.seats[pod];
    let target = Cow::Borrowed(&model.target);
    let is_moving = seat
        .wish
        .updating
        .as_ref()
        .is_some_and(|updating| updating.moves);
    let is_halted = seat
        .wish
        .kept_back
        .as_ref()
        .is_some_and(|failure| !failure.went_back);
    if !record.cluster.is_formed() || is_moving || is_halted {
        return vec![target];
    }
    let failure = failure(model, record);
    let is_lost = seat.deployed && !seat.votes() && !record.seats.has(pod.leaving());
    if failure.is_none() && !is_lost {
        return vec![target];
    }
    let Some(previous) = previous_placement(model, record, pod) else {
        return vec![target];
    };
    let previous = Cow::Owned(model.target.with_settings_of(previous));
    if failure.is_none_or(KeptBack::lacks_agent) {
        vec![target, previous]
    } else if seat.wish.kept_back.is_some() || seat.failures.in_a_row > 0 {
        vec![previous]
    } else {
        // The target has failed for another pod, but the free agents may fit nothing else.
        vec![previous, target]
    }
}

/// Whether a new member of the pod may start on this reservation.
pub(crate) fn accepts(
    model: &Model,
    record: &Record,
    pod: PodIndex,
    placement: &Placement,
) -> bool {
    // The target's settings have worked here, whatever has failed elsewhere.
    let is_proven = placement.notes.was_used && model.suits_place(placement);
    is_proven
        || candidates(model, record, pod)
            .iter()
            .any(|target| model.suits_target(placement, target))
}

fn failure<'r>(model: &Model, record: &'r Record) -> Option<&'r KeptBack> {
    record
        .seats
        .values()
        .filter(|seat| !record.overrides.is_forced(PlanName::Update, seat.pod))
        .filter_map(|seat| seat.wish.kept_back.as_ref())
        .find(|failure| failure.target == model.target_id)
}

/// A reservation from before the update. If the last member has failed, only that pod's own former one is left.
fn previous_placement<'r>(
    model: &Model,
    record: &'r Record,
    pod: PodIndex,
) -> Option<&'r Placement> {
    let seat = &record.seats[pod];
    let mut placements: Vec<&Placement> = Vec::new();
    if seat.wish.kept_back.is_some() {
        placements.extend(seat.placement.iter().filter(|own| own.notes.was_used));
        let former = record
            .abandoned
            .iter()
            .rfind(|old| old.pod == pod && !old.fate.is_due());
        if !seat.votes() {
            placements.extend(former.map(|old| &old.placement));
        }
    }
    let voters = record.seats.values().filter(|other| other.votes());
    placements.extend(voters.filter_map(|voter| voter.placement.as_ref()));
    placements.into_iter().find(|placement| {
        placement.needs != model.target.needs || !model.suits_place(placement)
    })
}

impl Target {
    /// This target with the resources, ports, disk, user and network of a reservation.
    #[must_use]
    pub fn with_settings_of(&self, placement: &Placement) -> Target {
        let source = placement.disk.as_ref().map(|disk| &disk.source);
        let disk = match source {
            _ if self.disk.is_met_by(source) => self.disk.clone(),
            None => DiskWish::Root,
            Some(source) if source.kind == DiskKind::Path => DiskWish::Path,
            Some(source) => DiskWish::Mount {
                profiles: Vec::from_iter(source.profile.clone()),
            },
        };
        Target {
            needs: placement.needs,
            disk,
            user: placement.user.as_ref().unwrap_or(&self.user).clone(),
            network: placement.network.as_ref().unwrap_or(&self.network).clone(),
            ..self.clone()
        }
    }
}
