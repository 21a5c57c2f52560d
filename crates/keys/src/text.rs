//! Escapes keys and values, which are arbitrary bytes, as text. The escaping is lossless, and the
//! text cannot contain terminal control sequences.

/// Converts bytes to text. Control characters, invalid UTF-8 and a backslash before an `x` are
/// escaped as `\xNN`.
pub fn escape_bytes(bytes: &[u8]) -> String {
    fn escape(text: &mut String, bytes: &[u8]) {
        for byte in bytes {
            text.push_str("\\x");
            let digits = [byte >> 4, byte & 15].map(|it| char::from_digit(it.into(), 16));
            text.extend(digits.into_iter().flatten());
        }
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for (at, letter) in chunk.valid().char_indices() {
            let rest = &chunk.valid().as_bytes()[at..];
            match letter.is_control()
                || is_bidi_control(letter)
                || rest.starts_with(b"\\x")
            {
                true => escape(&mut text, &rest[..letter.len_utf8()]),
                false => text.push(letter),
            }
        }
        escape(&mut text, chunk.invalid());
    }
    text
}

/// Whether a character has the Unicode property `Bidi_Control`. Such characters reorder the text
/// around them.
fn is_bidi_control(letter: char) -> bool {
    matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Converts text with `\xNN` escapes back to bytes. This is the inverse of [`escape_bytes`].
pub fn unescape(text: &str) -> Vec<u8> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let (mut bytes, mut rest) = (Vec::with_capacity(text.len()), text.as_bytes());
    while let [first, after @ ..] = rest {
        if let [b'\\', b'x', high, low, after @ ..] = rest
            && let Some((high, low)) = digit(high).zip(digit(low))
        {
            bytes.push((high * 16 + low) as u8);
            rest = after;
        } else {
            bytes.push(*first);
            rest = after;
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_key_cannot_reverse_the_text_around_it() {
        let (key, text) = ("a\u{202e}ü".as_bytes(), r"a\xe2\x80\xaeü");
        assert_eq!(super::escape_bytes(key), text);
        assert_eq!(super::unescape(text), key);
    }
}
