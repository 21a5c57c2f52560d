//! Converts between a request struct and the name-value pairs of a URL path, a query string or a
//! plan's parameters.
//!
//! The values in these pairs are always strings. The struct's JSON schema determines which of them
//! are parsed as numbers or booleans.
//!
//! The generic functions are compiled for each of over 100 requests, so they leave their work to plain ones.

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{self, DeserializeOwned, Deserializer, Visitor};
use serde::{Serialize, forward_to_deserialize_any};
use serde_json::{Map, Value};

/// A path, query or plan parameter, which is one field of a request struct.
#[derive(Clone, Debug)]
pub struct Parameter {
    /// The parameter's name in the API, after any serde renaming.
    pub name: &'static str,
    /// The field's doc comment.
    pub description: String,
    pub kind: Kind,
    /// Whether the parameter must be given with a non-empty value.
    pub is_required: bool,
    /// Whether the parameter can be given several times.
    pub is_repeated: bool,
}

/// Which values a parameter takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`.
    Boolean,
    /// A boolean for which any value except `false` is true, as in `?verbose`. Only read-only
    /// requests use this kind, by giving a field the schema extension `lenient`.
    LenientBoolean,
    /// A non-negative integer.
    Integer,
    /// An integer between a minimum and a maximum, both inclusive.
    Range(u64, u64),
    /// One of the listed strings.
    Enum(Vec<String>),
    Text,
}

/// Why name-value pairs cannot be decoded into a request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParameterError {
    /// A required parameter is missing or empty. An empty value typically comes from an unset
    /// variable in a script.
    #[error("{0} must be given")]
    Missing(&'static str),
    /// A parameter that takes a single value was given more than once.
    #[error("{0} is given twice")]
    Repeated(&'static str),
    /// A value cannot be parsed as the [`Kind`] of its parameter.
    #[error("{name} must be {expected}, not {value:?}")]
    Invalid {
        name: &'static str,
        expected: String,
        value: String,
    },
    /// The values match the JSON schema, but the request struct cannot be deserialized from them.
    #[error("{0}")]
    Refused(String),
}

/// Returns the doc comment of request type `T`, with each paragraph on one line.
#[must_use]
pub fn description<T: JsonSchema>() -> String {
    description_of(&inline_schema(T::json_schema))
}

/// Returns the parameters of request type `T`, in the order in which its fields are declared.
#[must_use]
pub fn parameters_of<T: JsonSchema + DeserializeOwned>() -> Vec<Parameter> {
    describe_fields(field_names::<T>(), T::json_schema)
}

fn describe_fields(names: &[&'static str], generate: GenerateSchema) -> Vec<Parameter> {
    if names.is_empty() {
        return Vec::new();
    }
    let schema = inline_schema(generate);
    let required = schema["required"].as_array().map_or(&[][..], Vec::as_slice);
    let parameter = |&name: &&'static str| {
        let field = &schema["properties"][name];
        Parameter {
            name,
            description: description_of(field),
            kind: Kind::from_schema(field),
            is_required: required.iter().any(|other| other == name),
            is_repeated: field["type"] == "array",
        }
    };
    names.iter().map(parameter).collect()
}

/// Builds a request from name-value pairs. Unknown names are ignored.
///
/// # Errors
///
/// Reports the first invalid parameter. If none is invalid, reports the first missing one.
pub fn decode<T: JsonSchema + DeserializeOwned>(
    values: &[(String, String)],
) -> Result<T, ParameterError> {
    match serde_json::from_value(pairs_to_json(&parameters_of::<T>(), values)?) {
        Ok(request) => Ok(request),
        Err(error) => Err(ParameterError::Refused(error.to_string())),
    }
}

fn pairs_to_json(
    parameters: &[Parameter],
    values: &[(String, String)],
) -> Result<Value, ParameterError> {
    let (mut fields, mut missing) = (Map::new(), None);
    for parameter in parameters {
        let mut parsed = Vec::new();
        for (_, text) in values.iter().filter(|(name, _)| name == parameter.name) {
            parsed.push(parameter.parse(text)?);
        }
        if parameter.is_required && parsed.iter().all(|value| value == "") {
            missing.get_or_insert(parameter.name);
        }
        let value = match parsed.len() {
            0 => continue,
            _ if parameter.is_repeated => Value::Array(parsed),
            1 => parsed.remove(0),
            count if parameter.kind == Kind::LenientBoolean => parsed.remove(count - 1),
            _ => return Err(ParameterError::Repeated(parameter.name)),
        };
        fields.insert(parameter.name.to_owned(), value);
    }
    if let Some(name) = missing {
        return Err(ParameterError::Missing(name));
    }
    Ok(Value::Object(fields))
}

/// Converts a request to name-value pairs, in the order of its fields. Fields that are `None` or
/// `false` are omitted.
#[must_use]
pub fn encode<T: Serialize + DeserializeOwned>(
    request: &T,
) -> Vec<(&'static str, String)> {
    json_to_pairs(field_names::<T>(), &serde_json::json!(request))
}

fn json_to_pairs(names: &[&'static str], fields: &Value) -> Vec<(&'static str, String)> {
    let mut values = Vec::new();
    for &name in names {
        let items = match &fields[name] {
            Value::Array(items) => items,
            item => std::slice::from_ref(item),
        };
        for item in items {
            match item {
                Value::Null | Value::Bool(false) => {}
                Value::String(text) => values.push((name, text.clone())),
                other => values.push((name, other.to_string())),
            }
        }
    }
    values
}

impl Parameter {
    fn parse(&self, text: &str) -> Result<Value, ParameterError> {
        let (value, expected) = match &self.kind {
            Kind::Text => return Ok(text.into()),
            Kind::LenientBoolean => return Ok((text != "false").into()),
            Kind::Boolean => (
                text.parse().ok().map(Value::Bool),
                "true or false".to_owned(),
            ),
            Kind::Integer => (
                text.parse::<u64>().ok().map(Value::from),
                "a whole number".to_owned(),
            ),
            Kind::Range(min, max) => {
                let number = text
                    .parse()
                    .ok()
                    .filter(|number| (min..=max).contains(&number));
                (number.map(Value::from), format!("from {min} to {max}"))
            }
            Kind::Enum(words) => {
                let word = words.iter().find(|word| *word == text);
                (word.cloned().map(Value::String), words.join(" or "))
            }
        };
        value.ok_or_else(|| ParameterError::Invalid {
            name: self.name,
            expected,
            value: text.to_owned(),
        })
    }
}

impl Kind {
    fn from_schema(field: &Value) -> Self {
        // The schema of an `Option` has a list as its type, such as `["boolean", "null"]`.
        let has_type = |name: &str| field["type"] == name || field["type"][0] == name;
        if has_type("boolean") && field["lenient"] == true {
            Kind::LenientBoolean
        } else if has_type("boolean") {
            Kind::Boolean
        } else if let (Some(min), Some(max)) =
            (field["minimum"].as_u64(), field["maximum"].as_u64())
        {
            Kind::Range(min, max)
        } else if has_type("integer") {
            Kind::Integer
        } else if let Some(variants) = field["anyOf"][0]["oneOf"].as_array() {
            let words = variants
                .iter()
                .filter_map(|variant| variant["const"].as_str());
            Kind::Enum(words.map(str::to_owned).collect())
        } else {
            Kind::Text
        }
    }
}

/// A type's `JsonSchema::json_schema`.
type GenerateSchema = fn(&mut SchemaGenerator) -> Schema;

fn inline_schema(generate: GenerateSchema) -> Value {
    let settings =
        SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    generate(&mut settings.into_generator()).to_value()
}

fn description_of(schema: &Value) -> String {
    let paragraphs = schema["description"]
        .as_str()
        .unwrap_or_default()
        .split("\n\n");
    let unwrapped: Vec<String> = paragraphs.map(|text| text.replace('\n', " ")).collect();
    unwrapped.join("\n\n")
}

/// Returns the field names of `T` in declaration order. A JSON schema sorts its properties by name,
/// so the names are taken from the list that serde passes to a deserializer.
fn field_names<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut names: &[&str] = &[];
    // `FieldNameCollector` records the names and then always returns an error.
    let _ = T::deserialize(FieldNameCollector(&mut names));
    names
}

struct FieldNameCollector<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for FieldNameCollector<'_> {
    type Error = de::value::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = fields;
        self.deserialize_any(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("only the names of the fields are read"))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::keys::GetUsage;
    use crate::requests::pods::ReplacePod;
    use crate::requests::restores::RestoreKeys;
    use crate::requests::service::GetHealth;

    /// Decodes `query` and encodes it again. Returns the resulting query, or the error message.
    fn round_trip<T: Serialize + DeserializeOwned + JsonSchema>(query: &str) -> String {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let values: Vec<_> = pairs
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        match decode::<T>(&values) {
            Ok(request) => {
                let pairs = encode(&request).into_iter();
                let pairs: Vec<_> = pairs
                    .map(|(name, value)| format!("{name}={value}"))
                    .collect();
                pairs.join("&")
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn values_are_checked_against_their_fields() {
        for (query, expected) in [
            (
                "dry_run=true&force=false&pod=false",
                "pod=false&dry_run=true",
            ),
            ("pod=a&place=in-place&other=1", "pod=a&place=in-place"),
            ("", "pod must be given"),
            ("pod=", "pod must be given"),
            ("pod=a&pod=b", "pod is given twice"),
            ("pod=a&dry_run=", "dry_run must be true or false, not \"\""),
            (
                "pod=a&place=x",
                "place must be any or in-place or elsewhere, not \"x\"",
            ),
        ] {
            assert_eq!(round_trip::<ReplacePod>(query), expected);
        }
        let prefixes = "backup=7&prefix=/a&prefix=/b";
        assert_eq!(round_trip::<RestoreKeys>(prefixes), prefixes);
        assert_eq!(
            round_trip::<RestoreKeys>("backup=7&revision=-1"),
            "revision must be a whole number, not \"-1\""
        );
        assert_eq!(round_trip::<GetUsage>(""), "depth=2");
        assert_eq!(
            round_trip::<GetUsage>("depth=256"),
            "depth must be from 1 to 255, not \"256\""
        );
        assert_eq!(round_trip::<GetHealth>("verbose="), "verbose=true");
    }
}
