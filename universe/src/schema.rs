//! `config.json` of a release: the options of the package as a JSON schema, made from the option
//! table.
//!
//! DC/OS checks options with it, and makes its web form from it.

use etcd_config::{
    Kind, OptionRow, Options, SCHEDULER_CONSTRAINTS, Value as Plain, option_table,
    section_title,
};
use serde_json::{Map, Value, json};

use crate::validation;

/// Options without which there is no service. They are those of the original package.
const REQUIRED: [&str; 9] = [
    "service.name",
    "service.user",
    "node.count",
    "node.cpus",
    "node.mem",
    "node.disk",
    "node.disk_type",
    "etcd.client_port",
    "etcd.peer_port",
];

/// The rows of the options that the package has.
pub fn options() -> impl Iterator<Item = &'static OptionRow> {
    option_table().filter(|row| !row.is_set_by_package())
}

/// The rows of those that the Marathon app passes to the scheduler.
pub fn scheduler_variables() -> impl Iterator<Item = &'static OptionRow> {
    options().filter(|row| row.name != SCHEDULER_CONSTRAINTS)
}

/// The schema.
#[must_use]
pub fn schema() -> Value {
    let mut sections = Map::new();
    for row in options() {
        let (section, key) = row.name.split_once('.').unwrap_or_default();
        let entry = sections.entry(section).or_insert_with(|| {
            json!({
                "type": "object",
                "title": section_title(section),
                "description": section_title(section),
                "additionalProperties": false,
                "properties": {},
            })
        });
        entry["properties"][key] = property(row);
        if REQUIRED.contains(&row.name) {
            match entry["required"].as_array_mut() {
                Some(required) => required.push(key.into()),
                None => entry["required"] = json!([key]),
            }
        }
    }
    json!({
        "$schema": "http://json-schema.org/schema#",
        "type": "object",
        "additionalProperties": false,
        "properties": sections,
    })
}

fn property(row: &OptionRow) -> Value {
    let lines: Vec<&str> = row.doc.lines().map(str::trim).collect();
    let mut property = json!({
        "title": title(row.name),
        "description": lines.join("\n").trim(),
    });
    // Without a default, the template sets the variable of a string only if the option is given.
    if row.has_package_default() {
        property["default"] = default(row);
    }
    let limits = match row.kind {
        Kind::Switch => json!({"type": "boolean"}),
        Kind::Whole { min, max, .. } => {
            json!({"type": "integer", "minimum": min, "maximum": max})
        }
        Kind::OneOf(numbers) => json!({"type": "integer", "enum": numbers}),
        Kind::Cpus { min, max } => {
            json!({"type": "number", "minimum": min.cpus(), "maximum": max.cpus()})
        }
        Kind::Word(words) => json!({"type": "string", "enum": words}),
        Kind::Text(_) | Kind::OptionalText(_) => json!({"type": "string"}),
        Kind::JsonText(_) if row.name == SCHEDULER_CONSTRAINTS => json!({
            "type": "array",
            "items": {"type": "array", "items": {"type": "string"}, "minItems": 2, "maxItems": 3},
        }),
        // DC/OS has an editor for these.
        Kind::JsonText(_) => json!({
            "type": "string",
            "media": {"type": "application/x-zone-constraints+json"},
        }),
        // One text with commas: versions of Cosmos print lists in different ways.
        Kind::List(_) => json!({"type": "string"}),
    };
    if let (Some(property), Value::Object(limits)) = (property.as_object_mut(), limits) {
        property.extend(limits);
    }
    property
}

/// `Client port` for `etcd.client_port`.
fn title(option: &str) -> String {
    let (_, key) = option.split_once('.').unwrap_or_default();
    let words = key.replace('_', " ");
    let (first, rest) = words.split_at(1);
    first.to_uppercase() + rest
}

fn default(row: &OptionRow) -> Value {
    match row.name {
        "scheduler.masters" => json!("zk://master.mesos:2181/mesos"),
        "scheduler.zookeeper" => json!("zk://master.mesos:2181"),
        "scheduler.dcos_url" => json!(etcd_config::PACKAGE_DCOS_URL),
        SCHEDULER_CONSTRAINTS => json!([]),
        _ => match (row.value)(&Options::default()) {
            Plain::Unset => json!(""),
            Plain::List(items) => items.join(",").into(),
            value => value.to_json(),
        },
    }
}

/// What DC/OS refuses in options, whatever the scheduler thinks of them: pairs of an option and a
/// sentence. Options that the schema lacks are left out.
#[must_use]
pub fn refused(config: &Value, given: &Value) -> Vec<(String, String)> {
    let violations = validation::validate(config, given).into_iter();
    let described = violations.filter_map(|violation| {
        let (option, expected) = (violation.name, violation.expected?);
        let (section, key) = option.split_once('.')?;
        // Cosmos refuses it, but `make up` may have kept one.
        if given[section][key].is_null() {
            return None;
        }
        let why = format!("{option} is refused; DC/OS takes only {expected}");
        Some((option, why))
    });
    described.collect()
}

/// An options file of plain Mesos as DC/OS takes it: lists and constraints as texts, words as the
/// schema spells them. Wrong options stay as they are.
#[must_use]
pub fn for_dcos(file: &Value) -> Value {
    etcd_config::to_package_format(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schema_decides() {
        #[track_caller]
        fn check(given: Value, expected: &str) {
            let found = refused(&schema(), &given);
            let found: Vec<String> = found.into_iter().map(|(_, why)| why).collect();
            assert_eq!(found.join("\n"), expected, "{given}");
        }
        check(json!({"node": {"mem": 512.0, "count": 3.0, "cpus": 1}}), "");
        check(
            json!({"node": {"disk_profiles": "a,b"}, "other": {"x": 1}}),
            "",
        );
        let text = "is refused; DC/OS takes only a value of the type string";
        check(
            json!({"node": {"disk_profiles": ["a"]}}),
            &format!("node.disk_profiles {text}"),
        );
        check(
            json!({"scheduler": {"masters": ["10.0.0.1:5050"]}}),
            &format!("scheduler.masters {text}"),
        );
        check(
            json!({"node": {"mem": 512.5}}),
            "node.mem is refused; DC/OS takes only a value of the type integer",
        );
        check(
            json!({"node": {"disk_type": "root"}}),
            "node.disk_type is refused; DC/OS takes only \"ROOT\", \"PATH\", \"MOUNT\"",
        );
    }
}
