//! Finds the options that were in effect before the last change, so that an operator can roll back
//! to them.

use etcd_config::{Change, OptionRow, Options, find_option, option_table};
use etcd_planner::PersistedState;
use etcd_planner::model::state::TargetId;
use serde_json::Value;

use super::{Store, StoreError, option_keys};

/// Returns the part of `options` that a rollback may change. It omits options that this release
/// does not know, and `scheduler.etcd_dir`, since that path may differ between hosts and a rollback
/// never changes the binaries.
pub(super) fn revertible_options(options: &Value) -> Value {
    let mut options = option_keys::without_unknown_keys(options);
    if let Some(Value::Object(scheduler)) = options.get_mut("scheduler") {
        scheduler.remove("etcd_dir");
    }
    if let Value::Object(sections) = &mut options {
        sections
            .retain(|_, section| section.as_object().is_none_or(|keys| !keys.is_empty()));
    }
    options
}

fn names_a_binary(change: &Change) -> bool {
    find_option(change.option).is_some_and(OptionRow::names_a_binary)
}

fn is_startup_only(change: &Change) -> bool {
    option_table().any(|row| row.name == change.option && row.change.only_at_start)
}

impl Store {
    /// Returns the options that `update cancel` restores if the update has not failed, in the
    /// format of an options file.
    pub(crate) fn options_before_last_change(
        &self,
        state: &PersistedState,
    ) -> Result<Option<Value>, StoreError> {
        match &state.previous_targets().before_last_change {
            Some(before) => self.rollback_options(before, state.target()),
            None => Ok(None),
        }
    }

    /// Returns the options file that rolls back from the target `current` to the target `earlier`.
    pub(super) fn rollback_options(
        &self,
        earlier: &TargetId,
        current: &TargetId,
    ) -> Result<Option<Value>, StoreError> {
        self.options_file(earlier, &self.option_changes(earlier, current)?)
    }

    /// Builds an options file from the options that were set explicitly for the target `id`. Each
    /// option in `changes` that can only be set at scheduler startup is added with its value in
    /// that target.
    fn options_file(
        &self,
        id: &TargetId,
        changes: &[Change],
    ) -> Result<Option<Value>, StoreError> {
        let Some(mut file) = self.explicit_options(id)? else {
            return Ok(None);
        };
        let values = self.options(id)?.map(|options| options.to_json());
        for change in changes.iter().filter(|change| is_startup_only(change)) {
            if let (Some(values), Some((section, key))) =
                (&values, change.option.split_once('.'))
            {
                file[section][key] = values[section][key].clone();
            }
        }
        Ok(Some(file))
    }

    /// Returns the target that `update cancel` should restore once `new` has replaced `old`, or
    /// `None` if there is nothing to roll back to. `earlier` is the corresponding target while
    /// `old` is current.
    ///
    /// A rollback does not count as a change. Otherwise, a second `update cancel` would undo the
    /// first.
    pub(crate) fn target_before_last_change(
        &self,
        earlier: Option<&TargetId>,
        old: &TargetId,
        new: &TargetId,
    ) -> Result<Option<TargetId>, StoreError> {
        let changes = self.option_changes(old, new)?;
        let (Some(old_options), Some(new_options)) = (
            self.explicit_options(old)?,
            self.options_file(new, &changes)?,
        ) else {
            return Ok(None);
        };
        // New binaries come with a package version, which restoring the options cannot roll back.
        if changes.iter().any(names_a_binary) {
            return Ok(None);
        }
        if old_options == new_options {
            return Ok(earlier.cloned());
        }
        let is_rollback = match earlier {
            Some(earlier) => self.rollback_options(earlier, old)? == Some(new_options),
            None => false,
        };
        Ok((!is_rollback).then(|| old.clone()))
    }

    /// Returns the options that an operator has changed between two targets.
    pub(crate) fn option_changes(
        &self,
        from: &TargetId,
        to: &TargetId,
    ) -> Result<Vec<Change>, StoreError> {
        let (Some(old), Some(new)) = (self.options(from)?, self.options(to)?) else {
            return Ok(Vec::new());
        };
        let mut changes = etcd_config::changes(&old, &new);
        if let Some(stored) = self.target(from)? {
            let defaults = stored.new_defaults_in(&new);
            changes.retain(|change| !defaults.contains(change));
        }
        let binaries = |id| {
            Ok::<_, StoreError>(
                self.target(id)?
                    .map(|stored| stored.target.final_binaries().clone()),
            )
        };
        let has_other_binaries = binaries(from)? != binaries(to)?;
        changes.retain(|change| {
            !change.is_host_specific() || has_other_binaries && names_a_binary(change)
        });
        Ok(changes)
    }

    pub(crate) fn options(&self, id: &TargetId) -> Result<Option<Options>, StoreError> {
        Ok(self
            .target(id)?
            .and_then(|stored| option_keys::read(&stored.options).ok()))
    }

    pub(super) fn explicit_options(
        &self,
        id: &TargetId,
    ) -> Result<Option<Value>, StoreError> {
        Ok(self
            .target(id)?
            .and_then(|it| it.given.as_ref().map(revertible_options)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::adapters::store::StoredTarget;
    use crate::samples;

    /// Creates a store with the targets `a`, `b` and `c`, and the target `old` from a release that
    /// did not record which options were set explicitly.
    fn store_with_targets(directory: &tempfile::TempDir) -> Store {
        let store = Store::open(directory.path()).unwrap();
        for name in ["a", "b", "c", "old"] {
            let stored = StoredTarget {
                target: samples::target(),
                options: json!({}),
                given: (name != "old").then(|| json!(name)),
                defaults_revision: 0,
                etcd_choice: None,
            };
            let id = TargetId(name.to_owned());
            store.put_sample_target(&id, &stored).unwrap();
        }
        store
    }

    #[test]
    fn one_step_back_and_no_further() {
        #[track_caller]
        fn check(target_sequence: &str, expected: Option<&str>) {
            let directory = tempfile::tempdir().unwrap();
            let store = store_with_targets(&directory);
            let ids: Vec<TargetId> = target_sequence
                .split(' ')
                .map(|name| TargetId(name.into()))
                .collect();
            let mut before = None;
            for step in ids.windows(2) {
                before = store
                    .target_before_last_change(before.as_ref(), &step[0], &step[1])
                    .unwrap();
            }
            assert_eq!(
                before,
                expected.map(|name| TargetId(name.into())),
                "{target_sequence}"
            );
        }
        check("a", None);
        check("a b", Some("a"));
        check("a b b", Some("a"));
        check("a b c", Some("b"));
        check("a b a", None);
        check("a b a b", Some("a"));
        check("a b a c", Some("a"));
        check("a b c b", None);
        check("old b", None);
    }
}
