//! Explains why placement constraints cannot be parsed, and suggests what the operator probably
//! meant.

use regex_lite::Regex;

use super::parse::{FIELDS, OPERATORS};
use super::{BadConstraint, PlacementConstraints, limits};
use crate::load::nearest_word;

/// Common syntax mistakes, each as a regular expression and its replacement. They are applied one
/// after another until the text parses.
const CORRECTIONS: [(&str, &str); 11] = [
    // Quotes that were escaped once too often, and single, back or typographic quotes.
    (r#"\\+""#, "\""),
    ("['`\u{2018}\u{2019}\u{201c}\u{201d}\u{201e}]", "\""),
    (";", ","),
    // A shell-style `*` where a regular expression needs `.*`.
    (r#"([:"])\*"#, "$1.*"),
    // Too many brackets, or too few.
    (r"^\s*\[\s*\[(\s*\[.*\]\s*)\]\s*\]\s*$", "[$1]"),
    (r"^\s*(\[\s*[^\[\s].*\]\s*,\s*\[.*\])\s*$", "[$1]"),
    (r#""\s*\]\s*,\s*\[\s*""#, "\", \""),
    // A trailing comma.
    (r",\s*(\]|$)", "$1"),
    // Spaces or `=` instead of colons.
    (r"^([^\s:=\[]+)[\s=]+(\w+)[\s=]+(\S+)$", "$1:$2:$3"),
    (r"^([^\s:=\[]+)[\s=]+(\w+)$", "$1:$2"),
    // Unquoted strings in a JSON array.
    (r#"([\[,]\s*)([^\[\],"\s][^\[\],"]*)"#, "$1\"$2\""),
];

const OPERATOR_WORDS: [&str; 8] = [
    "UNIQUE", "CLUSTER", "GROUP_BY", "LIKE", "UNLIKE", "MAX_PER", "IS", "IS_NOT",
];
const FIELD_WORDS: [&str; 3] = ["hostname", "@zone", "@region"];
/// The maximum number of attempts to parse a text. Each failed attempt corrects one misspelled
/// word.
const MAX_PARSE_ATTEMPTS: usize = 4;
/// Longer texts get no suggestion, because each correction parses the whole text again.
const MAX_CORRECTED_BYTES: usize = 1000;

impl PlacementConstraints {
    /// Returns the parse error for `text`, with a suggested correction if there is one, or `None`
    /// if `text` is valid.
    pub(crate) fn describe_parse_error(text: &str) -> Option<String> {
        let why = text.parse::<Self>().err()?;
        let suggestion =
            suggest_correction(text).map(|it| format!("; did you mean {it}?"));
        Some(format!("{why}{}", suggestion.unwrap_or_default()))
    }
}

fn suggest_correction(text: &str) -> Option<PlacementConstraints> {
    if text.len() > MAX_CORRECTED_BYTES {
        return None;
    }
    let mut text = text.to_owned();
    let mut parsed = parse_fixing_typos(&text);
    for (mistake, replacement) in CORRECTIONS {
        if parsed.is_some() {
            break;
        }
        let mistake = Regex::new(mistake).ok()?;
        text = mistake.replace_all(&text, replacement).into_owned();
        parsed = parse_fixing_typos(&text);
    }
    parsed.filter(|it| !it.constraints().is_empty())
}

/// Parses constraints, and corrects misspelled field names and operators on the way. Returns `None`
/// if the text still does not parse.
fn parse_fixing_typos(text: &str) -> Option<PlacementConstraints> {
    let mut text = text.to_owned();
    for _ in 0..MAX_PARSE_ATTEMPTS {
        if limits::exceeded_limit(&text, &PlacementConstraints::default()).is_some() {
            return None;
        }
        let (found, expected) = match text.parse() {
            Ok(constraints) => return Some(constraints),
            Err(BadConstraint::Word {
                found, expected, ..
            }) => (found, expected),
            Err(BadConstraint::Json(_)) => return None,
        };
        let words: &[&str] = match expected.as_str() {
            OPERATORS => &OPERATOR_WORDS,
            FIELDS => &FIELD_WORDS,
            _ => return None,
        };
        let word = found.trim_matches('"');
        let suggestion =
            nearest_word(word, words).filter(|suggestion| *suggestion != word)?;
        text = text.replacen(word, suggestion, 1);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_people_write() {
        #[track_caller]
        fn check(text: &str, position: &str, suggestion: &str) {
            let why = PlacementConstraints::describe_parse_error(text).unwrap();
            assert!(why.contains(position), "{text}: {why}");
            let expected = format!("; did you mean {suggestion}?");
            assert!(why.ends_with(&expected), "{text}: {why}");
        }
        let unique = r#"[["hostname", "UNIQUE"]]"#;
        let brackets = "constraint 1, character 3: found \"[\", expected a string";
        check(r#"[[["hostname", "UNIQUE"]]]"#, brackets, unique);
        check(
            r#"[["hostname"], ["UNIQUE"]]"#,
            "found the end of the constraint, expected an operator",
            unique,
        );
        check(
            "@region:LIKE:*",
            "character 14: found \"*\", expected after LIKE a regular",
            r#"[["@region", "LIKE", ".*"]]"#,
        );
        check(
            "@zone:GROUP_BY:3;hostname:UNIQUE",
            "character 16: found \"3;hostname\"",
            r#"[["@zone", "GROUP_BY", "3"], ["hostname", "UNIQUE"]]"#,
        );
        for text in [
            "[['hostname','UNIQUE']]",
            "[[\u{201c}hostname\u{201d}, \u{201c}UNIQUE\u{201d}]]",
            r#"[[\"hostname\", \"UNIQUE\"]]"#,
            "[[hostname,UNIQUE]]",
            "[[\"hostname\", \"UNIQUE\"],]",
            "hostname:UNIQUE,",
            "hostname UNIQUE",
            "hostname=UNIQUE",
            "hostname:UNIQE",
        ] {
            check(
                text,
                if text.starts_with('[') {
                    "invalid JSON"
                } else {
                    "constraint"
                },
                unique,
            );
        }
        check(
            r#"["hostname", "UNIQUE"], ["rack", "MAXPER", 2]"#,
            "trailing characters at line 1 column 23",
            r#"[["hostname", "UNIQUE"], ["rack", "MAX_PER", "2"]]"#,
        );
        check(
            "@zones:GROUPBY:3",
            "found \"@zones\"",
            r#"[["@zone", "GROUP_BY", "3"]]"#,
        );
        let why = PlacementConstraints::describe_parse_error("rack:EQUAL:1").unwrap();
        assert!(!why.contains("did you mean"), "{why}");
    }
}
