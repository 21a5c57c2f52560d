//! Converts the planner's state from formats 1 to 4. The planner's simulation includes this module, so it uses nothing
//! else of the scheduler.

mod cluster;
mod format4;
mod repairs;
mod slots;
mod volume_saves;

use std::collections::BTreeMap;

use etcd_planner::model::state::{PreviousTargets, STATE_FORMAT};
use etcd_planner::{PersistedState, Target};
use serde::Deserialize;
use serde_json::{Value, json};

use self::format4::{Fields, Record};
pub(crate) use self::volume_saves::SaveResult;

/// The stored targets, by their IDs.
pub(crate) type Targets = BTreeMap<String, Target>;

/// What 1.7.0 has stored in entries of their own.
#[derive(Default)]
pub(crate) struct Entries {
    pub(crate) previous_targets: PreviousTargets,
    pub(crate) retained_volumes: Vec<SaveResult>,
}

/// The state in the current format. `role` is the Mesos role of the service.
pub(crate) fn convert(
    stored: &Value,
    entries: Entries,
    targets: &Targets,
    role: Option<&str>,
) -> serde_json::Result<PersistedState> {
    let mut record = Record::deserialize(stored)?;
    repairs::apply(&mut record, targets, role)?;
    let changed = json!({
        "format": STATE_FORMAT,
        "target": record.target,
        "previous_targets": entries.previous_targets,
        "volume_saves": volume_saves::convert(entries.retained_volumes, stored),
        "cluster": {
            "state": cluster::convert(&record.cluster, record.restore.as_ref()),
            "restores": record.restores,
        },
        "slots": slots::convert(record.pods),
        "abandoned": record.abandoned.into_iter().map(slots::abandoned).collect::<Value>(),
        "staging": record.staging.map(|it| merge(it.unchanged, json!({"initial_members": it.founders}))),
    });
    serde_json::from_value(merge(record.unchanged, changed))
}

fn merge(mut unchanged: Fields, changed: Value) -> Value {
    if let Value::Object(changed) = changed {
        unchanged.extend(changed);
    }
    Value::Object(unchanged)
}
