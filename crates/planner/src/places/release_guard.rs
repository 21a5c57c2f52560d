//! The release guard. A volume is destroyed only with a [`ReleasePermit`], and only this module can create one.
//!
//! A release has two steps, since the agent may offer the volume long after the evidence was seen. First a [`Ground`]
//! is established, which the record keeps as [`Fate::GiveBack`]. Only this module sets that fate, so a volume for which
//! no ground was found stays. When the volume is offered, the ledger is asked once more.

use std::collections::BTreeSet;
use std::fmt;

use crate::model::effect::Effect;
use crate::model::observed::RoomSeen;
use crate::model::offer::{OfferId, ReservationId};
use crate::model::record::{
    AbandonedPlacement, Clearance, Fate, Lifecycle, Protection, Record, Seat,
};
use crate::model::target::Target;

/// Why releasing a former reservation loses no write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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

/// The evidence that a former volume has no write that is still needed. Each stays true once it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ground {
    /// No cluster has formed, and no restore has replaced one, so no client has written anything.
    NoClusterYet,
    /// The voters have every acknowledged write, and the pod's new member is one of them.
    SuccessorVotes,
    /// The voters have every acknowledged write, and the pod is no longer wanted.
    PodLeft,
    /// The voters have every acknowledged write, and a newer former volume is kept for the pod.
    NewerVolumeKept,
}

/// The fate of a volume that its pod leaves now. A member without a vote has acknowledged no write.
pub(crate) fn fate_on_leaving(has_had_voter: bool) -> Fate {
    if has_had_voter {
        Fate::Keep
    } else {
        Fate::GiveBack
    }
}

/// Approves the release of each kept volume for which there is a ground now. Returns whether there was one.
pub(super) fn approve_unneeded(
    record: &mut Record,
    target: &Target,
    voters_have_all: bool,
) -> bool {
    let mut kept_for = BTreeSet::new();
    let mut approved = Vec::new();
    // The newest volume of a pod is last.
    for (position, former) in record.abandoned.iter().enumerate().rev() {
        let protection = record.protection(&former.placement.reservation_id);
        if former.fate != Fate::Keep || protection == Some(Protection::Unsaved) {
            continue;
        }
        let ground = if record.lifecycle() == Lifecycle::Absent {
            Some(Ground::NoClusterYet)
        } else if !voters_have_all {
            None
        } else if record.seats.get(former.pod).is_some_and(Seat::votes) {
            Some(Ground::SuccessorVotes)
        } else if !target.wants(former.pod) {
            Some(Ground::PodLeft)
        } else if kept_for.contains(&former.pod) {
            Some(Ground::NewerVolumeKept)
        } else {
            None
        };
        match ground {
            Some(_) => approved.push(position),
            None => drop(kept_for.insert(former.pod)),
        }
    }
    for &position in &approved {
        record.abandoned[position].fate = Fate::GiveBack;
    }
    !approved.is_empty()
}

/// Approves the release of a retained volume that an operator has given up.
pub(crate) fn release_for_operator(record: &mut Record, volume: &ReservationId) {
    record.clear_unread(volume, Clearance::Released);
    for former in &mut record.abandoned {
        if former.placement.reservation_id == *volume {
            former.fate = Fate::GiveBack;
        }
    }
}

/// Protects a volume whose save has failed. A release that was approved in the meantime counted on the backup.
pub(crate) fn withdraw_approval(record: &mut Record, volume: &ReservationId) {
    if record.uninstall.is_some() {
        return;
    }
    record.mark_unread(volume);
    for former in &mut record.abandoned {
        if former.placement.reservation_id == *volume && former.fate == Fate::GiveBack {
            former.fate = Fate::KeepForOperator;
        }
    }
}

/// Approves the release of all former volumes of a service that is being uninstalled. Returns whether one was kept.
pub(crate) fn release_for_uninstall(record: &mut Record) -> bool {
    let mut was_kept = false;
    if record.uninstall.is_some() {
        for former in &mut record.abandoned {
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
            pod: self.former.pod,
            placement: Box::new(self.former.placement.clone()),
            has_volume: self.ground != ReleaseGround::NoVolume,
            shown: offered.reserved.clone(),
        }
    }
}

pub(super) fn request_permit<'a>(
    record: &Record,
    former: &'a AbandonedPlacement,
    has_volume: bool,
) -> Result<ReleasePermit<'a>, Retention> {
    if is_needed(record, former) {
        return Err(Retention::Needed);
    }
    let volume = &former.placement.reservation_id;
    let needs_operator =
        record.protection(volume).is_some() || record.is_unwritable(&former.placement);
    let ground = match former.fate {
        Fate::Keep | Fate::KeepForOperator => return Err(Retention::Needed),
        Fate::GiveBack if !has_volume => ReleaseGround::NoVolume,
        Fate::GiveBack if needs_operator => return Err(Retention::NeedsOperator),
        Fate::GiveBack if record.uninstall.is_some() => ReleaseGround::Uninstall,
        Fate::GiveBack if former.superseded.is_empty() => ReleaseGround::NeverUsed,
        Fate::GiveBack => ReleaseGround::Superseded,
    };
    Ok(ReleasePermit { former, ground })
}

/// Whether a reservation stays, whatever the offers show.
pub(super) fn is_needed(record: &Record, former: &AbandonedPlacement) -> bool {
    // The cluster counts on a lost member until it is removed. It may even become a voter at this moment.
    let is_still_member = [former.pod, former.pod.leaving()]
        .into_iter()
        .filter_map(|pod| record.seats.get(pod))
        .any(|seat| seat.membership.is_lost());
    former.fate != Fate::GiveBack
        || is_still_member
        || record.protection(&former.placement.reservation_id)
            == Some(Protection::Unsaved)
}

/// The ground on which the volume of a former reservation may be destroyed. `None` if it has to stay.
#[must_use]
pub fn release_ground(record: &Record, id: &ReservationId) -> Option<ReleaseGround> {
    let former = record
        .abandoned
        .iter()
        .find(|former| former.placement.reservation_id == *id)?;
    Some(request_permit(record, former, true).ok()?.ground)
}
