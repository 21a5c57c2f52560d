//! The package and the options that DC/OS stores for a service, and the comparison of new options
//! with the stored options.

use etcd_config::{find_option, merged};
use serde::Deserialize;
use serde_json::{Value, json};

/// The response of Cosmos, the DC/OS package manager, to a request to describe a service.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Description {
    pub(super) package: Package,
    #[serde(default)]
    pub(super) upgrades_to: Vec<String>,
    #[serde(default)]
    pub(super) downgrades_to: Vec<String>,
    /// All options, including defaults. `None` with old versions of Cosmos, which do not store
    /// options.
    pub(crate) resolved_options: Option<Value>,
    /// Only the options that the operator has set.
    pub(crate) user_provided_options: Option<Value>,
}

#[derive(Deserialize)]
pub(super) struct Package {
    pub(super) version: String,
    /// The JSON schema of the package's options.
    #[serde(default)]
    config: Value,
}

/// Returns the value of an option, given by its dotted name, in an options file.
fn value_in<'a>(options: &'a Value, option: &str) -> Option<&'a Value> {
    options.pointer(&format!("/{}", option.replace('.', "/")))
}

/// Returns the dotted names (`section.key`) of all options in an options file.
fn names_in(options: &Value) -> Vec<String> {
    let mut names = Vec::new();
    for (section, keys) in options.as_object().into_iter().flatten() {
        let keys = keys.as_object().into_iter().flatten();
        names.extend(keys.map(|(key, _)| format!("{section}.{key}")));
    }
    names
}

impl Description {
    /// Returns the value that the scheduler would get for `option` if DC/OS stored `options`. The
    /// value is normalized so that it can be compared.
    fn effective_value(&self, options: &Value, option: &str) -> Option<Value> {
        let default = format!(
            "/properties/{}/default",
            option.replace('.', "/properties/")
        );
        match value_in(options, option).or(self.package.config.pointer(&default)) {
            // Convert numbers to floats, so that 3.0 equals 3.
            Some(Value::Number(number)) => Some(json!(number.as_f64())),
            // Normalize the spelling. DC/OS stores a string as it was typed, whereas an update
            // writes it in canonical form.
            Some(value) => {
                let (section, key) = option.split_once('.')?;
                let mut spelled =
                    etcd_config::to_package_format(&json!({section: {key: value}}));
                Some(spelled[section][key].take())
            }
            // The package schema has no defaults for the options that protect data, so an omitted
            // one counts as cleared.
            None if etcd_config::PROTECTIONS.contains(&option) => {
                Some(etcd_config::load::cleared(option))
            }
            None => None,
        }
    }

    /// Returns the names of the options whose value would change if DC/OS stored `new`. Returns
    /// `None` if Cosmos does not report the stored options.
    pub(super) fn changed_options(&self, new: &Value) -> Option<Vec<String>> {
        let stored = self.user_provided_options.as_ref()?;
        let mut names = [names_in(stored), names_in(new)].concat();
        names.retain(|option| {
            self.effective_value(stored, option) != self.effective_value(new, option)
        });
        Some(names)
    }

    /// Removes `etcd.version` from `options` and returns it, unless `etcd.uri` is set too. Only the
    /// package being upgraded to knows which etcd such a version selects, so the running scheduler
    /// cannot preview it.
    pub(super) fn remove_etcd_version(options: &mut Value) -> Option<String> {
        let text = |option| {
            value_in(options, option)?
                .as_str()
                .filter(|text| !text.is_empty())
        };
        let version = text("etcd.version")?.to_owned();
        if text("etcd.uri").is_some() {
            return None;
        }
        options["etcd"].as_object_mut()?.remove("version");
        Some(version)
    }

    /// Whether the installed package ignores an `etcd.version` that has no `etcd.uri`. After an
    /// upgrade from such a package, the next scheduler treats a three-part `etcd.version` as a
    /// leftover, and ignores it too.
    pub(super) fn ignores_etcd_version(&self) -> bool {
        matches!(self.package.version.as_str(), "1.7.0" | "2.0.0")
    }

    /// Removes the options that the installed version of the package does not have, and returns
    /// their names.
    pub(super) fn remove_unknown(&self, options: &mut Value) -> Vec<String> {
        let Some(sections) = self.package.config.get("properties") else {
            return Vec::new();
        };
        let mut removed = Vec::new();
        for (section, keys) in options.as_object_mut().into_iter().flatten() {
            let Some(keys) = keys.as_object_mut() else {
                continue;
            };
            keys.retain(|key, _| {
                let is_known = sections[section]["properties"].get(key).is_some();
                if !is_known {
                    removed.push(format!("{section}.{key}"));
                }
                is_known
            });
        }
        removed
    }

    /// Returns `new` with the package's default filled in for each scheduler startup option that is
    /// stored now but omitted from `new`. The scheduler does not know the package's defaults, so
    /// its preview would otherwise show no change for those options.
    pub(super) fn with_restored_defaults(&self, new: &Value) -> Value {
        let mut with_defaults = new.clone();
        for option in self.changed_options(new).unwrap_or_default() {
            let is_startup_option = find_option(&option)
                .is_some_and(|row| row.change.only_at_start && !row.names_a_binary());
            if is_startup_option
                && value_in(new, &option).is_none()
                && let Some((section, key)) = option.split_once('.')
            {
                with_defaults = merged(
                    json!({section: {key: self.effective_value(new, &option)}}),
                    &with_defaults,
                );
            }
        }
        with_defaults
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn description(stored: &Value) -> Description {
        let config = json!({"properties": {
            "node": {"properties": {"count": {"default": 3}}},
            "scheduler": {"properties": {"zookeeper": {"default": "zk://a:1"}}},
        }});
        let description = json!({"package": {"version": "1", "config": config}, "userProvidedOptions": stored});
        serde_json::from_value(description).unwrap()
    }

    #[test]
    fn a_spelled_out_default_is_no_difference() {
        let count = |count: Value| json!({"node": {"count": count}});
        let tls = |is_on: bool| json!({"etcd": {"tls_enabled": is_on}});
        let rule = |text: &str| json!({"node": {"placement_constraint": text}});
        let unique = r#"[["hostname","UNIQUE"]]"#;
        for (stored, new, differs) in [
            (rule(unique), rule(r#"[["hostname", "UNIQUE"]]"#), false),
            (rule(unique), rule(r#"[["rack", "UNIQUE"]]"#), true),
            (json!({}), count(json!(3)), false),
            (count(json!(3.0)), json!({}), false),
            (json!({}), tls(false), false),
            (json!({}), json!({"backup": {"store": ""}}), false),
            (json!({}), count(json!(5)), true),
            (tls(true), json!({}), true),
            (json!({}), json!({"node": {"of_a_later_package": 1}}), true),
        ] {
            let differences = description(&stored).changed_options(&new).unwrap();
            assert_eq!(!differences.is_empty(), differs, "{stored} => {new}");
        }
        assert_eq!(description(&Value::Null).changed_options(&json!({})), None);
    }

    #[test]
    fn the_preview_of_a_replacement_gets_an_omitted_zookeeper() {
        let stored =
            json!({"node": {"count": 5}, "scheduler": {"zookeeper": "zk://a:1/own"}});
        assert_eq!(
            description(&stored).with_restored_defaults(&json!({})),
            json!({"scheduler": {"zookeeper": "zk://a:1"}})
        );
    }
}
