//! Chooses the settings for a pod's next reservation while an update has not reached all members.
//!
//! An update may fail, or wait days for capacity. A pod that needs a new member in the meantime
//! must not be blocked by the update, so it can fall back to the resources, ports, disk, user and
//! network that have worked before.

use std::borrow::Cow;

use etcd_launch::SlotName;

use crate::model::Model;
use crate::model::offer::DiskKind;
use crate::model::state::{PersistedState, Placement};
use crate::model::target::{DiskRequirement, Target};

/// Returns the settings that the pod may be placed with, in order of preference. The list is never
/// empty.
pub(super) fn candidate_settings<'m>(
    model: &'m Model,
    state: &PersistedState,
    pod: SlotName,
) -> Vec<Cow<'m, Target>> {
    let slot = &state.slots()[pod];
    let target = Cow::Borrowed(&model.target);
    let is_moving = slot.is_moved_by_update();
    let is_halted = slot
        .update_failure()
        .is_some_and(|failure| !failure.is_rolled_back());
    if !state.cluster().is_formed() || is_moving || is_halted {
        return vec![target];
    }
    let failure = state.failed_update(&model.target_id);
    let has_lost_member =
        slot.is_deployed() && !slot.votes() && !state.slots().has(pod.leaving());
    if failure.is_none() && !has_lost_member {
        return vec![target];
    }
    let Some(previous) = previous_placement(model, state, pod) else {
        return vec![target];
    };
    let previous = Cow::Owned(model.target.with_settings_of(previous));
    if failure.is_none_or(|(_, failure)| failure.lacks_agent()) {
        vec![target, previous]
    } else if slot.update_failure().is_some() || slot.failures().in_a_row > 0 {
        vec![previous]
    } else {
        // The target has failed on another pod. It stays as the second choice, because the free
        // agents may fit no other settings.
        vec![previous, target]
    }
}

/// Whether a new member of the pod may start on this reservation.
pub(crate) fn accepts_reservation(
    model: &Model,
    state: &PersistedState,
    pod: SlotName,
    placement: &Placement,
) -> bool {
    // A used reservation with the target's settings has proved that they work there, even if they
    // have failed on another pod.
    let is_proven = placement.notes.was_used && model.suits_place(placement);
    is_proven
        || candidate_settings(model, state, pod)
            .iter()
            .any(|target| model.suits_target(placement, target))
}

/// Returns a reservation that has the settings from before the update. If the update has failed on
/// the last member, the only one left is that pod's own former reservation.
fn previous_placement<'r>(
    model: &Model,
    state: &'r PersistedState,
    pod: SlotName,
) -> Option<&'r Placement> {
    let slot = &state.slots()[pod];
    let mut placements: Vec<&Placement> = Vec::new();
    if slot.update_failure().is_some() {
        placements.extend(
            slot.placement()
                .into_iter()
                .filter(|own| own.notes.was_used),
        );
        let former = state
            .left_volumes()
            .iter()
            .rfind(|old| old.pod().slot() == pod && !old.is_unowned());
        if !slot.votes() {
            placements.extend(former.map(|old| old.placement()));
        }
    }
    let voters = state.slots().values().filter(|other| other.votes());
    placements.extend(voters.filter_map(|voter| voter.placement()));
    placements.into_iter().find(|placement| {
        placement.needs != model.target.needs || !model.suits_place(placement)
    })
}

impl Target {
    /// Returns a copy of this target with the resources, ports, disk, user and network of
    /// `placement`.
    #[must_use]
    pub fn with_settings_of(&self, placement: &Placement) -> Target {
        let source = placement.disk.as_ref().map(|disk| &disk.source);
        let disk = match source {
            _ if self.disk.is_met_by(source) => self.disk.clone(),
            None => DiskRequirement::Root,
            Some(source) if source.kind == DiskKind::Path => DiskRequirement::Path,
            Some(source) => DiskRequirement::Mount {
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
