//! The text of files that people write, whatever program they saved it with.
//!
//! Some editors put a byte-order mark before the first letter, so the first name in a file is not
//! what it seems. Windows ends lines in its own way.

use std::io::Read;
use std::path::Path;
use std::{fs, io};

/// Why a file has no text for us. No text of it is repeated, because it may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// There is nothing but spaces, at most.
    #[error("it is empty")]
    Empty,
    /// This line has a control character, or bytes that are not UTF-8.
    #[error("line {0} is not UTF-8 text. Save the file as UTF-8")]
    NotUtf8(usize),
    /// Something else in the place of a certificate or key.
    #[error(
        "it is not PEM: it has no line like -----BEGIN CERTIFICATE----- in UTF-8. Convert DER or PKCS#12 with `openssl`"
    )]
    NoPem,
}

/// Reads a file that people write.
///
/// # Errors
///
/// If the system refuses, or the file has no text: see [`NotText`].
pub fn read(path: &Path) -> io::Result<String> {
    decode(&read_bounded(path)?).map_err(invalid)
}

/// Reads certificates or keys in PEM format.
///
/// # Errors
///
/// As [`read`].
pub fn read_pem(path: &Path) -> io::Result<String> {
    decode_pem(&read_bounded(path)?).map_err(invalid)
}

/// Far above any bundle of certificates. A device such as `/dev/zero` has no end.
const LIMIT_MEGABYTES: u64 = 16;

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut file = fs::File::open(path)?.take((LIMIT_MEGABYTES << 20) + 1);
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        let message = format!("it is larger than the limit of {LIMIT_MEGABYTES} MB");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

fn invalid(why: NotText) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// The text, without byte-order marks and with `\n` at the end of each line.
///
/// The stored digests of secrets derive from this text, and from whether there is one.
///
/// # Errors
///
/// If it is empty or no UTF-8 text.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let is_control =
        |letter: char| letter.is_ascii_control() && !"\t\n\r\x0c\x1b".contains(letter);
    let text = valid.split(is_control).next().unwrap_or_default();
    if text.len() < bytes.len() {
        return Err(NotText::NotUtf8(text.matches('\n').count() + 1));
    }
    normalize(text)
}

/// The text of certificates or keys in PEM format. Tools write names between the blocks in any encoding.
///
/// # Errors
///
/// If it is something else.
pub fn decode_pem(bytes: &[u8]) -> Result<String, NotText> {
    let text = normalize(&String::from_utf8_lossy(bytes))?;
    if !text.contains("-----BEGIN ") {
        return Err(NotText::NoPem);
    }
    Ok(text)
}

fn normalize(text: &str) -> Result<String, NotText> {
    // Files that were joined have marks in the middle, too.
    let text = text.replace('\u{feff}', "").replace("\r\n", "\n");
    if text.trim().is_empty() {
        return Err(NotText::Empty);
    }
    Ok(text.replace('\r', "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_file_is_refused_with_the_limit() {
        let error = read(Path::new("/dev/zero")).unwrap_err();
        assert!(error.to_string().contains("limit of 16 MB"), "{error}");
    }

    #[test]
    fn whatever_it_was_saved_with() {
        #[track_caller]
        fn check(bytes: &[u8], expected: Result<&str, NotText>) {
            assert_eq!(decode(bytes), expected.map(str::to_owned), "{bytes:?}");
        }
        check(b"a=b\n", Ok("a=b\n"));
        check(b"\xef\xbb\xbfa=b\r\nc=d\r\n", Ok("a=b\nc=d\n"));
        check(b"a\rb", Ok("a\nb"));
        check(b"a\n\xef\xbb\xbfb", Ok("a\nb"));
        check("gr\u{fc}n".as_bytes(), Ok("gr\u{fc}n"));
        check(b"", Err(NotText::Empty));
        check(b"\xef\xbb\xbf \r\n", Err(NotText::Empty));
        check(b"\xff\xfea\0=\0b\0", Err(NotText::NotUtf8(1)));
        check(b"\xfe\xff\0a\0=\0b", Err(NotText::NotUtf8(1)));
        check(b"a\0=\0b\0\r\0\n\0", Err(NotText::NotUtf8(1)));
        check(b"\x1f\x8b\x08\0\0\0", Err(NotText::NotUtf8(1)));
        check(b"a=b\0", Err(NotText::NotUtf8(1)));
        check(b"a=b\n# gr\xfcn", Err(NotText::NotUtf8(2)));
    }

    #[test]
    fn certificates() {
        #[track_caller]
        fn check(bytes: &[u8], expected: Result<&str, NotText>) {
            let found = decode_pem(bytes);
            assert_eq!(found, expected.map(str::to_owned), "{bytes:?}");
        }
        let block = "-----BEGIN X-----\n";
        check(b"\xef\xbb\xbf-----BEGIN X-----\r\n", Ok(block));
        check(
            b"name: gr\xfcn\r-----BEGIN X-----\r",
            Ok("name: gr\u{fffd}n\n-----BEGIN X-----\n"),
        );
        check(b"\x30\x82\x03\x01", Err(NotText::NoPem));
        check(b"hunter2", Err(NotText::NoPem));
        check(b"", Err(NotText::Empty));
        check(b"\xff\xfe-\0-\0", Err(NotText::NoPem));
    }
}
