//! Converts the planner's persisted state from formats 1 to 4. The planner's simulation also
//! compiles this module, so it must not depend on any other part of the scheduler.

mod cluster;
mod format4;
mod repairs;
mod slots;
mod volumes;

use std::collections::BTreeMap;

use etcd_planner::model::state::{PreviousTargets, STATE_FORMAT};
use etcd_planner::{PersistedState, Target};
use serde::Deserialize;
use serde_json::{Value, json};

use self::format4::{Fields, OldState};
pub(crate) use self::volumes::SaveResult;

/// The stored targets, by their IDs.
pub(crate) type Targets = BTreeMap<String, Target>;

/// The parts of the current state that release 1.7.0 kept in separate entries of the state store.
#[derive(Default)]
pub(crate) struct SeparateEntries {
    pub(crate) previous_targets: PreviousTargets,
    pub(crate) retained_volumes: Vec<SaveResult>,
}

/// Converts a state of format 1 to 4 to the current format. `role` is the Mesos role of the
/// service.
pub(crate) fn convert(
    stored: &Value,
    entries: SeparateEntries,
    targets: &Targets,
    role: Option<&str>,
) -> serde_json::Result<PersistedState> {
    let mut old_state = OldState::deserialize(stored)?;
    repairs::apply(&mut old_state, targets, role)?;
    let sources = volumes::VolumeSources {
        replaced: &old_state.replaced,
        unread: old_state.unread_volumes,
        faults: old_state.volume_faults,
        saves: entries.retained_volumes,
    };
    let changed = json!({
        "format": STATE_FORMAT,
        "target": old_state.target,
        "previous_targets": entries.previous_targets,

        "cluster": {
            "state": cluster::convert(&old_state.cluster, old_state.restore.as_ref()),
            "restores": old_state.restores,
        },
        "slots": slots::convert(old_state.pods, &sources),
        "left_volumes": old_state.abandoned.into_iter().map(|former| sources.convert_left_volume(former)).collect::<Value>(),
        "replaced": old_state.replaced.iter().map(volumes::replaced_cluster).collect::<Value>(),
        "staging": old_state.staging.map(|it| merge(it.unchanged, json!({"initial_members": it.founders}))),
    });
    serde_json::from_value(merge(old_state.unchanged, changed))
}

fn merge(mut unchanged: Fields, changed: Value) -> Value {
    if let Value::Object(changed) = changed {
        unchanged.extend(changed);
    }
    Value::Object(unchanged)
}
