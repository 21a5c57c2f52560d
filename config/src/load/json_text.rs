//! JSON that people wrote: what is wrong with it, in words that help.
//!
//! The parser only knows what it expected. What stands there instead tells what was meant. No
//! message has a part of the text, because that may be a secret.

use serde_json::Value as Json;

use super::invisible::character_hint;
use super::layers::text_of;
use super::suggest::nearest_word;

/// Where a text is no JSON, and why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {reason}")]
pub struct BrokenJson {
    /// The line, from 1.
    pub line: usize,
    /// The column, from 1.
    pub column: usize,
    /// What is wrong there.
    pub reason: String,
}

const COMMENTS: [&str; 3] = ["//", "/*", "#"];
/// Of word processors, and of other languages.
const OTHER_QUOTES: &str =
    "'`\u{2018}\u{2019}\u{201a}\u{201c}\u{201d}\u{201e}\u{ab}\u{bb}";

/// Parses JSON.
///
/// # Errors
///
/// Where it is wrong, and what would be right.
pub fn parse(text: &str) -> Result<Json, BrokenJson> {
    serde_json::from_str(text).map_err(|error| match other_format(text) {
        Some(format) => BrokenJson {
            line: 1,
            column: 1,
            reason: format!(
                "this is {format}, and an options file is JSON: {{\"node\": {{\"count\": 3}}}}. \
                 `docs/reference/options.md` has the options for the settings of etcd"
            ),
        },
        None => explained(text, &error),
    })
}

/// Recognises YAML and TOML by their first line: `name: value`, or `[table]` and `name = value`.
fn other_format(text: &str) -> Option<&'static str> {
    let mut lines = text.lines().map(str::trim);
    let first = lines.find(|it| !it.is_empty() && !it.starts_with(['#', '-']))?;
    let is_name = |name: &str| {
        !name.is_empty()
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    };
    let begins = |line: &str, end| line.split_once(end).is_some_and(|it| is_name(it.0));
    if begins(first, ":") {
        return Some("YAML");
    }
    (begins(first, " =") || first.strip_prefix('[').is_some_and(|it| begins(it, "]")))
        .then_some("TOML")
}

/// The texts that a JSON object has under these names, all of which are needed.
///
/// # Errors
///
/// Which one is missing. It has none of the texts.
pub fn texts<const COUNT: usize>(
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
    let mut given = json.as_object().into_iter().flat_map(|it| it.keys());
    let wrong = given.find(|it| *it != missing && nearest_word(it, &[missing]).is_some());
    Err(match wrong {
        Some(wrong) => format!("the name {wrong} is unknown. Did you mean {missing}?"),
        None => format!("{missing} is missing"),
    })
}

fn explained(text: &str, error: &serde_json::Error) -> BrokenJson {
    let said = error.to_string();
    let said = said.split(" at line ").next().unwrap_or_default();
    let lines = text.split_inclusive('\n');
    let before: usize = lines
        .take(error.line().saturating_sub(1))
        .map(str::len)
        .sum();
    let at = text.floor_char_boundary(before + error.column().saturating_sub(1));
    // The parser stops amid a word that begins like true, false or null.
    let (at, said) = match said {
        "expected ident" => {
            let before = text[..at].trim_end_matches(char::is_alphanumeric);
            (before.len(), "expected value")
        }
        said => (at, said),
    };
    let (before, rest) = text.split_at(at);
    let (at, reason) = match meant(before, rest, said) {
        // The text began, or ended, at the quote before.
        Some((true, reason)) => (before.rfind('"').unwrap_or(at), reason),
        Some((false, reason)) => (at, reason),
        None => (at, said.to_owned()),
    };
    let before = &text[..at];
    let line = before.rsplit('\n').next().unwrap_or_default();
    BrokenJson {
        line: before.matches('\n').count() + 1,
        column: line.chars().count() + 1,
        reason,
    }
}

/// What to do about an error, and whether the quote before it is the cause.
fn meant(before: &str, rest: &str, said: &str) -> Option<(bool, String)> {
    let here = |reason: &str| Some((false, reason.to_owned()));
    let at_quote = |reason: &str| Some((true, reason.to_owned()));
    let next = rest.chars().next().unwrap_or('\0');
    let is_word = next.is_alphabetic() || next == '_';
    let is_name = said.starts_with("key must be a string");
    if said.starts_with("control character") {
        return at_quote(
            "a string must end on the line where it begins. Is a '\"' missing?",
        );
    }
    if COMMENTS.iter().any(|it| rest.starts_with(it)) {
        return here("JSON has no comments. Delete this one");
    }
    if before.trim().is_empty() && !"{[\"".contains(next) {
        return here("JSON begins with '{'");
    }
    if next == '\\' || before.ends_with('"') && (is_word || next == '@') {
        return at_quote("this '\"' ends the string. Write \\\" for one inside a string");
    }
    if OTHER_QUOTES.contains(next) {
        return here("write \" for quotes");
    }
    if let Some(hint) = character_hint(next) {
        return Some((false, hint));
    }
    let word = rest.split(|c: char| !c.is_alphanumeric()).next();
    match word.unwrap_or_default() {
        "True" | "TRUE" | "yes" | "on" if !is_name => here("write true"),
        "False" | "FALSE" | "no" | "off" if !is_name => here("write false"),
        "None" | "NULL" | "Null" | "nil" | "undefined" if !is_name => here("write null"),
        _ if is_name && next.is_ascii_digit() => {
            here("a number must not have a ','. Write 1000 or 0.5")
        }
        _ if is_name && is_word => here("names need double quotes"),
        _ if is_word && said == "expected value" => here("strings need double quotes"),
        _ => match said.strip_prefix("EOF while parsing ")? {
            "an object" => here("the end is missing. Is a '}' missing?"),
            "a list" => here("the end is missing. Is a ']' missing?"),
            "a string" => at_quote("unterminated string. Is a '\"' missing?"),
            _ => here("the end is missing"),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_understood() {
        #[track_caller]
        fn check(text: &str, expected: &str) {
            let said = parse(text).map_or_else(|why| why.to_string(), |_| "good".into());
            assert!(said.contains(expected), "{text}: {said}");
        }
        check("{\n  \"a\": 1,\n}", "line 3, column 1: trailing comma");
        for comment in ["// x", "/* x */", "# x"] {
            check(
                &format!("{{\n  {comment}\n  \"a\": 1 }}"),
                "line 2, column 3: JSON has no",
            );
            check(
                &format!("{{\"a\": 1, {comment}\n}}"),
                "column 10: JSON has no comments",
            );
            check(&format!("{comment}\n{{}}"), "JSON has no comments");
        }
        // A rule with half of its quotes escaped, and with none.
        check(
            r#"{ "c": "[[\"hostname\", \"LIKE", \"10.0.0.1\"]]" }"#,
            "column 31: this '\"' ends the string",
        );
        check(
            r#"{ "c": "[["hostname", "UNIQUE"]]" }"#,
            "column 11: this '\"' ends the string",
        );
        check("{'a': 1}", "column 2: write \" for quotes");
        check("{\u{201c}a\u{201d}: 1}", "write \" for quotes");
        check("{\"a\": True}", "write true");
        check("{\"a\": no}", "write false");
        check("{\"a\": None}", "write null");
        check("{a: 1}", "names need double quotes");
        check("{\"a\": UNIQUE}", "strings need double quotes");
        check("{\"a\": 1,024}", "must not have a ','");
        check("{\u{a0}\"a\": 1}", "character U+00A0");
        check(
            "{\"a\": \"x\n\"}",
            "column 7: a string must end on the line",
        );
        check("{\"a\": {\"b\": 1}", "Is a '}' missing?");
        check("{\"a\": \"b}", "column 7: unterminated string");
        check("node:\n  count: 3\n", "line 1, column 1: this is YAML");
        check("[node]\ncount = 3\n", "this is TOML");
        check("# three\nnode.count = 3\n", "this is TOML");
        check("# of etcd\nquota-backend-bytes: 8\n", "this is YAML");
        check("{\"a\": 1 \"b\": 2}", "expected `,` or `}`");
    }

    #[test]
    fn texts_by_their_names() {
        #[track_caller]
        fn check(text: &str, expected: &str) {
            let found = texts(text, ["principal", "secret"]);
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
            "line 1, column 12: strings need double quotes",
        );
    }
}
