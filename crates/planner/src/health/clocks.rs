//! Clocks that differ. Certificates then look expired, or are refused, although nothing is wrong with them.

use std::time::Duration;

use etcd_launch::SlotName;
use etcd_launch::certificates::MAX_CLOCK_SKEW;

use crate::model::Model;
use crate::model::time::Timestamp;
use crate::waiting::ClockSkew;

/// The clock of a pod's host at its executor's last report, and the scheduler's when that came.
fn readings(model: &Model, pod: SlotName) -> Option<(Timestamp, Timestamp)> {
    let (received, report) = model.seen(pod).health.as_ref()?;
    Some((
        Timestamp(report.diagnostics.clock_ms?),
        model.to_calendar(*received),
    ))
}

/// Whether the clock of a pod's host says that this moment is still far off.
pub(crate) fn is_in_future_there(
    model: &Model,
    pod: SlotName,
    moment: Timestamp,
) -> bool {
    readings(model, pod).is_some_and(|(there, _)| moment.since(there) > MAX_CLOCK_SKEW)
}

/// How the scheduler's clock relates to that of a pod's host. `None` if they agree.
pub(crate) fn skew(model: &Model, pod: SlotName) -> Option<ClockSkew> {
    let (there, here) = readings(model, pod)?;
    let difference = Duration::from_millis(here.0.abs_diff(there.0));
    if difference <= MAX_CLOCK_SKEW {
        return None;
    }
    Some(ClockSkew {
        difference,
        is_ahead: here > there,
    })
}

/// Whether the executor of a pod has reported the time on its host.
pub(crate) fn is_reported(model: &Model, pod: SlotName) -> bool {
    readings(model, pod).is_some()
}
