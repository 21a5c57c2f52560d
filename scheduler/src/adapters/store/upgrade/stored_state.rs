//! Reads the state of an earlier release, together with the entries and targets that its conversion needs.

use etcd_planner::model::state::{STATE_FORMAT, TargetId};
use serde::Deserialize;
use serde_json::Value;

use super::FORMAT_OF_2_0_0;
use super::state::{self, Entries, SaveResult, Targets};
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
        let entries = Entries {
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
