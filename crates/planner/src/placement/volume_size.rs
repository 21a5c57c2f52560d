//! Resizes a volume between two launches.

use etcd_launch::SlotName;

use crate::model::effect::OfferOperation;
use crate::model::offer::{Bundle, Megabytes, OfferId};
use crate::model::retries::{Call, OperationKind};
use crate::model::state::Placement;
use crate::model::target::Needs;
use crate::placement::amounts::{NOT_RESERVED_AFTER, note_missing};
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;
use crate::waiting::WaitingReason;

/// Resizes the volume to the size for the next launch. Mesos resizes a volume only while
/// no task uses it, and in a separate ACCEPT. Returns false if nothing has to be resized.
pub(crate) fn resize_volume(
    draft: &mut Draft<'_>,
    pod: SlotName,
    offer_id: &OfferId,
) -> bool {
    let offer = draft.model.observed.offers.get(offer_id);
    let placement = draft.slot(pod).placement().cloned();
    let (Some(offer), Some(placement)) = (offer, placement) else {
        return false;
    };
    let reserved = offer.reserved.get(&placement.reservation_id);
    let size = reserved.and_then(|it| it.volumes.get(&placement.volume_id).copied());
    let (Some(reserved), Some(size)) = (reserved, size) else {
        return false;
    };
    let next_needs = placement.needs_of_next_launch();
    if !draft.model.resizes_volume(&placement) || size == next_needs.volume {
        return false;
    }
    let (now, size_difference) =
        (draft.now(), Megabytes(size.0.abs_diff(next_needs.volume.0)));
    let addition = placement.of_volumes_disk(size_difference);
    let is_addition_reserved = reserved.resources.covers(&Bundle {
        disk: Megabytes(next_needs.executor_disk.0 + addition.disk.0),
        ..addition
    });
    let first_attempt_at = placement.resize.as_ref().and_then(|it| it.missing_since);
    if !placement.next_launch_resizes() {
        // The volume has an unexpected size, because a resize that was given up succeeded later.
        // Record the actual size.
        if let Some(placement) = draft.slot_mut(pod).placement_mut() {
            placement.needs.volume = size;
        }
        return false;
    }
    let has_timed_out = first_attempt_at
        .is_some_and(|since| offer.received.since(since) >= NOT_RESERVED_AFTER);
    let hostname = placement.hostname.clone();
    let call = Call::Operation(pod, OperationKind::ResizeVolume);
    let refusal = draft
        .model
        .retries
        .refusal(call)
        .map(|refusal| refusal.reason.clone());
    let reason = WaitingReason::ResizingVolume {
        hostname,
        size: next_needs.volume,
    };
    draft.wait(pod, reason);
    let lacks_disk_to_grow = next_needs.volume > size && !is_addition_reserved;
    if has_timed_out || lacks_disk_to_grow {
        note_missing(draft, pod, offer.received);
        if has_timed_out {
            // Record the resize as failed, because another attempt would only stop the member again
            // without success.
            let why = Cause::VolumeNotResized {
                size: next_needs.volume,
                refusal,
            };
            draft.failed_resizes.push((pod, why));
        }
        return true;
    }
    if draft.backs_off(call).is_some() {
        return true;
    }
    let slot_placement = draft.slot_mut(pod).placement_mut();
    if let Some(resize) =
        slot_placement.and_then(|slot_placement| slot_placement.resize.as_mut())
    {
        resize.missing_since.get_or_insert(offer.received);
    }
    let operation = OfferOperation::ResizeVolume {
        id: placement.resize_operation(now),
        placement: Box::new(Placement {
            needs: Needs {
                volume: size,
                ..placement.needs
            },
            ..placement.clone()
        }),
        to: next_needs.volume,
    };
    draft.accept(pod, offer, vec![operation]);
    true
}
