//! The last target that all members ran, to which `update cancel` returns after a failed update.

use etcd_planner::model::state::TargetId;
use serde::{Deserialize, Serialize};

use super::{Entry, Store, StoreError};

const KEY: &str = "rollback-point";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct RollbackPoint {
    target: TargetId,
    /// The entry holds only while this is the current target. After a crash, or under an earlier release, the target
    /// may have changed without it.
    valid_for: TargetId,
}

impl Store {
    /// The last target that all members ran before `current`, if that is known.
    pub(crate) fn rollback_point(
        &self,
        current: &TargetId,
    ) -> Result<Option<TargetId>, StoreError> {
        match Entry::<Option<RollbackPoint>>::read(self, KEY) {
            Ok(Some(point)) if point.valid_for == *current => Ok(Some(point.target)),
            Ok(_) | Err(StoreError::Damaged { .. } | StoreError::Newer { .. }) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    pub(crate) fn put_rollback_point(
        &self,
        current: &TargetId,
        target: &TargetId,
    ) -> Result<(), StoreError> {
        let point = RollbackPoint {
            target: target.clone(),
            valid_for: current.clone(),
        };
        Entry::write(self, KEY, &Some(point))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_of_format_1_holds_only_for_its_target() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        let [a, b, c] = ["a", "b", "c"].map(|id| TargetId(id.to_owned()));
        let sample = r#"{"format":1,"value":{"target":"a","valid_for":"b"}}"#;
        store.put_sample(KEY, sample);
        assert_eq!(store.rollback_point(&b).unwrap(), Some(a));
        assert_eq!(store.rollback_point(&c).unwrap(), None);
        store.put_sample(KEY, r#"{"format":2}"#);
        assert_eq!(store.rollback_point(&b).unwrap(), None);
    }
}
