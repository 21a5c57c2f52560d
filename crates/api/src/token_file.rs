//! Token files, as clients of the API read them.

/// The first token that may write, else the first one that may operate, else the first. The
/// scheduler's own file has lines like `write:TOKEN alice`; a file with nothing but a token
/// will do, too.
pub fn best_token(text: &str) -> Option<&str> {
    let (mut reads, mut operates) = (None, None);
    for line in text.lines().map(str::trim) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        // The scheduler accepts a space after the scope.
        let (scope, rest) = match line.split_once(':') {
            Some((scope @ ("read" | "operate" | "write"), rest)) => (scope, rest),
            _ => ("write", line),
        };
        let token = rest.split_whitespace().next();
        match scope {
            "read" => reads = reads.or(token),
            "operate" => operates = operates.or(token),
            _ => return token,
        }
    }
    operates.or(reads)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_files() {
        #[track_caller]
        fn check(text: &str, expected: Option<&str>) {
            assert_eq!(best_token(text), expected, "{text:?}");
        }
        check("abc\n", Some("abc"));
        check("# who\n\nread:r bob\nwrite:w alice\n", Some("w"));
        check("write: w alice\n", Some("w"));
        check("read:r bob\n", Some("r"));
        check("read:r\nbare\n", Some("bare"));
        check("read:r\noperate:o\n", Some("o"));
        check("# nothing\n", None);
        check("", None);
    }
}
