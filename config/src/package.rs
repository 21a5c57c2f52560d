//! How the DC/OS package treats options: which of them it sets itself, and in which form its schema
//! takes the others.

use crate::{KEEP_OPTIONS, OptionRow, PROTECTIONS};

/// The options that the package's Marathon app sets, and that an operator cannot set. Their values
/// are not known before the scheduler runs.
const SET_BY_MARATHON_APP: [&str; 17] = [
    "scheduler.client_ca",
    // An operator's key file would be missing once the scheduler moves to another host.
    "scheduler.ca_key_file",
    // Clients reach the scheduler through Admin Router, which connects to it inside the cluster.
    "scheduler.tls_certificate",
    "scheduler.tls_key",
    "scheduler.programs_listen",
    "scheduler.listen",
    "scheduler.advertise_url",
    "scheduler.state_dir",
    "scheduler.token_file",
    // No standby is needed, because Marathon starts a new scheduler by itself.
    "scheduler.standby",
    "scheduler.mesos_credential",
    "scheduler.mesos_certificate",
    "scheduler.mesos_key",
    "scheduler.executor",
    "scheduler.executor_uri",
    "scheduler.executor_sha256",
    "scheduler.etcd_dir",
];

/// The option that the package passes only to Marathon, and not to the scheduler.
///
/// Cosmos escapes every string, so the schema has to declare an array for the app's `constraints`.
/// Cosmos renders an array with its quotes unescaped, so the same value cannot also go into an
/// environment variable.
pub const SCHEDULER_CONSTRAINTS: &str = "scheduler.placement_constraint";

/// The package's default for `scheduler.dcos_url`: the address at which agents reach Admin Router.
pub const PACKAGE_DCOS_URL: &str = "http://master.mesos";

impl OptionRow {
    /// Whether the DC/OS package sets this option itself, so that an operator cannot set it.
    #[must_use]
    pub fn is_set_by_package(&self) -> bool {
        SET_BY_MARATHON_APP.contains(&self.name)
    }

    /// Whether the package's schema has a default for this option. Cosmos fills in such a default,
    /// so the scheduler cannot tell whether an operator has set the option.
    #[must_use]
    pub fn has_package_default(&self) -> bool {
        !PROTECTIONS.contains(&self.name) && !KEEP_OPTIONS.contains(&self.name)
    }
}

/// Converts an options file to the form that the DC/OS package's schema accepts. Lists, the
/// members' placement constraints and unset values become strings, and enum values get the schema's
/// spelling. An invalid option is left unchanged.
#[cfg(feature = "load")]
#[must_use]
pub fn to_package_format(file: &serde_json::Value) -> serde_json::Value {
    use serde_json::{Value, json};

    use crate::GivenOptions;
    use crate::load::Origin;

    let mut file = file.clone();
    for (section, options) in file.as_object_mut().into_iter().flatten() {
        for (key, value) in options.as_object_mut().into_iter().flatten() {
            let single_option = json!({section: {key: value}}).to_string();
            let Ok(given) =
                GivenOptions::parse(single_option.as_bytes(), &Origin::Request)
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
        assert_eq!(to_package_format(&file), expected);
    }
}
