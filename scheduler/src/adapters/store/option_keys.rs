//! Reads stored options. Keys that this release does not know are ignored, so that a single unknown
//! key does not make all options unreadable.

use etcd_config::load::Origin;
use etcd_config::{GivenOptions, Options, find_option, option_table};
use serde_json::{Value, json};

use super::StoredTarget;

/// Returns an options document without the keys that this release does not know. Malformed parts
/// are kept, so that parsing the result fails.
pub(crate) fn without_unknown_keys(document: &Value) -> Value {
    let Value::Object(sections) = document else {
        return document.clone();
    };
    let mut known = json!({});
    for (section, body) in sections {
        let prefix = format!("{section}.");
        if !option_table().any(|row| row.name.starts_with(&prefix)) {
            continue;
        }
        let Value::Object(options) = body else {
            known[section] = body.clone();
            continue;
        };
        for (key, value) in options {
            if find_option(&format!("{prefix}{key}")).is_some() {
                known[section][key] = value.clone();
            }
        }
    }
    known
}

/// Parses the stored options of a target, and ignores unknown keys.
pub(crate) fn read(options: &Value) -> serde_json::Result<Options> {
    let known = without_unknown_keys(options);
    // Without any known key, every option would get its default, regardless of what the members run
    // with.
    if known.as_object().is_none_or(serde_json::Map::is_empty) {
        return Err(serde::de::Error::custom("no stored option is known"));
    }
    Options::from_json(known)
}

impl StoredTarget {
    /// Returns the options that were set explicitly for this target, or an empty set if they cannot
    /// be read.
    pub(crate) fn given_options(&self) -> GivenOptions {
        let given = self.given.as_ref().and_then(|given| {
            let text = without_unknown_keys(given).to_string();
            GivenOptions::parse(text.as_bytes(), &Origin::Stored).ok()
        });
        given.unwrap_or_default()
    }
}
