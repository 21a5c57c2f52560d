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

use self::format4::{Fields, Record};
pub(crate) use self::volumes::SaveResult;

/// The stored targets, by their IDs.
pub(crate) type Targets = BTreeMap<String, Target>;

/// The parts of the current state that release 1.7.0 kept in separate entries of the state store.
#[derive(Default)]
pub(crate) struct Entries {
    pub(crate) previous_targets: PreviousTargets,
    pub(crate) retained_volumes: Vec<SaveResult>,
}

/// Converts a state of format 1 to 4 to the current format. `role` is the Mesos role of the
/// service.
pub(crate) fn convert(
    stored: &Value,
    entries: Entries,
    targets: &Targets,
    role: Option<&str>,
) -> serde_json::Result<PersistedState> {
    let mut record = Record::deserialize(stored)?;
    repairs::apply(&mut record, targets, role)?;
    let sources = volumes::Sources {
        replaced: &record.replaced,
        unread: record.unread_volumes,
        faults: record.volume_faults,
        saves: entries.retained_volumes,
    };
    let changed = json!({
        "format": STATE_FORMAT,
        "target": record.target,
        "previous_targets": entries.previous_targets,

        "cluster": {
            "state": cluster::convert(&record.cluster, record.restore.as_ref()),
            "restores": record.restores,
        },
        "slots": slots::convert(record.pods, &sources),
        "left_volumes": record.abandoned.into_iter().map(|former| sources.left(former)).collect::<Value>(),
        "replaced": record.replaced.iter().map(volumes::replaced_cluster).collect::<Value>(),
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
