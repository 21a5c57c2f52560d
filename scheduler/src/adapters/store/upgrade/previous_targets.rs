//! Converts the entries `rollback-point` and `last-change`.
//!
//! They were written after the state, so a crash could leave them behind. Each counts only if it is about the current
//! target.

use etcd_config::merged;
use etcd_planner::model::state::{PreviousTargets, TargetId};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::skip_if_damaged;
use crate::adapters::store::last_change::revertible;
use crate::adapters::store::{Entry, Store, StoreError, option_keys};

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct RollbackPoint {
    target: TargetId,
    valid_for: TargetId,
}

/// The options as an options file has them.
#[derive(Deserialize)]
struct LastChange {
    before: Value,
    after: Value,
    /// The earlier values of those changed options that only a start of the scheduler sets.
    before_start: Option<Value>,
}

impl Store {
    pub(super) fn convert_previous_targets(
        &self,
        current: &TargetId,
    ) -> Result<PreviousTargets, StoreError> {
        let point =
            Entry::<Option<RollbackPoint>>::read_or_default(self, "rollback-point")?;
        let point = point.filter(|point| point.valid_for == *current);
        Ok(PreviousTargets {
            rollback_point: point.map(|point| point.target),
            before_last_change: skip_if_damaged(self.find_target_before(current))?,
            is_rollback: false,
        })
    }

    /// The entry has options instead of an ID. Targets are never deleted, so one of them has those options.
    fn find_target_before(
        &self,
        current: &TargetId,
    ) -> Result<Option<TargetId>, StoreError> {
        let Some(change) =
            self.value::<LastChange>("last-change", "the last change of options")?
        else {
            return Ok(None);
        };
        if self.given(current)? != Some(revertible(&change.after)) {
            return Ok(None);
        }
        let mut options = revertible(&change.before);
        if let Some(at_start) = &change.before_start {
            options = merged(options, &option_keys::known(at_start));
        }
        for id in self.targets()? {
            if self.options_to_return(&id, current)?.as_ref() == Some(&options) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }
}
