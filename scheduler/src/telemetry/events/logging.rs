//! Logs the events about faults and waiting reasons. Other events are logged where they happen, and
//! appear here only at debug level.

use etcd_api::events::{Event, What};
use etcd_conditions::{Condition, Subject};
use tracing::{debug, info, warn};

pub(super) fn log_event(event: &Event) {
    let (text, why) = (&event.text, event.why.as_deref());
    match &event.what {
        What::FaultBegan { code, .. } => warn!(code, why, "{text}"),
        What::FaultEnded { code } => info!(code, why, "{text}"),
        What::WaitingChanged { code } => info!(code = code.as_deref(), why, "{text}"),
        _ => debug!(event.sequence, text, "event"),
    }
}

/// Logs each plan that has begun to wait for an operator. No event is emitted for that, so it would
/// otherwise be missing from the log.
pub(super) fn log_paused_plans(before: &[Condition], after: &[Condition]) {
    for condition in after {
        let is_same = |earlier: &Condition| {
            earlier.code == condition.code && earlier.subject == condition.subject
        };
        if let Subject::Plan(plan) = &condition.subject
            && condition.needs_operator()
            && !before.iter().any(is_same)
        {
            let why = condition.to_string();
            info!(code = condition.code.name(), why, "plan {plan} is waiting");
        }
    }
}
