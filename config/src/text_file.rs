//! The text of files that people write, whatever program they saved it with.
//!
//! Some editors put a byte-order mark before the first letter, so the first name in a file is not
//! what it seems. Windows ends lines in its own way, and `PowerShell` may write UTF-16.

use std::io::Read;
use std::path::Path;
use std::{fs, io};

/// Why a file has no text for us. No text of it is repeated, because it may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// There is nothing but spaces, at most.
    #[error("it is empty")]
    Empty,
    /// Windows writes it.
    #[error("it is UTF-16 text. Save it as UTF-8")]
    Utf16,
    /// For example an archive.
    #[error("it is a binary file, and not text")]
    Binary,
    /// For example Latin-1.
    #[error("line {0} has a character that is not UTF-8. Save the file as UTF-8")]
    OtherLetters(usize),
    /// A certificate or key in another format.
    #[error(
        "it is a binary file, and not PEM. Convert it with `openssl x509 -inform der`, `openssl \
         pkey -inform der` or `openssl pkcs12 -nodes`"
    )]
    BinaryCertificate,
    /// Something else in the place of a certificate or key.
    #[error("it has no line like -----BEGIN CERTIFICATE-----, so it is not PEM")]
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

const UTF16_MARKS: [&[u8]; 2] = [b"\xff\xfe", b"\xfe\xff"];
const UTF8_MARK: char = '\u{feff}';

/// The text, without byte-order marks and with `\n` at the end of each line.
///
/// # Errors
///
/// If it is empty or no UTF-8 text.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    if is_utf16(bytes) {
        return Err(NotText::Utf16);
    }
    let is_strange =
        |byte: &u8| byte.is_ascii_control() && !b"\t\n\r\x0c\x1b".contains(byte);
    if bytes.iter().any(is_strange) {
        return Err(NotText::Binary);
    }
    let text = std::str::from_utf8(bytes).map_err(|why| {
        let before = &bytes[..why.valid_up_to()];
        let lines = before.iter().filter(|byte| **byte == b'\n').count();
        NotText::OtherLetters(lines + 1)
    })?;
    match without_marks(text) {
        text if text.trim().is_empty() => Err(NotText::Empty),
        text => Ok(text),
    }
}

/// The text of certificates or keys in PEM format.
///
/// # Errors
///
/// If it is something else.
pub fn decode_pem(bytes: &[u8]) -> Result<String, NotText> {
    let text = match decode(bytes) {
        Err(NotText::Binary) => return Err(NotText::BinaryCertificate),
        // Tools write names between the blocks, in letters of any kind.
        Err(NotText::OtherLetters(_)) => without_marks(&String::from_utf8_lossy(bytes)),
        text => text?,
    };
    match text.contains("-----BEGIN ") {
        true => Ok(text),
        false => Err(NotText::NoPem),
    }
}

fn without_marks(text: &str) -> String {
    // Files that were joined have marks in the middle, too.
    let text = text.replace(UTF8_MARK, "").replace("\r\n", "\n");
    text.replace('\r', "\n")
}

/// Without a mark, every second byte of English text is zero.
fn is_utf16(bytes: &[u8]) -> bool {
    let (pairs, _) = bytes.as_chunks::<2>();
    let is_letter = |pair: &[u8; 2]| (pair[0] == 0) != (pair[1] == 0);
    UTF16_MARKS.iter().any(|mark| bytes.starts_with(mark))
        || !pairs.is_empty() && pairs.iter().all(is_letter)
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
        check(b"\xff\xfea\0=\0b\0", Err(NotText::Utf16));
        check(b"\xfe\xff\0a\0=\0b", Err(NotText::Utf16));
        check(b"a\0=\0b\0\r\0\n\0", Err(NotText::Utf16));
        check(b"\x1f\x8b\x08\0\0\0", Err(NotText::Binary));
        check(b"a=b\0", Err(NotText::Binary));
        check(b"a=b\n# gr\xfcn", Err(NotText::OtherLetters(2)));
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
        check(b"\x30\x82\x03\x01", Err(NotText::BinaryCertificate));
        check(b"hunter2", Err(NotText::NoPem));
        check(b"", Err(NotText::Empty));
        check(b"\xff\xfe-\0-\0", Err(NotText::Utf16));
    }
}
