//! Limits the time and memory that the validation of options can take, and the length of its error
//! messages.

use serde_json::Value as Json;

use super::layers::{read_list, shown};
use super::{LoadError, LoadErrors, Origin, read_document};
use crate::{OptionRow, Options, Value, extra_flags, option_table};

const MAX_LIST_ITEMS: usize = 1000;

/// The maximum number of characters of a name or value that an error message quotes.
pub(super) const MAX_QUOTED_CHARS: usize = 120;

/// Shortens a text of more than `max_chars` characters by replacing its middle with `...`.
#[must_use]
pub fn abbreviate(text: &str, max_chars: usize) -> String {
    let length = text.chars().count();
    if length <= max_chars {
        return text.to_owned();
    }
    let start: String = text.chars().take(max_chars / 2).collect();
    let end: String = text.chars().skip(length - max_chars / 2).collect();
    format!("{start}...{end}")
}

/// Refuses a request whose lists or regular expressions are too expensive to validate. Call this
/// before the options are parsed, because parsing compiles the regular expressions. A value that
/// the `current` options already have is never refused.
///
/// # Errors
///
/// Returns an error for each option that exceeds a limit, or a single error if the request is not
/// an options document.
pub fn validate_limits(request: &[u8], current: &Options) -> Result<(), LoadErrors> {
    let (_, document) = read_document(request, &Origin::Request)
        .map_err(|error| LoadErrors(vec![error]))?;
    let mut errors = Vec::new();
    for row in option_table() {
        let (section, key) = row.name.split_once('.').unwrap_or_default();
        let value = &document[section][key];
        if let Some(reason) = exceeded_limit(row, value, current) {
            errors.push(LoadError::Refused {
                option: row.name,
                value: shown(value),
                origin: Origin::Request,
                reason,
            });
        }
    }
    if errors.is_empty() {
        Ok(())
    } else {
        Err(LoadErrors(errors))
    }
}

/// Returns why `value` is too large for the option in `row`, or `None` if it is within the limits.
fn exceeded_limit(row: &OptionRow, value: &Json, current: &Options) -> Option<String> {
    if row.name.ends_with(".placement_constraint") {
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        return crate::placement::limits::exceeded_limit(
            &text,
            &current.node.placement_constraint,
        );
    }
    let Value::List(current_items) = (row.value)(current) else {
        return None;
    };
    let count = |items: &[String]| {
        if row.name == "etcd.extra_flags" {
            // One list item can contain several flags.
            extra_flags::parse(items).len().max(items.len())
        } else {
            items.len()
        }
    };
    let items = count(&read_list(value)?);
    if items <= MAX_LIST_ITEMS.max(count(&current_items)) {
        return None;
    }
    Some(format!(
        "it has {items} items, and a list may have at most {MAX_LIST_ITEMS}"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::GivenOptions;

    #[test]
    fn only_new_values_are_limited() {
        let constraints = |text: String| json!({"node": {"placement_constraint": text}});
        for document in [
            json!({"etcd": {"extra_flags": vec!["--a"; 1001]}}),
            json!({"etcd": {"extra_flags": ([" --a"; 1001].concat())}}),
            constraints("hostname:LIKE:(a{1000}){50}".to_owned()),
            constraints(["hostname:LIKE:a{1000}"; 50].join(",")),
            constraints(["hostname:UNIQUE"; 101].join(",")),
        ] {
            let request = document.to_string().into_bytes();
            let errors = validate_limits(&request, &Options::default()).unwrap_err();
            assert!(errors.to_string().contains("at most"), "{errors}");
            let current = GivenOptions::parse(&request, &Origin::Stored).unwrap();
            validate_limits(&request, &current.applied_to(&Options::default())).unwrap();
        }
        let hosts = constraints(format!(
            "hostname:LIKE:{}",
            ["agent-123.example.com"; 500].join("|")
        ));
        validate_limits(hosts.to_string().as_bytes(), &Options::default()).unwrap();
    }

    #[test]
    fn errors_stay_short() {
        let name = "a".repeat(10_000);
        let repeated = |times| vec![r#""count": 3"#; times].join(",");
        for document in [
            format!(r#"{{"node": {{{}}}}}"#, repeated(400)),
            format!(r#"{{"{name}": {{{}}}}}"#, repeated(2)),
            json!({"node": {&name: 1}}).to_string(),
            json!({"node": {"placement_constraint": format!("hostname:{name}")}})
                .to_string(),
        ] {
            let errors =
                GivenOptions::parse(document.as_bytes(), &Origin::Request).unwrap_err();
            assert!(errors.to_string().len() < 1500, "{errors}");
        }
        let mut options = Options::default();
        options.etcd.extra_flags = vec!["--name=a".to_owned(); 1000];
        assert!(options.check().0.len() < 30);
    }
}
