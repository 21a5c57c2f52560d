//! Options as the store has them, also as earlier releases wrote them.

use etcd_config::load::{LoadErrors, Origin};
use etcd_config::{ChangeClass, DEFAULTS_REVISION, GivenOptions, OptionRow, Options};
use etcd_planner::Record;
use etcd_planner::programs::Programs;
use etcd_planner::record::TargetId;
use serde_json::Value;

use crate::adapters::store::{Store, StoreError, StoredTarget, option_keys};
use crate::controllers::options::target::target;

/// The others are about the process, and always come from its start.
pub(super) fn is_about_the_service(row: &OptionRow) -> bool {
    !row.change.only_at_start
}

/// Lets a change reduce the number of members. It counts for the change that it comes with, and
/// is not stored.
pub(super) const PERMISSION: &str = "service.allow_scale_in";

fn without_permission(
    mut options: Options,
    given: &GivenOptions,
) -> (Options, GivenOptions) {
    options.service.allow_scale_in = false;
    (options, given.only(|row| row.name != PERMISSION))
}

/// Gives every pod the recipe of its last launch. Records of earlier releases lack it,
/// and without it all members would be restarted.
pub(super) fn name_recipes(record: &mut Record, store: &Store) -> Result<(), StoreError> {
    for pod in record
        .seats
        .values_mut()
        .filter(|pod| pod.wish.recipe.is_none())
    {
        if let Some(launch) = &pod.launch
            && let Some(stored) = store.target(&launch.target)?
        {
            pod.wish.recipe = Some(stored.target.recipe(stored.target.tls));
        }
    }
    Ok(())
}

/// Stored options in a process that was started with others, with the programs that
/// go with the stored ones.
pub(super) fn without_new_programs(stored: &Options, started: &Options) -> Options {
    stored.with(started, |row| {
        row.change.only_at_start && row.change.class == ChangeClass::Scheduler
    })
}

/// The options of a stored target, and which of them were given. None if this release
/// cannot read them.
pub(super) fn options_of(stored: &StoredTarget) -> Option<(Options, GivenOptions)> {
    let options = option_keys::read(&stored.options).ok()?;
    let given = match &stored.given {
        Some(given) => read_given(&stored.completing(given)).ok()?,
        None => GivenOptions::beside_defaults(&options).only(|row| {
            is_about_the_service(row) && !stored.has_earlier_default(row.name)
        }),
    };
    // Earlier releases have stored it.
    Some(without_permission(options, &given))
}

/// Reads the keys that this release knows.
pub(super) fn read_given(given: &Value) -> Result<GivenOptions, LoadErrors> {
    GivenOptions::parse(
        option_keys::known(given).to_string().as_bytes(),
        &Origin::Stored,
    )
}

/// Options that earlier releases do not know. One before 1.6.0 drops all stored options if it finds one of them.
const NEW: [(&str, &str); 17] = [
    ("etcd", "reclaim_history"),
    ("scheduler", "mesos_certificate"),
    ("scheduler", "mesos_key"),
    ("etcd", "extra_flags"),
    ("etcd", "metrics_port"),
    ("etcd", "defragment_schedule"),
    ("scheduler", "cpus"),
    ("scheduler", "mem"),
    ("scheduler", "disk"),
    ("etcd", "tls_extra_names"),
    ("scheduler", "standby"),
    ("service", "replace_framework"),
    ("backup", "take_over"),
    ("backup", "continuous"),
    ("backup", "continuous_window"),
    ("etcd", "max_request_bytes"),
    ("etcd", "max_txn_ops"),
];

/// Leaves out new options that have their defaults, so that operators can go back.
fn for_the_release_before(mut options: Value) -> Value {
    let defaults = Options::default().to_json();
    for (section, key) in NEW {
        if let Some(Value::Object(options)) = options.get_mut(section)
            && options.get(key) == Some(&defaults[section][key])
        {
            options.remove(key);
        }
    }
    options
}

/// Stored options, with those that were left out.
#[must_use]
pub fn in_full(stored: &Value) -> Value {
    etcd_config::merged(Options::default().to_json(), stored)
}

pub(super) fn stored_target(
    options: &Options,
    given: &GivenOptions,
    programs: Programs,
) -> StoredTarget {
    let (options, given) = without_permission(options.clone(), given);
    StoredTarget {
        target: target(&options, programs),
        options: for_the_release_before(options.to_json()),
        given: Some(for_the_release_before(given.to_json())),
        defaults_revision: DEFAULTS_REVISION,
    }
}

pub(super) fn store_target(
    store: &Store,
    options: &Options,
    given: &GivenOptions,
    programs: Programs,
    previous: Option<&StoredTarget>,
) -> Result<(TargetId, StoredTarget), StoreError> {
    let mut stored = stored_target(options, given, programs);
    if let Some(previous) = previous {
        stored = stored.with_unknown_options_of(previous);
    }
    let id = stored.id();
    store.put_target(&id, &stored)?;
    Ok((id, stored))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_release_before_knows_every_stored_option() {
        let known: Vec<&str> =
            include_str!("../../../../tests/samples/options_of_0_3_0.txt")
                .split_whitespace()
                .collect();
        let unknown = |options: &Options| -> Vec<String> {
            // DC/OS gives every option.
            let given = read_given(&options.to_json()).unwrap();
            let stored = stored_target(options, &given, crate::samples::target().program);
            assert_eq!(in_full(&stored.options), options.to_json());
            assert_eq!(&options_of(&stored).unwrap().0, options);
            let both = etcd_config::merged(stored.options, &json!(stored.given));
            let names = both
                .as_object()
                .unwrap()
                .iter()
                .flat_map(|(section, keys)| {
                    let keys = keys.as_object().unwrap().keys();
                    keys.map(move |key| format!("{section}.{key}"))
                });
            names
                .filter(|name| !known.contains(&name.as_str()))
                .collect()
        };
        let mut options = crate::samples::options();
        assert_eq!(unknown(&options), [""; 0], "add them to NEW");
        options.etcd.max_txn_ops = 1024;
        assert_eq!(unknown(&options), ["etcd.max_txn_ops"]);
    }
}
