//! The release guard. A volume is destroyed only with a [`ReleasePermit`], and only this module can create one.
//!
//! An agent may offer a volume long after its pod has left it, and the cluster may have lost its data meanwhile. The
//! record's [`Fate`] therefore says only that a release is due. Whether it is safe is decided when the volume is offered:
//!
//! | The volume | Fate | Is destroyed |
//! |---|---|---|
//! | has had no voter, or no cluster has formed | `GiveBack` | always |
//! | has had a voter, and its pod no longer needs it | `Superseded` | while the voters have a quorum, and with it every acknowledged write |
//! | was released by an operator, and is saved | `GiveBack` | while its backups can be restored |
//! | was discarded by an operator, or the service is uninstalled | `GiveBack` | always |
//!
//! A volume that is unread or unwritable, or has replaced data that is not saved, stays whatever its fate.

use etcd_launch::SlotName;
use std::collections::BTreeSet;
use std::fmt;

use crate::model::effect::Effect;
use crate::model::observed::RoomSeen;
use crate::model::offer::{OfferId, ReservationId};
use crate::model::state::{
    AbandonedPlacement, Clearance, Fate, Lifecycle, PersistedState, Protection, Slot,
};
use crate::model::target::Target;

/// Why releasing a former reservation loses no write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseGround {
    /// The reservation has no volume.
    NoVolume,
    /// An operator removes the service.
    Uninstall,
    /// No member has been on the volume.
    NeverUsed,
    /// The voters or a backup have its data, or an operator has discarded it.
    Superseded,
}

impl fmt::Display for ReleaseGround {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            ReleaseGround::NoVolume => "the reservation has no volume",
            ReleaseGround::Uninstall => "the service is being uninstalled",
            ReleaseGround::NeverUsed => "no member has used it",
            ReleaseGround::Superseded => "its data is no longer needed",
        })
    }
}

/// The fate of a volume that its pod leaves now. A member without a vote has acknowledged no write.
pub(crate) fn fate_on_leaving(has_had_voter: bool) -> Fate {
    if has_had_voter {
        Fate::Keep
    } else {
        Fate::GiveBack
    }
}

/// Makes the release of each kept volume due that its pod no longer needs. Returns whether there was one.
pub(super) fn mark_unneeded(
    state: &mut PersistedState,
    target: &Target,
    voters_have_all: bool,
) -> bool {
    let mut kept_for = BTreeSet::new();
    let mut changes = Vec::new();
    // The newest volume of a pod is last.
    for (position, former) in state.abandoned().iter().enumerate().rev() {
        let protection = state.protection(&former.placement.reservation_id);
        if former.fate != Fate::Keep || protection == Some(Protection::Unsaved) {
            continue;
        }
        let is_unneeded = state
            .slots()
            .get(former.pod.slot())
            .is_some_and(Slot::votes)
            || !target.wants(former.pod.slot())
            || kept_for.contains(&former.pod);
        if state.lifecycle() == Lifecycle::Absent {
            // No cluster has formed, and no restore has replaced one, so no client has written anything.
            changes.push((position, Fate::GiveBack));
        } else if voters_have_all && is_unneeded {
            changes.push((position, Fate::Superseded));
        } else {
            kept_for.insert(former.pod);
        }
    }
    for &(position, fate) in &changes {
        state.abandoned_mut()[position].fate = fate;
    }
    !changes.is_empty()
}

/// Whether the voters have every acknowledged write that a former voter's volume has. A quorum does, unless a restore has
/// replaced the volume's cluster: then only the safety backup will.
pub(crate) fn is_covered(
    state: &PersistedState,
    former: &AbandonedPlacement,
    has_quorum: bool,
) -> bool {
    state.lifecycle() == Lifecycle::Absent
        || has_quorum
            && state.known_cluster().is_some()
            && !state.awaits_safety_backup(former)
}

/// Takes in an operator's release of a retained volume. `GiveBack` needs a backup or the order to discard it.
pub(crate) fn release_for_operator(
    state: &mut PersistedState,
    volume: &ReservationId,
    fate: Fate,
) {
    state.clear_unread(volume, Clearance::Released);
    for former in state.abandoned_mut() {
        if former.placement.reservation_id == *volume {
            former.fate = fate;
        }
    }
}

/// Protects a volume whose save has failed. A release that was approved in the meantime counted on the backup.
pub(crate) fn withdraw_approval(state: &mut PersistedState, volume: &ReservationId) {
    if state.uninstall().is_some() {
        return;
    }
    state.mark_unread(volume);
    for former in state.abandoned_mut() {
        if former.placement.reservation_id == *volume && former.fate.is_due() {
            former.fate = Fate::KeepForOperator;
        }
    }
}

/// Approves the release of all former volumes of a service that is being uninstalled. Returns whether one was kept.
pub(crate) fn release_for_uninstall(state: &mut PersistedState) -> bool {
    let mut was_kept = false;
    if state.uninstall().is_some() {
        for former in state.abandoned_mut() {
            was_kept |= former.fate != Fate::GiveBack;
            former.fate = Fate::GiveBack;
        }
    }
    was_kept
}

/// Why a former reservation stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retention {
    /// The cluster or a safety backup may still need it.
    Needed,
    /// It is unread or unwritable.
    NeedsOperator,
}

/// The permission to release one reservation in this pass.
#[must_use]
pub(super) struct ReleasePermit<'a> {
    former: &'a AbandonedPlacement,
    ground: ReleaseGround,
}

impl ReleasePermit<'_> {
    /// The only way to an [`Effect::Release`].
    pub(super) fn into_effect(self, offer_id: OfferId, offered: &RoomSeen) -> Effect {
        Effect::Release {
            offer_id,
            pod: self.former.pod.slot(),
            placement: Box::new(self.former.placement.clone()),
            has_volume: self.ground != ReleaseGround::NoVolume,
            shown: offered.reserved.clone(),
        }
    }
}

pub(super) fn request_permit<'a>(
    state: &PersistedState,
    former: &'a AbandonedPlacement,
    has_volume: bool,
    has_quorum: bool,
) -> Result<ReleasePermit<'a>, Retention> {
    if is_needed(state, former) {
        return Err(Retention::Needed);
    }
    let volume = &former.placement.reservation_id;
    let needs_operator =
        state.protection(volume).is_some() || state.is_unwritable(&former.placement);
    let ground = match former.fate {
        Fate::Keep | Fate::KeepForOperator => return Err(Retention::Needed),
        _ if !has_volume => ReleaseGround::NoVolume,
        _ if needs_operator => return Err(Retention::NeedsOperator),
        Fate::Superseded if is_covered(state, former, has_quorum) => {
            ReleaseGround::Superseded
        }
        Fate::Superseded => return Err(Retention::Needed),
        Fate::GiveBack if state.uninstall().is_some() => ReleaseGround::Uninstall,
        Fate::GiveBack if former.superseded.is_empty() => ReleaseGround::NeverUsed,
        Fate::GiveBack => ReleaseGround::Superseded,
    };
    Ok(ReleasePermit { former, ground })
}

/// Whether a reservation stays, whatever the offers show.
pub(super) fn is_needed(state: &PersistedState, former: &AbandonedPlacement) -> bool {
    // The cluster counts on a lost member until it is removed. It may even become a voter at this moment.
    let is_still_member = [former.pod.slot(), SlotName::Leaving(former.pod)]
        .into_iter()
        .filter_map(|pod| state.slots().get(pod))
        .any(|slot| slot.membership().is_lost());
    !former.fate.is_due()
        || is_still_member
        || state.protection(&former.placement.reservation_id) == Some(Protection::Unsaved)
}

/// The ground of a release that the planner has just issued, for the event that reports it.
#[must_use]
pub fn release_ground(
    state: &PersistedState,
    id: &ReservationId,
) -> Option<ReleaseGround> {
    let former = state
        .abandoned()
        .iter()
        .find(|former| former.placement.reservation_id == *id)?;
    Some(request_permit(state, former, true, true).ok()?.ground)
}
