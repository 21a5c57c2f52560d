//! Parses handwritten JSON. Errors never quote a value from the input, because it may be a secret.

use serde_json::Value as Json;

use super::layers::text_of;
use super::suggest::nearest_word;

/// A JSON syntax error with its position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {reason}")]
pub struct JsonSyntaxError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The column in characters, starting at 1.
    pub column: usize,
    pub reason: String,
}

/// Parses JSON.
///
/// # Errors
///
/// Returns the position of the syntax error, and what the parser expected there.
pub fn parse(text: &str) -> Result<Json, JsonSyntaxError> {
    serde_json::from_str(text).map_err(|error| {
        // `serde_json` has no accessor for the message without its position.
        let position = format!(" at line {} column {}", error.line(), error.column());
        // `serde_json` counts columns in bytes, while editors count characters.
        let line = text.lines().nth(error.line().saturating_sub(1));
        let before = line.unwrap_or_default().char_indices();
        let column = before.take_while(|(at, _)| *at < error.column()).count();
        JsonSyntaxError {
            line: error.line(),
            column: column.max(1),
            reason: error.to_string().replace(&position, ""),
        }
    })
}

/// Parses a JSON object, and returns the values of the required fields `names` as strings.
///
/// # Errors
///
/// Fails if the JSON is invalid, or if a field is missing or empty. The message contains none of
/// the values.
pub fn string_fields<const COUNT: usize>(
    text: &str,
    names: [&'static str; COUNT],
) -> Result<[String; COUNT], String> {
    let json = parse(text).map_err(|why| why.to_string())?;
    let mut missing = None;
    let found = names.map(|name| {
        let found = json.get(name).and_then(text_of);
        found
            .filter(|text| !text.trim().is_empty())
            .unwrap_or_else(|| {
                missing.get_or_insert(name);
                String::new()
            })
    });
    let Some(missing) = missing else {
        return Ok(found);
    };
    let mut given_names = json.as_object().into_iter().flat_map(|it| it.keys());
    let misspelled =
        given_names.find(|it| *it != missing && nearest_word(it, &[missing]).is_some());
    Err(match misspelled {
        Some(misspelled) => {
            format!("the name {misspelled} is unknown. Did you mean {missing}?")
        }
        None => format!("{missing} is missing"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_by_their_names() {
        #[track_caller]
        fn check(text: &str, expected: &str) {
            let found = string_fields(text, ["principal", "secret"]);
            let found = found.map_or_else(|why| why, |found| found.join(" "));
            assert_eq!(found, expected, "{text}");
        }
        check(r#"{"principal": "me", "secret": 1234}"#, "me 1234");
        check(r#"{"principal": "me", "secret": ""}"#, "secret is missing");
        check(
            r#"{"principal": "me", "Secrte": "hunter2"}"#,
            "the name Secrte is unknown. Did you mean secret?",
        );
        check(r#"["hunter2"]"#, "principal is missing");
        check(
            r#"{"secret": hunter2}"#,
            "line 1, column 12: expected value",
        );
        check(r#"{"größe": x}"#, "line 1, column 11: expected value");
    }
}
