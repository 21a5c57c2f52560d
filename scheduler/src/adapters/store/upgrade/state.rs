//! Reads a state of formats 1 to 4. The steps that need no options are the planner's.

use std::collections::BTreeMap;

use etcd_planner::PersistedState;
use etcd_planner::model::state::upgrade::{self, EarlierSlots};
use serde::Deserialize;

use crate::adapters::store::{Store, StoreError, StoredState, StoredTarget, option_keys};

#[derive(Deserialize)]
struct Earlier {
    #[serde(rename = "record")]
    state: EarlierSlots,
}

impl Store {
    pub(in crate::adapters::store) fn convert_state(
        &self,
        json: &[u8],
    ) -> Result<StoredState, StoreError> {
        let what = "the persisted state";
        let mut stored: StoredState = self.parse(what, json)?;
        let earlier: Earlier = self.parse(what, json)?;
        let state = &mut stored.state;
        state.slots = earlier.state.into();

        let launches = state.slots.values().filter_map(|slot| slot.launch.as_ref());
        let mut targets = BTreeMap::new();
        for id in launches.map(|launch| &launch.target).chain([&state.target]) {
            if let Some(stored) = self.target(id)? {
                targets.insert(id.clone(), stored.target);
            }
        }
        upgrade::convert(state, &targets);
        if let Some(current) = self.target(&state.target)? {
            add_roles_and_networks(state, &current);
        }
        Ok(stored)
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
