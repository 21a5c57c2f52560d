//! Finds the options of a stored target that still have the default of an earlier release.

use etcd_config::{
    Change, KEEP_OPTIONS, NEW_DEFAULTS, NewDefault, OptionRow, Options, find_option,
};

use crate::adapters::store::StoredTarget;

impl StoredTarget {
    /// Whether the option's value may come from the DC/OS package rather than from an operator.
    /// Packages before 2.0.0 had defaults for `backup.keep_*`, which Cosmos filled in.
    pub(crate) fn may_have_package_default(&self, row: &OptionRow) -> bool {
        let (section, key) = row.name.split_once('.').unwrap_or_default();
        self.defaults_revision == 0
            && KEEP_OPTIONS.contains(&row.name)
            && self.options[section][key] == (row.value)(&Options::default()).to_json()
    }

    /// Returns the defaults that have changed since this target was stored, for the options that
    /// the target leaves unset or at their earlier default.
    fn pending_defaults(&self) -> impl Iterator<Item = &'static NewDefault> {
        NEW_DEFAULTS.iter().filter(|new| {
            let (section, key) = new.option.split_once('.').unwrap_or_default();
            let stored = self.options[section].get(key);
            new.revision > self.defaults_revision
                && stored.is_none_or(|value| *value == new.previous_default.to_json())
        })
    }

    /// Whether `option` still has the default of the release that stored this target, while this
    /// release has a different default.
    pub(crate) fn has_earlier_default(&self, option: &str) -> bool {
        self.pending_defaults().any(|new| new.option == option)
    }

    /// Returns the changes that result only from new defaults if the options `next` replace this
    /// target.
    pub(crate) fn new_defaults_in(&self, next: &Options) -> Vec<Change> {
        let defaults = Options::default();
        let changes = self.pending_defaults().filter_map(|new| {
            let row = find_option(new.option)?;
            let to = (row.value)(next);
            (to == (row.value)(&defaults)).then(|| Change {
                option: new.option,
                from: new.previous_default.clone(),
                to,
                class: row.change.class,
            })
        });
        changes.collect()
    }
}
