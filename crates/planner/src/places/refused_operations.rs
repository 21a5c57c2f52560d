//! Operations on a reservation that Mesos refuses, for example for lack of a permission. Each refusal brings a new
//! offer at once, so repeating them with every offer would be a loop at full speed.

use etcd_conditions::{Code, Condition, Remedy};

use crate::model::Model;
use crate::model::event::OperationStatus;
use crate::model::offer::ReservationId;
use crate::model::record::{Failures, Placement};
use crate::model::time::Timestamp;

/// Fewer refusals can come from an offer that was rescinded meanwhile.
const LASTING_REFUSALS: u32 = 3;

/// Records a failed operation if it gives back a former reservation, or resizes a volume.
pub(crate) fn record(model: &mut Model, status: &OperationStatus) {
    let former = model.record.abandoned.iter().map(|old| &old.placement);
    let seats = model.record.seats.values();
    let current = seats.filter_map(|seat| seat.placement.as_ref());
    let known: Vec<&Placement> = former.chain(current).collect();
    let refused = &mut model.evidence.refused_operations;
    refused.retain(|id, _| {
        known
            .iter()
            .any(|placement| placement.reservation_id == *id)
    });
    for placement in known {
        let id = &placement.reservation_id;
        let is_destroy = status.id == placement.destroy_operation();
        let is_unreserve = status.id == placement.unreserve_operation();
        // The UNRESERVE after a refused DESTROY fails too, and says nothing new.
        let is_consequence = is_unreserve
            && refused.get(id).is_some_and(|failures| {
                failures.retry_at > Some(model.clock)
                    && failures.last.as_ref() != Some(&status.words)
            });
        if is_destroy
            || is_unreserve && !is_consequence
            || placement.volume_id.is_resized_by(&status.id)
        {
            let failures = refused.entry(id.clone()).or_default();
            failures.note(&status.words, model.clock);
        }
    }
}

fn lasting<'m>(model: &'m Model, id: &ReservationId) -> Option<&'m Failures> {
    let failures = model.evidence.refused_operations.get(id)?;
    (failures.in_a_row >= LASTING_REFUSALS).then_some(failures)
}

/// Whether the next attempt to give back this reservation is delayed.
pub(crate) fn is_delayed(model: &Model, id: &ReservationId, now: Timestamp) -> bool {
    lasting(model, id).is_some_and(|failures| failures.retry_at > Some(now))
}

/// Mesos' reason for the last refusal.
pub(crate) fn reason<'m>(model: &'m Model, id: &ReservationId) -> Option<&'m str> {
    model.evidence.refused_operations.get(id)?.last.as_deref()
}

pub(crate) fn conditions(model: &Model) -> impl Iterator<Item = Condition> {
    model.record.abandoned.iter().filter_map(|old| {
        let reason = lasting(model, &old.placement.reservation_id)?.last.as_ref()?;
        let host = &old.placement.hostname;
        let cause =
            format!("Mesos refuses to release its former reservation on agent {host}: {reason}");
        let remedy = Remedy::manual(
            "Give the service's principal the Mesos permissions destroy_volumes and unreserve_resources, or \
             correct what Mesos names. The next attempt follows within 6 minutes",
        );
        Some(Condition::new(Code::OperationRefused, old.pod, cause).with([remedy]))
    })
}
