//! Converts between a request's struct and the names and values of a path, a query or a plan's parameters.
//!
//! These are all text. The struct's JSON schema says which of them are numbers or switches.

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::de::{self, DeserializeOwned, Deserializer, Visitor};
use serde::{Serialize, forward_to_deserialize_any};
use serde_json::{Map, Value};

/// A field of a request.
#[derive(Clone, Debug)]
pub struct Parameter {
    /// Its name in the API.
    pub name: &'static str,
    /// Its doc comment.
    pub description: String,
    /// Which values it takes.
    pub kind: Kind,
    /// Whether it needs a value that is not empty.
    pub is_required: bool,
    /// Whether it can be given several times.
    pub is_repeated: bool,
}

/// Which values a parameter takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`.
    Boolean,
    /// Anything but `false` is true, as in `?verbose`. Only for reads: the field has the schema extension `lenient`.
    LenientBoolean,
    /// A whole number that is not negative.
    Integer,
    /// A whole number from the first to the second.
    Range(u64, u64),
    /// One of these words.
    Enum(Vec<String>),
    /// Any text.
    Text,
}

/// Why some values do not make a request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParameterError {
    /// A required parameter is missing, or empty as from a script's unset variable.
    #[error("{0} must be given")]
    Missing(&'static str),
    /// A parameter with one value has several.
    #[error("{0} is given twice")]
    Repeated(&'static str),
    /// A value is not of its parameter's kind.
    #[error("{name} must be {expected}, not {value:?}")]
    Invalid {
        /// The parameter.
        name: &'static str,
        /// What it takes.
        expected: String,
        /// What it was given.
        value: String,
    },
    /// The struct refuses values that its schema allows.
    #[error("{0}")]
    Refused(String),
}

/// The doc comment of a request, with one line for each paragraph.
#[must_use]
pub fn description<T: JsonSchema>() -> String {
    description_of(&schema::<T>())
}

/// The fields of a request, in the order of their declaration.
#[must_use]
pub fn describe<T: JsonSchema + DeserializeOwned>() -> Vec<Parameter> {
    let names = field_names::<T>();
    if names.is_empty() {
        return Vec::new();
    }
    let schema = schema::<T>();
    let required = schema["required"].as_array().map_or(&[][..], Vec::as_slice);
    let parameter = |&name: &&'static str| {
        let field = &schema["properties"][name];
        Parameter {
            name,
            description: description_of(field),
            kind: Kind::of(field),
            is_required: required.iter().any(|other| other == name),
            is_repeated: field["type"] == "array",
        }
    };
    names.iter().map(parameter).collect()
}

/// Builds a request from names and values. Names that it does not have are ignored.
///
/// # Errors
///
/// The first parameter that is invalid, or else the first one that is missing.
pub fn decode<T: JsonSchema + DeserializeOwned>(
    values: &[(String, String)],
) -> Result<T, ParameterError> {
    let (mut fields, mut missing) = (Map::new(), None);
    for parameter in describe::<T>() {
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
    serde_json::from_value(Value::Object(fields))
        .map_err(|error| ParameterError::Refused(error.to_string()))
}

/// The names and values of a request, in the order of its fields. `None` and `false` are left out.
#[must_use]
pub fn encode<T: Serialize + DeserializeOwned>(
    request: &T,
) -> Vec<(&'static str, String)> {
    let fields = serde_json::json!(request);
    let mut values = Vec::new();
    for &name in field_names::<T>() {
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
    fn of(field: &Value) -> Self {
        // The schema of an `Option` has its type in a list, with `null`.
        let is = |name: &str| field["type"] == name || field["type"][0] == name;
        if is("boolean") && field["lenient"] == true {
            Kind::LenientBoolean
        } else if is("boolean") {
            Kind::Boolean
        } else if let (Some(min), Some(max)) =
            (field["minimum"].as_u64(), field["maximum"].as_u64())
        {
            Kind::Range(min, max)
        } else if is("integer") {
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

fn schema<T: JsonSchema>() -> Value {
    let settings =
        SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    settings
        .into_generator()
        .into_root_schema_for::<T>()
        .to_value()
}

fn description_of(schema: &Value) -> String {
    let paragraphs = schema["description"]
        .as_str()
        .unwrap_or_default()
        .split("\n\n");
    let unwrapped: Vec<String> = paragraphs.map(|text| text.replace('\n', " ")).collect();
    unwrapped.join("\n\n")
}

/// A schema sorts its properties by name. serde has the declared order, and passes it to a deserializer.
fn field_names<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut names: &[&str] = &[];
    // This always fails, once the names are noted.
    let _ = T::deserialize(FieldNames(&mut names));
    names
}

struct FieldNames<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for FieldNames<'_> {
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

    /// The query after decoding and encoding it, or the error.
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
