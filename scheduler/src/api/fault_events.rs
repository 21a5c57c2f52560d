//! Adds events to the event log for the faults that the scheduler's components find. The event loop
//! does the same for the planner's faults.

use std::time::Duration;

use super::ApiState;
use crate::state::clock;
use crate::telemetry::events::faults::Faults;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Periodically adds events for changes in the components' faults. Runs for as long as the
/// scheduler does.
pub(crate) async fn log_component_faults(state: ApiState) {
    let mut faults = Faults::default();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        log_fault_changes(&state, &mut faults);
    }
}

pub(crate) fn log_fault_changes(state: &ApiState, faults: &mut Faults) {
    let published = state.published();
    let mut component_conditions = state.status_of(&published).conditions;
    component_conditions.retain(|condition| {
        let mut planner_conditions = published.status.conditions.iter();
        !planner_conditions.any(|other| {
            (other.code, &other.subject) == (condition.code, &condition.subject)
        })
    });
    state.events.add(
        faults.update_with(&component_conditions, &published),
        clock::now(),
    );
}
