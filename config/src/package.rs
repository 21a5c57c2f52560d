//! The options that the DC/OS package keeps to itself.

use crate::{KEEP_OPTIONS, OptionRow, PROTECTIONS};

/// Options that the Marathon app sets: an operator cannot know them before the scheduler
/// runs.
const SET_BY_THE_APP: [&str; 17] = [
    "scheduler.client_ca",
    // Files of the operator do not follow the scheduler to another host.
    "scheduler.ca_key_file",
    // Admin Router speaks to the scheduler inside the cluster.
    "scheduler.tls_certificate",
    "scheduler.tls_key",
    "scheduler.programs_listen",
    "scheduler.listen",
    "scheduler.advertise_url",
    "scheduler.state_dir",
    "scheduler.token_file",
    // Marathon starts another scheduler by itself.
    "scheduler.standby",
    "scheduler.mesos_credential",
    "scheduler.mesos_certificate",
    "scheduler.mesos_key",
    "scheduler.executor",
    "scheduler.executor_uri",
    "scheduler.executor_sha256",
    "scheduler.etcd_dir",
];

/// The option that only Marathon gets, and the scheduler does not. Cosmos escapes every string, so the app's `constraints`
/// need an array in the schema. It prints an array with quotes, so no environment variable can have the same value.
pub const SCHEDULER_CONSTRAINTS: &str = "scheduler.placement_constraint";

/// The package's default of `scheduler.dcos_url`: Admin Router, as agents reach it.
pub const PACKAGE_DCOS_URL: &str = "http://master.mesos";

impl OptionRow {
    /// Whether an operator of the DC/OS package cannot set it.
    #[must_use]
    pub fn is_set_by_package(&self) -> bool {
        SET_BY_THE_APP.contains(&self.name)
    }

    /// Whether the package's schema has a default for it. Cosmos fills that in, and the scheduler then cannot tell
    /// whether an operator has given the option.
    #[must_use]
    pub fn has_package_default(&self) -> bool {
        !PROTECTIONS.contains(&self.name) && !KEEP_OPTIONS.contains(&self.name)
    }
}

/// An options file as the package's schema takes it: lists, the members' constraints and unset values as strings,
/// and words in the schema's spelling. An option that is wrong stays as it is.
#[cfg(feature = "load")]
#[must_use]
pub fn for_package(file: &serde_json::Value) -> serde_json::Value {
    use serde_json::{Value, json};

    use crate::GivenOptions;
    use crate::load::Origin;

    let mut file = file.clone();
    for (section, options) in file.as_object_mut().into_iter().flatten() {
        for (key, value) in options.as_object_mut().into_iter().flatten() {
            let alone = json!({section: {key: value}}).to_string();
            let Ok(given) = GivenOptions::parse(alone.as_bytes(), &Origin::Request)
            else {
                continue;
            };
            *value = match given.to_json()[section][key].take() {
                Value::Null => json!(""),
                Value::Array(items) => {
                    let items: Vec<&str> =
                        items.iter().filter_map(Value::as_str).collect();
                    json!(items.join(","))
                }
                Value::String(text)
                    if format!("{section}.{key}") == SCHEDULER_CONSTRAINTS =>
                {
                    serde_json::from_str(&text).unwrap_or(Value::String(text))
                }
                canonical => canonical,
            };
        }
    }
    file
}

#[cfg(all(test, feature = "load"))]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn options_get_the_types_and_spellings_of_the_schema() {
        let file = json!({
            "backup": {"schedule": 86400, "store": null},
            "node": {"count": 5, "placement_constraint": [["hostname", "UNIQUE"]], "new": 1},
            "scheduler": {"masters": ["a:1", "b:1"], "zookeeper": null, "placement_constraint": "rack:IS:a"},
            "service": {"log_level": "debug"},
        });
        let expected = json!({
            "backup": {"schedule": "86400", "store": ""},
            "node": {"count": 5, "placement_constraint": "[[\"hostname\", \"UNIQUE\"]]", "new": 1},
            "scheduler": {"masters": "a:1,b:1", "zookeeper": "", "placement_constraint": [["rack", "IS", "a"]]},
            "service": {"log_level": "DEBUG"},
        });
        assert_eq!(for_package(&file), expected);
    }
}
