//! Options files may have comments and trailing commas.

use super::duplicate_warnings;
use crate::text_file;

const DCOS_SYNTAX_NOTE: &str = "note: the options file has comments or trailing commas. They are ignored here, \
    but `dcos package install` does not accept them";

/// Replaces comments and trailing commas with spaces, so that the parser reports errors at their
/// original line and column.
pub(super) fn blank_comments_and_trailing_commas(text: &str) -> String {
    let mut bytes = text.as_bytes().to_vec();
    // `strip_slice` fails only at a slash that starts no comment, and has already blanked that
    // slash. Restore it, or the invalid `/5` would be read as 5.
    let is_complete = json_strip_comments::strip_slice(&mut bytes).is_ok();
    if !is_complete
        && let Some(slash) = bytes
            .iter()
            .zip(text.bytes())
            .rposition(|(new, old)| *new != old)
    {
        bytes[slash] = b'/';
    }
    // `strip_slice` also blanks the newlines inside a block comment. Restore them to keep the line
    // numbers.
    for (line_end, _) in text.match_indices('\n') {
        bytes[line_end] = b'\n';
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns the warnings and notes to print to stderr about an options file that was accepted.
#[must_use]
pub fn options_file_warnings(file: &[u8]) -> Vec<String> {
    let text = text_file::decode(file).unwrap_or_default();
    let json = blank_comments_and_trailing_commas(&text);
    let warnings = duplicate_warnings(&json).into_iter();
    warnings
        .map(|warning| format!("warning: {warning}"))
        .chain((json != text).then(|| DCOS_SYNTAX_NOTE.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::load::{Origin, read_document};

    #[test]
    fn comments_and_trailing_commas_are_accepted_with_a_note() {
        let expected = json!({"a": ["http://b/#c,]"]});
        for file in [
            r#"{"a": ["http://b/#c,]",],}"#,
            "# größer\n{\"a\": [\"http://b/#c,]\"], // \"x\"\n}",
            "{/* \"a\": 1,\n*/ \"a\": [\"http://b/#c,]\"]} // end",
        ] {
            let (text, document) =
                read_document(file.as_bytes(), &Origin::Request).unwrap();
            assert_eq!(document, expected);
            assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok());
            assert_eq!(options_file_warnings(file.as_bytes()), [DCOS_SYNTAX_NOTE]);
        }
        assert!(options_file_warnings(expected.to_string().as_bytes()).is_empty());
    }

    #[test]
    fn errors_keep_their_position() {
        for (file, position) in [
            ("/* one\ntwo */ {\n\"a\": yes}", "request:3:6:"),
            ("// one\n{\"a\": /5}", "request:2:7:"),
            ("{\"a\": 1,,}", "request:1:9:"),
            ("{\"a\": 1 /* open }", "request:1:17:"),
        ] {
            let error = read_document(file.as_bytes(), &Origin::Request).unwrap_err();
            assert!(error.to_string().starts_with(position), "{error}");
        }
    }
}
