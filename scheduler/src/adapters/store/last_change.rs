//! The options before the last change, so that an operator can go back to them.

use etcd_config::{Change, OptionRow, Options, find_option, option_table};
use etcd_planner::PersistedState;
use etcd_planner::model::state::TargetId;
use serde_json::Value;

use super::{Store, StoreError, option_keys};

/// Each host may keep etcd elsewhere, and no step back changes the binaries.
/// Nor does it change options that this release does not know.
pub(super) fn revertible(options: &Value) -> Value {
    let mut options = option_keys::known(options);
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

fn is_set_at_start(change: &Change) -> bool {
    option_table().any(|row| row.name == change.option && row.change.only_at_start)
}

impl Store {
    /// The options that `update cancel` returns to unless the update has failed, as an options file has them.
    pub(crate) fn options_before(
        &self,
        state: &PersistedState,
    ) -> Result<Option<Value>, StoreError> {
        match &state.previous_targets().before_last_change {
            Some(before) => self.options_to_return(before, state.target()),
            None => Ok(None),
        }
    }

    /// The options file that leads back from the target `current` to the target `earlier`.
    pub(super) fn options_to_return(
        &self,
        earlier: &TargetId,
        current: &TargetId,
    ) -> Result<Option<Value>, StoreError> {
        self.options_file(earlier, &self.changes(earlier, current)?)
    }

    /// The options that were given for a target, and its values of those changed options that only a start of the
    /// scheduler sets.
    fn options_file(
        &self,
        id: &TargetId,
        changes: &[Change],
    ) -> Result<Option<Value>, StoreError> {
        let Some(mut file) = self.given(id)? else {
            return Ok(None);
        };
        let values = self.options(id)?.map(|options| options.to_json());
        for change in changes.iter().filter(|change| is_set_at_start(change)) {
            if let (Some(values), Some((section, key))) =
                (&values, change.option.split_once('.'))
            {
                file[section][key] = values[section][key].clone();
            }
        }
        Ok(Some(file))
    }

    /// The target before the last change of options, once `new` has replaced `old`. `earlier` is that target while `old`
    /// is the current one.
    ///
    /// A rollback does not count as a change. Otherwise, an operator who cancels twice would be where they began.
    pub(crate) fn before_last_change(
        &self,
        earlier: Option<&TargetId>,
        old: &TargetId,
        new: &TargetId,
    ) -> Result<Option<TargetId>, StoreError> {
        let changes = self.changes(old, new)?;
        let (Some(old_options), Some(new_options)) =
            (self.given(old)?, self.options_file(new, &changes)?)
        else {
            return Ok(None);
        };
        // Other binaries come with a package version, which no option takes back.
        if changes.iter().any(names_a_binary) {
            return Ok(None);
        }
        if old_options == new_options {
            return Ok(earlier.cloned());
        }
        let is_rollback = match earlier {
            Some(earlier) => self.options_to_return(earlier, old)? == Some(new_options),
            None => false,
        };
        Ok((!is_rollback).then(|| old.clone()))
    }

    /// The options that an operator has changed between two targets.
    pub(crate) fn changes(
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
        let programs = |id| {
            Ok::<_, StoreError>(
                self.target(id)?
                    .map(|stored| stored.target.final_programs().clone()),
            )
        };
        let has_other_programs = programs(from)? != programs(to)?;
        changes.retain(|change| {
            !change.is_host_specific() || has_other_programs && names_a_binary(change)
        });
        Ok(changes)
    }

    pub(crate) fn options(&self, id: &TargetId) -> Result<Option<Options>, StoreError> {
        Ok(self
            .target(id)?
            .and_then(|stored| option_keys::read(&stored.options).ok()))
    }

    pub(super) fn given(&self, id: &TargetId) -> Result<Option<Value>, StoreError> {
        Ok(self
            .target(id)?
            .and_then(|it| it.given.as_ref().map(revertible)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::adapters::store::StoredTarget;
    use crate::samples;

    /// Options `a`, `b` and `c`, and one target of a release that did not note what was given.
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
        fn check(way: &str, expected: Option<&str>) {
            let directory = tempfile::tempdir().unwrap();
            let store = store_with_targets(&directory);
            let ids: Vec<TargetId> =
                way.split(' ').map(|name| TargetId(name.into())).collect();
            let mut before = None;
            for step in ids.windows(2) {
                before = store
                    .before_last_change(before.as_ref(), &step[0], &step[1])
                    .unwrap();
            }
            assert_eq!(before, expected.map(|name| TargetId(name.into())), "{way}");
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
