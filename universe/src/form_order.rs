//! Serializes JSON in a key order that makes DC/OS' web form show the service's name first.
//!
//! The form shows the sections and options of a schema in the order in which they are written, and
//! `serde_json` would sort them alphabetically.

use serde::{Serialize, Serializer};
use serde_json::Value;

/// The keys that are written first in each JSON object that has them.
const LEADING_KEYS: [&str; 2] = ["service", "name"];

struct InFormOrder<'v>(&'v Value);

impl Serialize for InFormOrder<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Array(items) => serializer.collect_seq(items.iter().map(InFormOrder)),
            Value::Object(fields) => {
                let mut fields: Vec<(&String, &Value)> = fields.iter().collect();
                fields.sort_by_key(|(key, _)| !LEADING_KEYS.contains(&key.as_str()));
                let fields = fields.into_iter();
                serializer
                    .collect_map(fields.map(|(key, value)| (key, InFormOrder(value))))
            }
            other => other.serialize(serializer),
        }
    }
}

pub(crate) fn to_string(value: &Value) -> serde_json::Result<String> {
    serde_json::to_string(&InFormOrder(value))
}

pub(crate) fn to_string_pretty(value: &Value) -> serde_json::Result<String> {
    serde_json::to_string_pretty(&InFormOrder(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::schema;

    #[test]
    fn the_form_opens_on_the_name_of_the_service() {
        let text = to_string(&schema()).unwrap();
        let mut after_properties = text.split(r#""properties":{"#).skip(1);
        assert!(
            after_properties
                .next()
                .unwrap()
                .starts_with(r#""service":"#)
        );
        assert!(after_properties.next().unwrap().starts_with(r#""name":"#));
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), schema());
    }
}
