//! The release guard. A volume is destroyed only with a [`ReleasePermit`], and only this module can create one.

use std::fmt;

use crate::model::effect::Effect;
use crate::model::observed::RoomSeen;
use crate::model::offer::{OfferId, ReservationId};
use crate::model::record::{AbandonedPlacement, Fate, Protection, Record};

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
    let is_unread = record
        .protection(&former.placement.reservation_id)
        .is_some();
    let ground = if is_needed(record, former) {
        return Err(Retention::Needed);
    } else if !has_volume {
        ReleaseGround::NoVolume
    } else if is_unread || record.is_unwritable(&former.placement) {
        return Err(Retention::NeedsOperator);
    } else if record.uninstall.is_some() {
        ReleaseGround::Uninstall
    } else if former.superseded.is_empty() {
        ReleaseGround::NeverUsed
    } else {
        ReleaseGround::Superseded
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
