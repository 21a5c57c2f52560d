//! Converts the entry `retained-volumes`.

use std::collections::BTreeSet;

use etcd_launch::SupersededIdentity;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// How the save of a retained volume has ended.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SaveResult {
    reservation_id: String,
    /// If the volume has other former members now, one of them has used it since the save.
    former_members: BTreeSet<SupersededIdentity>,
    outcome: Outcome,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Empty,
    Saved(Vec<Backup>),
    Failed(String),
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Backup {
    id: String,
    is_database_only: bool,
}

/// The results that still describe a retained volume of this stored state.
pub(super) fn convert(results: Vec<SaveResult>, state: &Value) -> Value {
    let is_current = |result: &SaveResult| {
        let mut volumes = state["abandoned"].as_array().into_iter().flatten();
        volumes.any(|volume| {
            let former_members =
                BTreeSet::deserialize(&volume["superseded"]).unwrap_or_default();
            volume["placement"]["reservation_id"] == result.reservation_id
                && former_members == result.former_members
        })
    };
    let saves = results.into_iter().filter(is_current).map(|result| {
        let save = match result.outcome {
            Outcome::Empty => json!("Empty"),
            Outcome::Saved(backups) => json!({"Stored": backups}),
            Outcome::Failed(cause) => json!({"Failed": cause}),
        };
        (result.reservation_id, save)
    });
    saves.collect()
}
