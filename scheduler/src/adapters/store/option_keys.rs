//! Separates the stored options that this release knows from those that another release has written.

use etcd_config::{Options, find_option, merged, option_table};
use serde_json::{Value, json};

use super::StoredTarget;

/// Options of the section `scheduler` that have moved: their old key, their new section and their new key.
const RENAMED: [(&str, &str, &str); 2] = [
    ("etcd_uri", "etcd", "uri"),
    ("etcd_sha256", "etcd", "sha256"),
];

/// Stored options, as this release names them.
pub(crate) fn under_new_names(mut options: Value) -> Value {
    for (old, section, new) in RENAMED {
        let scheduler = options.get_mut("scheduler").and_then(Value::as_object_mut);
        let value = scheduler.and_then(|scheduler| scheduler.remove(old));
        let section = options.get_mut(section).and_then(Value::as_object_mut);
        if let (Some(value), Some(section)) = (value, section) {
            section.entry(new).or_insert(value);
        }
    }
    options
}

/// Splits an options document into its known and its unknown keys. What is malformed counts as known, so that reading
/// it fails.
fn partition(document: &Value) -> (Value, Value) {
    let (mut known, mut unknown) = (json!({}), json!({}));
    let Value::Object(sections) = under_new_names(document.clone()) else {
        return (document.clone(), unknown);
    };
    for (section, body) in sections {
        let prefix = format!("{section}.");
        if !option_table().any(|row| row.name.starts_with(&prefix)) {
            unknown[&section] = body;
        } else if let Value::Object(options) = body {
            for (key, value) in options {
                if find_option(&format!("{prefix}{key}")).is_some() {
                    known[&section][key] = value;
                } else {
                    unknown[&section][key] = value;
                }
            }
        } else {
            known[&section] = body;
        }
    }
    (known, unknown)
}

/// An options document without the keys that this release does not know.
pub(crate) fn known(document: &Value) -> Value {
    partition(document).0
}

/// The keys of an options document that this release does not know, with their values.
pub(crate) fn unknown(document: &Value) -> Value {
    partition(document).1
}

/// Reads the known keys of a target's options.
pub(crate) fn read(options: &Value) -> serde_json::Result<Options> {
    let known = known(options);
    // All options would get their defaults, whatever the members run with.
    if known.as_object().is_none_or(serde_json::Map::is_empty) {
        return Err(serde::de::Error::custom("no stored option is known"));
    }
    Options::from_json(known)
}

impl StoredTarget {
    /// The dotted names of its options that this release does not know.
    pub(crate) fn unknown_options(&self) -> Vec<String> {
        let mut all = unknown(&self.options);
        if let Some(given) = &self.given {
            all = merged(all, &unknown(given));
        }
        let mut names = Vec::new();
        for (section, body) in all.as_object().into_iter().flatten() {
            match body.as_object() {
                Some(options) => {
                    names.extend(options.keys().map(|key| format!("{section}.{key}")))
                }
                None => names.push(section.clone()),
            }
        }
        names
    }

    /// Carries over the unknown options of the previous target, for the release that knows them.
    pub(crate) fn with_unknown_options_of(mut self, previous: &StoredTarget) -> Self {
        self.options = merged(self.options, &unknown(&previous.options));
        if let Some(previous) = &previous.given {
            self.given = self.given.map(|given| merged(given, &unknown(previous)));
        }
        self
    }
}
