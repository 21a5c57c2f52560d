//! Finds the options of a stored target that still have the default of an earlier release.

use etcd_config::{
    Change, KEEP_OPTIONS, NEW_DEFAULTS, NewDefault, OptionRow, Options, find_option,
};

use crate::adapters::store::StoredTarget;

impl StoredTarget {
    /// Whether Cosmos may have filled this option in: packages before 2.0.0 had defaults for `backup.keep_*`.
    pub(crate) fn may_have_package_default(&self, row: &OptionRow) -> bool {
        let (section, key) = row.name.split_once('.').unwrap_or_default();
        self.defaults_revision == 0
            && KEEP_OPTIONS.contains(&row.name)
            && self.options[section][key] == (row.value)(&Options::default()).to_json()
    }

    /// The new defaults that this target predates, unless it has another value than the earlier default.
    fn pending_defaults(&self) -> impl Iterator<Item = &'static NewDefault> {
        NEW_DEFAULTS.iter().filter(|new| {
            let (section, key) = new.option.split_once('.').unwrap_or_default();
            let stored = self.options[section].get(key);
            new.revision > self.defaults_revision
                && stored.is_none_or(|value| *value == new.earlier.to_json())
        })
    }

    /// Whether the option has the default of the release that stored this target, and this release has another one.
    pub(crate) fn has_earlier_default(&self, option: &str) -> bool {
        self.pending_defaults().any(|new| new.option == option)
    }

    /// The new defaults that take effect if `next` follows this target.
    pub(crate) fn new_defaults_in(&self, next: &Options) -> Vec<Change> {
        let defaults = Options::default();
        let changes = self.pending_defaults().filter_map(|new| {
            let row = find_option(new.option)?;
            let to = (row.value)(next);
            (to == (row.value)(&defaults)).then(|| Change {
                option: new.option,
                from: new.earlier.clone(),
                to,
                class: row.change.class,
            })
        });
        changes.collect()
    }
}
