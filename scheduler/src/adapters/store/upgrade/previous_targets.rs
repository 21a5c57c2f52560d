//! Converts the entries `rollback-point` and `last-change` of earlier releases.
//!
//! These entries were written after the state, so a crash could leave them outdated. Each is used
//! only if it refers to the current target.

use etcd_config::merged;
use etcd_planner::model::state::{PreviousTargets, TargetId};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::skip_if_damaged;
use crate::adapters::store::last_change::revertible_options;
use crate::adapters::store::{Entry, Store, StoreError, option_keys};

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct RollbackPoint {
    target: TargetId,
    valid_for: TargetId,
}

/// The entry `last-change`: the options before and after the last change, in the format of an
/// options file.
#[derive(Deserialize)]
struct LastChange {
    before: Value,
    after: Value,
    /// The earlier values of the changed options that can only be set at scheduler startup.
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

    /// Finds the target from before the last change. The entry `last-change` has its options but
    /// not its ID. Targets are never deleted, so the stored targets are searched for one with those
    /// options.
    fn find_target_before(
        &self,
        current: &TargetId,
    ) -> Result<Option<TargetId>, StoreError> {
        let Some(change) =
            self.value::<LastChange>("last-change", "the last change of options")?
        else {
            return Ok(None);
        };
        if self.explicit_options(current)? != Some(revertible_options(&change.after)) {
            return Ok(None);
        }
        let mut options = revertible_options(&change.before);
        if let Some(at_start) = &change.before_start {
            options = merged(options, &option_keys::without_unknown_keys(at_start));
        }
        for id in self.targets()? {
            if self.rollback_options(&id, current)?.as_ref() == Some(&options) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }
}
