//! The options before the last change, so that an operator can go back to them.

use etcd_config::{Change, OptionRow, Options, find_option, merged, option_table};
use etcd_planner::model::state::TargetId;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Store, StoreError, TARGET_LIMIT_BYTES, option_keys};

const LAST_CHANGE_KEY: &str = "last-change";
const WHAT: &str = "the last change of options";

/// Both as an options file has them.
#[derive(Default, Serialize, Deserialize)]
struct LastChange {
    before: Value,
    after: Value,
    /// The earlier values of those changed options that only a start of the scheduler sets.
    #[serde(default)]
    before_start: Option<Value>,
}

/// Each host may keep etcd elsewhere, and no step back changes the binaries.
/// Nor does it change options that this release does not know.
fn revertible(options: &Value) -> Value {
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

/// The values that these options have in a target, as an options file.
fn values(changes: &[&Change], options: &Options) -> Option<Value> {
    let (all, mut file) = (serde_json::to_value(options).ok()?, None::<Value>);
    for (section, key) in changes.iter().filter_map(|it| it.option.split_once('.')) {
        file.get_or_insert_default()[section][key] = all[section][key].clone();
    }
    file
}

impl Store {
    /// The options that somebody had given before the last change led to this target. None if they
    /// are not known, and after the way back.
    ///
    /// # Errors
    ///
    /// When they cannot be read.
    pub(crate) fn options_before(
        &self,
        present: &TargetId,
    ) -> Result<Option<Value>, StoreError> {
        let Some(last) = self.value::<LastChange>(LAST_CHANGE_KEY, WHAT)? else {
            return Ok(None);
        };
        // A crash, or an earlier release, may have left another change unnoted.
        let is_present = self.given(present)? == Some(revertible(&last.after));
        Ok(is_present.then(|| {
            last.before_start
                .iter()
                .map(option_keys::known)
                .fold(revertible(&last.before), |options, at_start| {
                    merged(options, &at_start)
                })
        }))
    }

    /// Notes that the service was brought from one target to another. The way back does not count as
    /// a change. Otherwise, an operator who goes back twice would be where they began.
    ///
    /// # Errors
    ///
    /// When it cannot be written.
    pub(crate) fn note_change(
        &self,
        from: &TargetId,
        to: &TargetId,
    ) -> Result<(), StoreError> {
        let (Some(before), Some(after)) = (self.given(from)?, self.given(to)?) else {
            return Ok(());
        };
        let changes = self.changes(from, to)?;
        let at_start: Vec<_> = changes.iter().filter(|it| is_set_at_start(it)).collect();
        // Other binaries come with a package version, which no option takes back.
        let has_other_binaries = changes.iter().any(names_a_binary);
        if before == after && at_start.is_empty() && !has_other_binaries {
            return Ok(());
        }
        let before_start = self.options(from)?.and_then(|it| values(&at_start, &it));
        let after_start = self.options(to)?.and_then(|it| values(&at_start, &it));
        let is_way_back = self.options_before(from)?
            == Some(after_start.iter().fold(after.clone(), merged));
        let change = match is_way_back || has_other_binaries {
            true => LastChange::default(),
            false => LastChange {
                before,
                after,
                before_start,
            },
        };
        // Two targets are in it.
        self.put_value(LAST_CHANGE_KEY, WHAT, &change, 2 * TARGET_LIMIT_BYTES)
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
            Ok::<_, StoreError>(self.target(id)?.map(|stored| stored.target.program))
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

    fn given(&self, id: &TargetId) -> Result<Option<Value>, StoreError> {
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
            };
            let id = TargetId(name.to_owned());
            store.put_target(&id, &stored).unwrap();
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
            for step in ids.windows(2) {
                store.note_change(&step[0], &step[1]).unwrap();
            }
            let before = store.options_before(ids.last().unwrap()).unwrap();
            assert_eq!(before, expected.map(|name| json!(name)), "{way}");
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

    #[test]
    fn a_change_that_was_not_noted_is_not_skipped() {
        let directory = tempfile::tempdir().unwrap();
        let store = store_with_targets(&directory);
        let [a, b, c] = ["a", "b", "c"].map(|name| TargetId(name.to_owned()));
        store.note_change(&a, &b).unwrap();
        assert_eq!(store.options_before(&c).unwrap(), None);
    }
}
