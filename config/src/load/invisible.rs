//! Error hints for invisible characters and stray spaces, which make a wrong option name or value
//! look correct.

/// Invisible characters that `char::is_whitespace` does not match.
const INVISIBLE_CHARACTERS: &str =
    "\u{ad}\u{200b}\u{200c}\u{200d}\u{200e}\u{200f}\u{2060}";

/// Advice for a character that is invisible, or that looks like an ASCII space.
fn character_hint(letter: char) -> Option<String> {
    let is_invisible = INVISIBLE_CHARACTERS.contains(letter)
        || letter.is_whitespace() && !letter.is_ascii();
    let code = u32::from(letter);
    is_invisible.then(|| format!("delete the invisible character U+{code:04X}"))
}

/// Advice for a text that has an invisible character, or a space at one of its ends.
pub(super) fn hint(text: &str) -> Option<String> {
    if let Some(hint) = text.chars().find_map(character_hint) {
        return Some(hint);
    }
    let end = if text.starts_with(' ') {
        "start"
    } else if text.ends_with(' ') {
        "end"
    } else {
        return None;
    };
    Some(format!("delete the space at its {end}"))
}

#[cfg(test)]
mod tests {
    use crate::GivenOptions;
    use crate::load::Origin;

    #[test]
    fn the_mistake_that_nobody_sees_is_named() {
        for (file, expected) in [
            (
                r#"{"backup": {"store": "s3://b/f "}}"#,
                "the space at its end",
            ),
            (
                r#"{"backup": {"store ": "s3://b/f"}}"#,
                "the space at its end",
            ),
            ("{\"etcd\u{200b}\": {\"quota\": 100}}", "U+200B"),
            ("{\"etcd\": {\"quo\u{200b}ta\": 100}}", "U+200B"),
            (r#"{"node": {"count": 0}}"#, "run `stop`"),
        ] {
            let error =
                GivenOptions::parse(file.as_bytes(), &Origin::Request).unwrap_err();
            assert!(error.to_string().contains(expected), "{file}: {error}");
        }
    }
}
