//! An update may wait for days for capacity. A member that is lost meanwhile must not wait with it.

use std::time::Duration;

use etcd_launch::PodIndex;

use crate::model::target::Target;
use crate::turn::draft::Draft;

/// Each agent has made an offer by then, also one whose last offer was declined.
const LOOKS_FOR: Duration = Duration::from_secs(10);

/// The target with the resources of a voter that has not been resized yet, if this pod has lost its member.
pub(super) fn target(draft: &Draft<'_>, index: PodIndex) -> Option<Target> {
    let (record, target, seat) = (&draft.record, &draft.model.target, draft.seat(index));
    let is_lost = record.cluster.is_formed()
        && seat.deployed
        && seat.wish.updating.is_none()
        && !record.seats.has(index.leaving());
    let has_looked = seat
        .duty
        .request()
        .is_none_or(|request| draft.now().since(request.since) >= LOOKS_FOR);
    let voters = record
        .seats
        .values()
        .filter(|seat| seat.votes() && is_lost && has_looked);
    let needs = voters
        .filter_map(|seat| Some(seat.placement.as_ref()?.needs))
        .find(|needs| {
            *needs != target.needs
                && (needs.client_port, needs.peer_port)
                    == (target.needs.client_port, target.needs.peer_port)
        })?;
    Some(Target {
        needs,
        ..target.clone()
    })
}
