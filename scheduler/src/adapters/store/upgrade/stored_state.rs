//! Reads the state of an earlier release, together with the targets that its conversion needs.

use etcd_planner::model::state::TargetId;
use serde::Deserialize;
use serde_json::Value;

use super::state::{self, Targets};
use crate::adapters::store::{Store, StoreError, StoredState};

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
        let entry: EarlierEntry = self.parse(what, json)?;
        let mut targets = Targets::new();
        for id in self.targets()? {
            if let Some(stored) = self.target(&id)? {
                targets.insert(id.0, stored.target);
            }
        }
        let current = TargetId::deserialize(&entry.record["target"]).ok();
        let options = current.map(|id| self.options(&id)).transpose()?.flatten();
        let role = options.map(|options| options.service.role());
        let state = state::convert(&entry.record, &targets, role.as_deref())
            .map_err(|error| self.damaged(format!("{what} cannot be parsed: {error}")))?;

        Ok(StoredState {
            version: entry.version,
            state,
        })
    }
}
