//! Reads a record of formats 1 to 4. The steps that need no options are the planner's.

use std::collections::BTreeMap;

use etcd_planner::Record;
use etcd_planner::model::record::upgrade::{self, EarlierSeats};
use serde::Deserialize;

use crate::adapters::store::{
    Store, StoreError, StoredRecord, StoredTarget, option_keys,
};

#[derive(Deserialize)]
struct Earlier {
    record: EarlierSeats,
}

impl Store {
    pub(in crate::adapters::store) fn convert_record(
        &self,
        json: &[u8],
    ) -> Result<StoredRecord, StoreError> {
        let what = "the persisted state";
        let mut stored: StoredRecord = self.parse(what, json)?;
        let earlier: Earlier = self.parse(what, json)?;
        let record = &mut stored.record;
        record.seats = earlier.record.into();

        let launches = record
            .seats
            .values()
            .filter_map(|seat| seat.launch.as_ref());
        let mut targets = BTreeMap::new();
        for id in launches
            .map(|launch| &launch.target)
            .chain([&record.target])
        {
            if let Some(stored) = self.target(id)? {
                targets.insert(id.clone(), stored.target);
            }
        }
        upgrade::convert(record, &targets);
        if let Some(current) = self.target(&record.target)? {
            add_roles_and_networks(record, &current);
        }
        Ok(stored)
    }
}

/// The first records named neither, since they could not be changed. So they are those of the current target.
fn add_roles_and_networks(record: &mut Record, current: &StoredTarget) {
    let options = option_keys::read(&current.options).ok();
    let seats = record.seats.values_mut();
    let in_use = seats.filter_map(|seat| seat.placement.as_mut());
    let former = record.abandoned.iter_mut().map(|it| &mut it.placement);
    for placement in in_use.chain(former) {
        if placement.role.is_none() {
            placement.role = options.as_ref().map(|options| options.service.role());
        }
        if placement.network.is_none() {
            placement.network = Some(current.target.network.clone());
        }
    }
}
