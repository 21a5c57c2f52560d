//! Reads the state of an earlier release, together with the entries and targets that its conversion needs.

use etcd_planner::model::overrides::PlanName;
use etcd_planner::model::state::{Goal, STATE_FORMAT, TargetId};
use serde::Deserialize;
use serde_json::{Value, json};

use super::FORMAT_OF_2_0_0;
use super::state::{self, SaveResult, SeparateEntries, Targets};
use crate::adapters::store::{Entry, Store, StoreError, StoredState};

#[derive(Deserialize)]
struct EarlierEntry {
    version: u64,
    record: Value,
}

impl Store {
    pub(in crate::adapters::store) fn convert_state(
        &self,
        json: &[u8],
    ) -> Result<StoredState, StoreError> {
        let what = "the persisted state";
        let damaged = |error| self.damaged(format!("{what} cannot be parsed: {error}"));
        let mut entry: EarlierEntry = self.parse(what, json)?;
        if entry.record["format"] == FORMAT_OF_2_0_0 {
            entry.record["format"] = STATE_FORMAT.into();
            let operations = entry
                .record
                .get_mut("operations")
                .and_then(Value::as_array_mut);
            for goal in operations
                .into_iter()
                .flatten()
                .filter_map(|operation| operation.get_mut("goal"))
            {
                convert_goal(goal);
            }
            return Ok(StoredState {
                version: entry.version,
                state: serde_json::from_value(entry.record).map_err(damaged)?,
            });
        }

        let mut targets = Targets::new();
        for id in self.targets()? {
            if let Some(stored) = self.target(&id)? {
                targets.insert(id.0, stored.target);
            }
        }
        let current = TargetId::deserialize(&entry.record["target"]).map_err(damaged)?;
        let role = self
            .options(&current)?
            .map(|options| options.service.role());
        let entries = SeparateEntries {
            previous_targets: self.convert_previous_targets(&current)?,
            retained_volumes: Entry::<Vec<SaveResult>>::read_or_default(
                self,
                "retained-volumes",
            )?,
        };
        let state = state::convert(&entry.record, entries, &targets, role.as_deref())
            .map_err(damaged)?;

        Ok(StoredState {
            version: entry.version,
            state,
        })
    }
}

/// Converts the goal of an operation of release 2.0.0, which did not always record the operation's
/// subject. The new goal has the meaning that the old one had in that release.
fn convert_goal(goal: &mut Value) {
    let converted = if goal.get("ReplaceHost").is_some() {
        Goal::Plan(PlanName::Recovery)
    } else if goal.get("Announcement").is_some() {
        Goal::Stored
    } else if goal == "PartialRestore" {
        Goal::PrefixRestore { begun_at_ms: None }
    } else {
        return;
    };
    *goal = json!(converted);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_goal_of_release_2_0_0_is_read() {
        for (mut stored, expected) in [
            (
                json!({"ReplaceHost": "10.0.0.3"}),
                Goal::Plan(PlanName::Recovery),
            ),
            (json!({"Announcement": "5f0c"}), Goal::Stored),
            (
                json!("PartialRestore"),
                Goal::PrefixRestore { begun_at_ms: None },
            ),
            (json!("Uninstall"), Goal::Uninstall),
        ] {
            convert_goal(&mut stored);
            assert_eq!(serde_json::from_value::<Goal>(stored).unwrap(), expected);
        }
    }
}
