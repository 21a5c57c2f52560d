//! The JSON form: a list of constraints, each a list of texts.

use std::fmt::Write as _;

use serde_json::value::RawValue;

use super::BadConstraint;
use super::parse::{Row, Word};

/// Reads `[["f", "OP"], ["f", "OP", "p"]]`, or a single constraint `["f", "OP"]`.
/// A number stands for its digits, as in `["@zone", "GROUP_BY", 3]`.
pub(super) fn rows(text: &str) -> Result<Vec<Row>, BadConstraint> {
    let list: Vec<&RawValue> = serde_json::from_str(text)
        .map_err(|error| BadConstraint::Json(error.to_string()))?;
    let constraints = match list.first() {
        Some(first) if !first.get().starts_with('[') => vec![text.trim()],
        _ => list.into_iter().map(RawValue::get).collect(),
    };
    let mut cursor = Cursor {
        rest: text,
        character: 1,
    };
    let mut rows = Vec::new();
    for constraint in constraints {
        let wrong = |character, found: &str, expected: &str| BadConstraint::Word {
            constraint: rows.len() + 1,
            character,
            found: format!("{:?}", found.chars().take(1).collect::<String>()),
            expected: expected.to_owned(),
        };
        let Ok(values) = serde_json::from_str::<Vec<&RawValue>>(constraint) else {
            return Err(wrong(
                cursor.advance_to(constraint),
                constraint,
                "the next constraint in '[' and ']'",
            ));
        };
        let mut words = Vec::new();
        for value in values.into_iter().map(RawValue::get) {
            let character = cursor.advance_to(value);
            let text = match serde_json::from_str(value) {
                Ok(serde_json::Value::String(text)) => text,
                Ok(serde_json::Value::Number(_)) => value.to_owned(),
                _ => return Err(wrong(character, value, "a string in double quotes")),
            };
            words.push(Word { text, character });
        }
        let end = cursor.advance_to(&constraint[constraint.len() - 1..]);
        rows.push(Row { words, end });
    }
    Ok(rows)
}

/// Finds the positions of raw values, which are slices of the text, in one pass.
struct Cursor<'a> {
    rest: &'a str,
    /// Where `rest` begins, in characters from 1.
    character: usize,
}

impl Cursor<'_> {
    /// Returns where `slice` begins, in characters from 1. It has to be a slice of `rest`.
    fn advance_to(&mut self, slice: &str) -> usize {
        let (passed, rest) = self
            .rest
            .split_at(slice.as_ptr().addr() - self.rest.as_ptr().addr());
        self.rest = rest;
        self.character += passed.chars().count();
        self.character
    }
}

/// A JSON string. Target IDs hash this text, so a tab stays `\u0009`, where `serde_json` would write `\t`.
pub(super) fn quoted(text: &str) -> String {
    let mut quoted = String::from("\"");
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            control if control.is_control() && u32::from(control) < 0x20 => {
                // Writing to a String cannot fail.
                let _ = write!(quoted, "\\u{:04x}", u32::from(control));
            }
            plain => quoted.push(plain),
        }
    }
    quoted.push('"');
    quoted
}
