//! The amounts that a place should have, and with which launch it gets them.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::model::Model;
use crate::model::offer::{Bundle, Megabytes};
use crate::model::state::{Placement, Resize, ResizeStage, Slot};
use crate::model::target::Needs;
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;

/// If offers lack a requested reservation for this long, it was not made.
pub(super) const NOT_RESERVED_AFTER: Duration = Duration::from_secs(10);

/// Delay before the next attempt.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// The amounts that a member should have in its place, if they differ from what it has or
/// gets at its next launch. The volume's kind of disk and the peer port stay as they are.
pub(crate) fn wanted(model: &Model, slot: &Slot) -> Option<Needs> {
    let is_leaving = slot.replacement().has_successor();
    let is_formed = model.state.cluster().is_formed();
    if !is_formed || is_leaving || !slot.votes() {
        return None;
    }
    let placement = slot.placement()?;
    let wants = model.target.needs.volume;
    let volume = match model.resizes_volume(placement) {
        true => wants,
        false => placement.needs.volume,
    };
    let needs = Needs {
        volume,
        peer_port: placement.needs.peer_port,
        ..model.target.needs
    };
    (needs != placement.needs_of_next_launch()).then_some(needs)
}

/// What has to be reserved in addition.
pub(crate) fn lacking(placement: &Placement, to: &Needs) -> Bundle {
    let amounts = to.beside_volume(placement.takes_ports());
    let growth = to.volume.0.saturating_sub(placement.needs.volume.0);
    let growth = placement.of_volumes_disk(Megabytes(growth));
    amounts.without(&placement.amounts()).with(&growth)
}

/// What an offer shows of a place beyond the resources for its next launch. While the
/// task runs, that is everything in the offer. After the task has ended, it is unknown
/// until the executor has released the volume.
pub(crate) fn extra(slot: &Slot, reserved: &Bundle, has_volume: bool) -> Bundle {
    match slot.placement() {
        Some(placement) if has_volume => reserved.without(&placement.amounts()),
        Some(placement) if slot.runs() && !has_ended(placement, reserved) => {
            reserved.clone()
        }
        _ => Bundle::default(),
    }
}

/// Whether an offer shows what the task itself uses. Then the task has ended, and its status is
/// still on its way: Mesos repeats older ones first.
pub(super) fn has_ended(placement: &Placement, reserved: &Bundle) -> bool {
    let Needs { cpus, mem, .. } = placement.needs;
    match placement.takes_ports() {
        true => reserved.has_port(placement.needs.client_port),
        false => reserved.cpus >= cpus && reserved.mem >= mem,
    }
}

pub(crate) fn set_resize(draft: &mut Draft<'_>, index: SlotName, resize: Option<Resize>) {
    let now = draft.now();
    let Some(placement) = draft.slot_mut(index).placement_mut() else {
        return;
    };
    let to = |resize: &Option<Resize>| resize.as_ref().map(|resize| resize.to);
    if placement.resize.is_some() && to(&placement.resize) != to(&resize) {
        // The additional reservation is no longer needed.
        placement.over_since.get_or_insert(now);
    }
    placement.resize = resize;
}

/// Lets the next launch use the new amounts, if they are reserved. Returns the amounts
/// before, for a rollback.
pub(crate) fn begin(draft: &mut Draft<'_>, index: SlotName) -> Option<Needs> {
    let slot = draft.slot(index);
    let to = wanted(draft.model, slot)?;
    let placement = slot.placement()?;
    let is_reserved = placement.resize_stage(to) == Some(&ResizeStage::Reserved);
    if !is_reserved && !lacking(placement, &to).is_empty() {
        return None;
    }
    let before = placement.needs;
    let resize = Resize::new(to, ResizeStage::AtNextLaunch);
    set_resize(draft, index, Some(resize));
    Some(before)
}

/// Records that the member is launched with its new amounts.
pub(crate) fn take_up(draft: &mut Draft<'_>, index: SlotName) {
    let now = draft.now();
    let Some(placement) = draft.slot_mut(index).placement_mut() else {
        return;
    };
    let (before, volume) = (placement.amounts(), placement.needs.volume);
    if placement.next_launch_resizes()
        && let Some(resize) = placement.resize.take()
    {
        placement.needs = resize.to;
        if !placement.amounts().covers(&before) || placement.needs.volume < volume {
            placement.over_since.get_or_insert(now);
        }
    }
}

/// An offer has the pod's other resources but lacks the additional ones. After some time
/// the member is launched with its old amounts.
pub(crate) fn note_missing(draft: &mut Draft<'_>, index: SlotName, offered: Timestamp) {
    let slot = draft.slot_mut(index);
    let Some(resize) = slot.placement_mut().and_then(|at| at.resize.as_mut()) else {
        return;
    };
    let since = *resize.missing_since.get_or_insert(offered);
    if offered.since(since) >= NOT_RESERVED_AFTER {
        refuse(draft, index, Cause::ReservedResourcesGone);
    }
}

/// Records a failed change of amounts, which is tried again later.
pub(super) fn refuse(draft: &mut Draft<'_>, index: SlotName, why: Cause) {
    let now = draft.now();
    if let Some(placement) = draft.slot_mut(index).placement_mut() {
        note_refused(placement, why.into(), now);
    }
}

pub(crate) fn note_refused(placement: &mut Placement, why: String, now: Timestamp) {
    let until = now.plus(TRY_AGAIN_AFTER);
    if let Some(resize) = &mut placement.resize {
        resize.stage = ResizeStage::Refused { until, why };
        resize.missing_since = None;
    }
    // Some of it may have been reserved in spite of the failure.
    placement.over_since.get_or_insert(now);
}
