//! Parses the file with the keys that encrypt the CAs in the state store.
//!
//! Normally each line is a key or a comment. However, the first key may also span several lines or
//! be binary, and releases before 1.4.0 treated comments as keys. So any text that the CAs are
//! encrypted with counts as a key for as long as the file contains it.

use etcd_api::sealed::candidate_keys;

use super::CertificateError;

/// The minimum length of a key in bytes, which is the length of the output of `openssl rand -hex
/// 16`.
pub(super) const MIN_KEY_BYTES: usize = 32;

pub(crate) type Key = Vec<u8>;

/// Returns the trimmed lines of `text`, without comments and blank lines.
pub(super) fn key_lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| *byte == b'\n')
        .map(<[u8]>::trim_ascii)
        .filter(|line| !matches!(line, [] | [b'#', ..]))
}

fn is_valid_key(line: &[u8]) -> bool {
    line.len() >= MIN_KEY_BYTES && !line.contains(&b' ')
}

/// Returns the keys in a key file when none is known beforehand, as at a first start or after the
/// state was lost. The list is never empty.
pub(super) fn initial_keys(file: &[u8]) -> Result<Vec<Key>, CertificateError> {
    let trimmed_file = file.trim_ascii();
    let length: usize = key_lines(file).map(|line| line.len() + 1).sum();
    if length > 0 && key_lines(file).all(is_valid_key) {
        Ok(key_lines(file).map(Key::from).collect())
    } else if length > MIN_KEY_BYTES
        || is_valid_key(trimmed_file)
        || std::str::from_utf8(trimmed_file).is_err()
    {
        Ok(vec![trimmed_file.to_vec()])
    } else {
        Err(CertificateError::ShortKey(
            "apart from comments, the key".to_owned(),
        ))
    }
}

/// Returns the keys in a key file, beginning with the `keys_in_use` that it still contains. Fails
/// if the file contains none of the `keys_in_use`, so the list is never empty.
pub(super) fn keys(
    file: &[u8],
    keys_in_use: &[Key],
) -> Result<Vec<Key>, CertificateError> {
    let candidates = candidate_keys(file);
    let mut keys: Vec<Key> = keys_in_use
        .iter()
        .filter(|key| candidates.contains(&key.as_slice()))
        .cloned()
        .collect();
    if keys.is_empty() {
        return Err(CertificateError::OtherKey);
    }
    let is_in_key = |line: &&[u8]| {
        keys.iter()
            .flat_map(|key| key_lines(key))
            .any(|part| part == *line)
    };
    let all_lines: Vec<&[u8]> = key_lines(file).collect();
    let (lines_above, lines_below) = all_lines.split_at(
        all_lines
            .iter()
            .position(is_in_key)
            .unwrap_or(all_lines.len()),
    );
    let mut added: Vec<&[u8]> = lines_below
        .iter()
        .copied()
        .filter(|line| !is_in_key(line))
        .collect();
    if !added.iter().copied().all(is_valid_key) {
        return Err(CertificateError::ShortKey(
            "each new line must have no spaces, and".to_owned(),
        ));
    }
    // The lines above the known key are keys only if all of them are valid. Otherwise they are the
    // remains of a retired multi-line key.
    if lines_above.iter().copied().all(is_valid_key) {
        added.extend(lines_above);
    }
    // If the file has only one key line, the key in use may be that line together with the
    // comments. Adding the line as a key of its own lets an operator edit the comments.
    added.extend(
        all_lines
            .iter()
            .filter(|line| all_lines.len() == 1 && is_valid_key(line)),
    );
    for line in added {
        if !keys.iter().any(|key| key == line) {
            keys.push(line.to_vec());
        }
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expands the placeholders in `pattern`: A and B are one-line keys, C is a comment, and P is a
    /// multi-line key.
    fn expand(pattern: &str) -> Key {
        pattern
            .replace('A', &"a".repeat(32))
            .replace('B', &"b".repeat(32))
            .replace('C', "# a copy of this key is in the vault, see the ticket")
            .replace('P', &format!("--- begin\n{}\n--- end", "p".repeat(64)))
            .into_bytes()
    }

    #[test]
    fn comments_are_no_keys_unless_they_are_in_use() {
        for (file, key_in_use, expected) in [
            ("C\nA\r\n\nC", None, &["A"][..]),
            ("A\nB", None, &["A", "B"]),
            ("P\n", None, &["P"]),
            ("#A", None, &["#A"]),
            ("C\nshort", None, &[]),
            ("A\nC\n", Some("A"), &["A"]),
            ("A\nC\nB\nB", Some("A"), &["A", "B"]),
            ("A\nB", Some("B"), &["B", "A"]),
            ("A\nC", Some("C"), &["C", "A"]),
            ("C\nA", Some("C\nA"), &["C\nA", "A"]),
            ("C\nP\nA\nB\nC", Some("P"), &["P", "A", "B"]),
            ("P\nB", Some("B"), &["B"]),
            ("A\n// C", Some("A"), &[]),
            ("AB", Some("A"), &[]),
        ] {
            let found = match key_in_use {
                Some(key_in_use) => keys(&expand(file), &[expand(key_in_use)]),
                None => initial_keys(&expand(file)),
            };
            assert_eq!(
                found.unwrap_or_default(),
                Vec::from_iter(expected.iter().copied().map(expand)),
                "{file:?}"
            );
        }
    }
}
