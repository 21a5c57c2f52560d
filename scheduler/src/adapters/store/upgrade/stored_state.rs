//! Reads the state of an earlier release, together with the targets that its conversion needs.

use etcd_planner::PersistedState;
use serde::Deserialize;
use serde_json::Value;

use super::state::{self, Targets};
use crate::adapters::store::{Store, StoreError, StoredState, StoredTarget, option_keys};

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
        let mut state = state::convert(&entry.record, &targets)
            .map_err(|error| self.damaged(format!("{what} cannot be parsed: {error}")))?;
        if let Some(current) = self.target(&state.target)? {
            add_roles_and_networks(&mut state, &current);
        }
        Ok(StoredState {
            version: entry.version,
            state,
        })
    }
}

/// The first records named neither, since they could not be changed. So they are those of the current target.
fn add_roles_and_networks(state: &mut PersistedState, current: &StoredTarget) {
    let options = option_keys::read(&current.options).ok();
    let slots = state.slots.values_mut();
    let in_use = slots.filter_map(|slot| slot.placement.as_mut());
    let former = state.abandoned.iter_mut().map(|it| &mut it.placement);
    for placement in in_use.chain(former) {
        if placement.role.is_none() {
            placement.role = options.as_ref().map(|options| options.service.role());
        }
        if placement.network.is_none() {
            placement.network = Some(current.target.network.clone());
        }
    }
}
