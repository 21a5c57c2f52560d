//! Hides the values of options that give access to a secret.
//!
//! Whoever knows the signed URL of a key can fetch the key, so the option table marks such options.
//! Events, logs and clients without write access get [`HIDDEN`] in place of their values. Any other
//! option may still be a URL with a password or a signature, and those parts of it are hidden.

use crate::{Change, Value, find_option, hide_url_passwords};

/// The placeholder for a redacted value. No option accepts it, so that redacted output cannot be
/// stored by mistake.
pub const HIDDEN: &str = "<hidden>";

/// Returns an option's value with its secrets hidden. An empty value is kept, because it only shows
/// that the option is not used.
#[must_use]
pub fn redact(option: &str, value: &Value) -> Value {
    match value {
        Value::Text(text) => Value::Text(redact_text(option, text)),
        Value::List(items) => {
            Value::List(items.iter().map(|item| redact_text(option, item)).collect())
        }
        other => other.clone(),
    }
}

fn redact_text(option: &str, text: &str) -> String {
    // An unknown option comes from another release and may give access to a secret, so it is hidden
    // too.
    let leads_to_secret = find_option(option).is_none_or(|row| row.leads_to_secret);
    if leads_to_secret && !text.is_empty() {
        HIDDEN.to_owned()
    } else if text.contains("://") {
        hide_url_secrets(text)
    } else {
        text.to_owned()
    }
}

/// Redacts every option of a document that has the form of an options file.
#[cfg(feature = "load")]
pub fn redact_document(document: &mut serde_json::Value) {
    fn redact_json(option: &str, value: &mut serde_json::Value) {
        match value {
            serde_json::Value::String(text) => *text = redact_text(option, text),
            serde_json::Value::Array(items) => {
                items.iter_mut().for_each(|item| redact_json(option, item));
            }
            _ => {}
        }
    }
    for (section, options) in document.as_object_mut().into_iter().flatten() {
        for (key, value) in options.as_object_mut().into_iter().flatten() {
            redact_json(&format!("{section}.{key}"), value);
        }
    }
}

/// Whether `text` contains a redaction placeholder, which means that it was copied from redacted
/// output.
#[must_use]
pub fn is_redacted(text: &str) -> bool {
    text.contains(HIDDEN) || (text.contains("://") && text.contains("...@"))
}

/// Hides the password and the query string of each URL in `text`. A query string may contain a
/// signature.
#[must_use]
pub fn hide_url_secrets(text: &str) -> String {
    replace_urls(&hide_url_passwords(text), |url| match url.split_once('?') {
        Some((address, _)) => format!("{address}?{HIDDEN}"),
        None => url.to_owned(),
    })
}

/// Replaces each HTTP or HTTPS URL in a text. A URL ends before white space, or before the quote that closes it.
#[must_use]
pub fn replace_urls(text: &str, replace: impl Fn(&str) -> String) -> String {
    let (mut result, mut rest) = (String::new(), text);
    while let Some(start) = ["http://", "https://"]
        .iter()
        .filter_map(|scheme| rest.find(scheme))
        .min()
    {
        let (before, from_url) = rest.split_at(start);
        let end = from_url
            .find(|letter: char| letter.is_whitespace() || letter == '"')
            .unwrap_or(from_url.len());
        let mut url = &from_url[..end];
        if before.ends_with('\'')
            && let Some(quote) = url.rfind('\'')
        {
            url = &url[..quote];
        }
        result.push_str(before);
        result.push_str(&replace(url));
        rest = &from_url[url.len()..];
    }
    result + rest
}

impl Change {
    /// Returns this change with the secrets in its old and new values hidden.
    #[must_use]
    pub fn redacted(&self) -> Change {
        Change {
            from: redact(self.option, &self.from),
            to: redact(self.option, &self.to),
            ..*self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_lose_their_passwords_and_queries() {
        for (text, expected) in [
            ("https://me:pw@h/x?sig=1", "https://...@h/x?<hidden>"),
            (
                "fetch 'http://h/x?a='b': 404, http://h:1 too?",
                "fetch 'http://h/x?<hidden>': 404, http://h:1 too?",
            ),
            (
                r#"{"uri":"http://h?s=1","x":1}"#,
                r#"{"uri":"http://h?<hidden>","x":1}"#,
            ),
        ] {
            assert_eq!(hide_url_secrets(text), expected);
            assert_eq!(hide_url_secrets(expected), expected);
            assert!(is_redacted(expected) && !is_redacted(text));
        }
    }
}
