//! Converts the options in a target of a release before 2.0.0.

use etcd_config::{GivenOptions, Options, merged, option_table};
use serde_json::{Value, json};

use crate::adapters::store::{StoredTarget, option_keys};

/// The options that have moved from the section `scheduler` to `etcd`, with their old and new keys.
const MOVED_OPTIONS: [(&str, &str); 2] = [("etcd_uri", "uri"), ("etcd_sha256", "sha256")];

/// Converts a target that a release before 2.0.0 has stored. A newer target is returned unchanged.
pub(in crate::adapters::store) fn convert_target(
    mut stored: StoredTarget,
) -> StoredTarget {
    if stored.defaults_revision > 0 {
        return stored;
    }
    rename_options(&mut stored.options);
    if let Some(given) = &mut stored.given {
        rename_options(given);
    }
    stored.given = match &stored.given {
        Some(given) => Some(merged(unrecorded_startup_options(&stored, given), given)),
        None => infer_given_options(&stored),
    };
    clear_allow_scale_in(&mut stored);
    stored
}

fn rename_options(options: &mut Value) {
    for (old, new) in MOVED_OPTIONS {
        let scheduler = options.get_mut("scheduler").and_then(Value::as_object_mut);
        let value = scheduler.and_then(|scheduler| scheduler.remove(old));
        let etcd = options.get_mut("etcd").and_then(Value::as_object_mut);
        if let (Some(value), Some(etcd)) = (value, etcd) {
            etcd.entry(new).or_insert(value);
        }
    }
}

/// Returns the etcd source and backup options that differ from their defaults but are missing from
/// `given`. Release 1.0.0 accepted them only at startup, and so did not record them as explicitly
/// set.
fn unrecorded_startup_options(stored: &StoredTarget, given: &Value) -> Value {
    let (mut missing, defaults) = (json!({}), Options::default());
    for row in option_table().filter(|it| it.is_etcd_source() || it.configures_backups())
    {
        let (section, key) = row.name.split_once('.').unwrap_or_default();
        if let Some(value) = stored.options[section].get(key)
            && given[section].get(key).is_none()
            && !stored.has_earlier_default(row.name)
            && *value != (row.value)(&defaults).to_json()
        {
            missing[section][key] = value.clone();
        }
    }
    missing
}

/// Infers the explicitly set options for the earliest targets, which did not record them, from the
/// values that differ from the defaults. Returns `None` if the options cannot be read.
fn infer_given_options(stored: &StoredTarget) -> Option<Value> {
    let options = option_keys::read(&stored.options).ok()?;
    let given = GivenOptions::beside_defaults(&options)
        .only(|row| !row.change.only_at_start && !stored.has_earlier_default(row.name));
    Some(given.to_json())
}

/// Clears `service.allow_scale_in`. It applies only to the change that sets it, but earlier
/// releases stored it.
fn clear_allow_scale_in(stored: &mut StoredTarget) {
    if let Some(value) = stored.options.pointer_mut("/service/allow_scale_in") {
        *value = json!(false);
    }
    if let Some(given) = &mut stored.given
        && let Some(Value::Object(service)) = given.get_mut("service")
    {
        service.remove("allow_scale_in");
    }
}
