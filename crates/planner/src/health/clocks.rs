//! Detects clock skew between the scheduler and the members' hosts. With skewed clocks, valid
//! certificates look expired or are rejected.

use std::time::Duration;

use etcd_launch::SlotName;
use etcd_launch::certificates::MAX_CLOCK_SKEW;

use crate::model::Model;
use crate::model::time::Timestamp;
use crate::waiting::ClockSkew;

/// Returns the time on the pod's host in its executor's last report, and the scheduler's time when
/// that report arrived.
fn clock_readings(model: &Model, pod: SlotName) -> Option<(Timestamp, Timestamp)> {
    let (received, report) = model.seen(pod).health_report.as_ref()?;
    Some((
        Timestamp(report.diagnostics.clock_ms?),
        model.to_calendar(*received),
    ))
}

/// Whether `time` is further in the future than the maximum clock skew, according to the clock of
/// the pod's host.
pub(crate) fn is_in_future_on_host(
    model: &Model,
    pod: SlotName,
    time: Timestamp,
) -> bool {
    clock_readings(model, pod)
        .is_some_and(|(host_time, _)| time.since(host_time) > MAX_CLOCK_SKEW)
}

/// Returns the skew between the scheduler's clock and that of the pod's host, or `None` if it is
/// within the tolerance or unknown.
pub(crate) fn skew(model: &Model, pod: SlotName) -> Option<ClockSkew> {
    let (host_time, scheduler_time) = clock_readings(model, pod)?;
    let difference = Duration::from_millis(scheduler_time.0.abs_diff(host_time.0));
    if difference <= MAX_CLOCK_SKEW {
        return None;
    }
    Some(ClockSkew {
        difference,
        is_ahead: scheduler_time > host_time,
    })
}

/// Whether the executor of a pod has reported the time on its host.
pub(crate) fn is_reported(model: &Model, pod: SlotName) -> bool {
    clock_readings(model, pod).is_some()
}
