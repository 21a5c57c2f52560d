//! Recovers from the removal of the framework. Mesos has killed the tasks, but keeps reservations and volumes.

use etcd_planner::Event;
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observed::TaskEnd;
use etcd_planner::model::offer::FrameworkId;

use crate::adapters::store::{Store, StoreError};
use crate::controllers::options::startup::InitialState;
use crate::state::clock;

/// Gives the service a new framework ID, if Mesos has refused the current ID as removed and the
/// operator has confirmed that ID in `service.replace_framework`.
pub(super) fn replace_framework(
    store: &Store,
    initial_state: &mut InitialState,
) -> Result<(), StoreError> {
    let model = &mut initial_state.model;
    let confirmed_id = initial_state
        .options
        .service
        .replace_framework
        .clone()
        .map(FrameworkId);
    let names_current_framework =
        confirmed_id.is_some() && confirmed_id.as_ref() == model.state.framework_id();
    if !names_current_framework || confirmed_id != store.removed_framework()? {
        return Ok(());
    }
    let launches = model
        .state
        .slots()
        .values()
        .filter_map(|slot| slot.running());
    let terminal_statuses: Vec<_> = launches
        .map(|launch| TaskStatus {
            task_id: launch.task_id.clone(),
            agent_id: Some(launch.agent_id.clone()),
            verdict: TaskVerdict::Over(TaskEnd::Gone),
            words: "Mesos removed the framework".to_owned(),
            report: None,
        })
        .collect();
    for status in terminal_statuses {
        model.apply(Event::TaskStatus(status), clock::monotonic());
    }
    let state = &mut model.state;
    state.replace_framework(FrameworkId(uuid::Uuid::new_v4().to_string()));
    initial_state.version = store.save(state, initial_state.version)?;
    Ok(())
}
