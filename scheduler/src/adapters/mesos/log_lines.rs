//! Selects the lines of a sandbox log that are shown to operators, and redacts secrets from them.
//!
//! etcd, its executor and Mesos all write to the same file.

use std::ops::Range;

use etcd_config::{HIDDEN, hide_url_secrets};
use mesos_v1::FILE_PIECE;
use serde::de::IgnoredAny;

use crate::adapters::artifacts::ARTIFACT_PATH;

/// The process whose log lines are requested. Lines of unknown origin, such as the output of a
/// crash, are shown for both variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogWriter {
    Etcd,
    /// The executor, and the Mesos processes that run before it, such as the fetcher.
    Executor,
}

/// The prefix of every line in etcd's JSON log.
const ETCD_LINE_PREFIX: &str = r#"{"level":"#;

/// The fields of etcd's log lines that are redacted, because they can contain auth tokens or the
/// keys that clients access.
const SECRET_FIELDS: [&str; 8] = [
    "detail",
    "key",
    "range-end",
    "request",
    "request content",
    "request key",
    "steps",
    "token",
];
const REDACTED: &str = r#""left out""#;

/// Returns the log lines that belong to `writer`, with secrets redacted. `restore_from` is the
/// value of `backup.restore_from`. It is redacted too, because the Mesos fetcher logs that URL and
/// it gives access to all data.
pub(crate) fn visible_lines(
    lines: &[u8],
    writer: LogWriter,
    restore_from: Option<&str>,
) -> Vec<String> {
    let lines = lines.split_inclusive(|byte| *byte == b'\n');
    let lines = lines.map(String::from_utf8_lossy);
    let lines = lines.filter(|line| belongs_to_writer(line, writer));
    lines
        .map(|line| redact_secrets(line.trim_end(), restore_from))
        .collect()
}

fn belongs_to_writer(line: &str, writer: LogWriter) -> bool {
    let line = line.trim_end();
    let (is_from_etcd, is_from_executor) =
        (line.starts_with(ETCD_LINE_PREFIX), is_executor_line(line));
    // Log rotation may split one of etcd's lines across two files. The second half is dropped,
    // since it could contain a secret whose field name was cut off.
    let is_split_remainder = !is_from_etcd && !is_from_executor && line.ends_with('}');
    !is_split_remainder
        && match writer {
            LogWriter::Etcd => !is_from_executor,
            LogWriter::Executor => !is_from_etcd,
        }
}

fn is_executor_line(line: &str) -> bool {
    let mut words = line.split_whitespace();
    let mut word = || words.next().unwrap_or_default();
    let (first, second) = (word(), word());
    let levels = ["ERROR", "WARN", "INFO", "DEBUG", "TRACE"];
    let is_from_tracing = first.ends_with('Z') && levels.contains(&second);
    // Mesos' lines begin like `I1220 15:29:47.123456`.
    let day = first.strip_prefix(['I', 'W', 'E', 'F']).unwrap_or_default();
    let is_from_mesos = day.len() >= 4 && day.bytes().all(|byte| byte.is_ascii_digit());
    is_from_tracing || is_from_mesos || first == "etcd-executor:"
}

fn redact_secrets(line: &str, restore_from: Option<&str>) -> String {
    let mut line = line.replace(r"\/", "/");
    if let Some(url) = restore_from.filter(|from| from.contains("://")) {
        line = line.replace(url, HIDDEN);
    }
    // A quote or a space ends a URL. Each word is redacted separately, since an `@` later in the
    // line, as in a stack trace, would be mistaken for the end of a password.
    let words = line.split_inclusive(['"', ' ']);
    let mut redacted: String = words.map(hide_url_secrets).collect();
    for name in SECRET_FIELDS {
        redacted = redact_field(&redacted, name);
    }
    // The URL path from which a launch downloads its binaries is secret.
    let mut parts = redacted.split(ARTIFACT_PATH);
    let mut redacted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|letter: char| letter.is_ascii_hexdigit());
        redacted.extend([ARTIFACT_PATH, "...", rest]);
    }
    // Remove control characters, which a terminal could interpret as commands.
    redacted.retain(|letter| letter == '\t' || !letter.is_control());
    redacted
}

/// Redacts every value of the JSON field `name` in `line`. The line may be truncated.
fn redact_field(line: &str, name: &str) -> String {
    let field = format!("\"{name}\":");
    let (mut redacted, mut rest) = (String::new(), line);
    while let Some((before, value)) = rest.split_once(&field) {
        let mut values =
            serde_json::Deserializer::from_str(value).into_iter::<IgnoredAny>();
        let end = match values.next() {
            Some(Ok(_)) => values.byte_offset(),
            _ => value.len(),
        };
        redacted.extend([before, &field, REDACTED]);
        rest = &value[end..];
    }
    redacted + rest
}

/// Returns the offset of the first line that begins within a `chunk` of a log file. Only the
/// first chunk of a file (`is_first`) is known to begin at the start of a line.
fn first_line_start(chunk: &[u8], is_first: bool) -> usize {
    let end = chunk.iter().position(|byte| *byte == b'\n');
    match end {
        _ if is_first => 0,
        Some(end) => end + 1,
        None => chunk.len(),
    }
}

/// Returns the range of the complete lines in a `chunk` of a log file. An incomplete last
/// line is left for the next chunk, unless `is_last` is set. A line that is longer than a whole
/// chunk is truncated.
///
/// Every chunk but the first must include the byte before the wanted offset, which shows whether a
/// line begins at that offset.
pub(crate) fn whole_lines(chunk: &[u8], is_first: bool, is_last: bool) -> Range<usize> {
    let begin = first_line_start(chunk, is_first);
    let lines = &chunk[begin..];
    let is_full = chunk.len() as u64 >= FILE_PIECE;
    let end = match lines.iter().rposition(|byte| *byte == b'\n') {
        _ if is_last => lines.len(),
        Some(end) => end + 1,
        None if is_full && begin <= 1 => lines.len(),
        None => 0,
    };
    begin..begin + end
}

/// Walks backwards through a `chunk` of a log file, and decrements `remaining` for each line of
/// `writer` until it reaches zero. Returns the offset of the last line visited.
pub(crate) fn count_lines_backwards(
    chunk: &[u8],
    is_first: bool,
    writer: LogWriter,
    remaining: &mut usize,
) -> usize {
    let first = first_line_start(chunk, is_first);
    if first == chunk.len() {
        // The whole chunk lies within one very long line.
        return 0;
    }
    let mut begin = chunk.len();
    while *remaining > 0 && begin > first {
        let before = &chunk[first..begin - 1];
        let end = before.iter().rposition(|byte| *byte == b'\n');
        let line = end.map_or(first, |end| first + end + 1);
        let text = String::from_utf8_lossy(&chunk[line..begin]);
        *remaining -= usize::from(belongs_to_writer(&text, writer));
        begin = line;
    }
    begin
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: usize = FILE_PIECE as usize;

    #[test]
    fn who_wrote_a_line() {
        #[track_caller]
        fn check(line: &str, is_from_etcd: bool, is_from_executor: bool) {
            let found = [LogWriter::Etcd, LogWriter::Executor]
                .map(|it| belongs_to_writer(line, it));
            assert_eq!(found, [is_from_etcd, is_from_executor], "{line}");
        }
        check(r#"{"level":"info","msg":"ready"}"#, true, false);
        check("2026-12-20T15:29:47.1Z  INFO starting etcd", false, true);
        check(
            "I1220 15:29:47.123456 42 fetcher.cpp:562] Fetching {}",
            false,
            true,
        );
        check("etcd-executor: no such file", false, true);
        // Output of a crash or a shell, and the second half of a line that log rotation has split.
        check("panic: no space left on device", true, true);
        check("sh: 1: exec: ./etcd-executor: not found", true, true);
        check("", true, true);
        check(r#"key:\"a\" ","took":"1s"}"#, false, false);
    }

    #[test]
    fn secrets_are_left_out() {
        #[track_caller]
        fn check(line: &str, expected: &str) {
            assert_eq!(redact_secrets(line, Some("https://h/s3cr3t")), expected);
        }
        check(
            r#"{"level":"warn","msg":"slow","request":"put:<key:\"a}\" >","took":"1s"}"#,
            r#"{"level":"warn","msg":"slow","request":"left out","took":"1s"}"#,
        );
        check(
            r#"{"detail":"{range_begin:a}","steps":["'a' (1s)","b"],"step_count":2}"#,
            r#"{"detail":"left out","steps":"left out","step_count":2}"#,
        );
        check(
            r#"{"key":"a","key":"b"}"#,
            r#"{"key":"left out","key":"left out"}"#,
        );
        check(
            r#"{"msg":"cut","token":"abc"#,
            r#"{"msg":"cut","token":"left out""#,
        );
        check(r#"{"msg":"\"key\":\"x\""}"#, r#"{"msg":"\"key\":\"x\""}"#);
        check(
            r#"{"value":"http:\/\/10.0.0.5:8080\/artifacts\/0a1b2c\/etcd"}"#,
            r#"{"value":"http://10.0.0.5:8080/artifacts/.../etcd"}"#,
        );
        check("from http://me:secret@h/x", "from http://...@h/x");
        check("Fetching URI 'https://h/s3cr3t'", "Fetching URI '<hidden>'");
        check(
            "from 'http://h/x?sig=1' to",
            "from 'http://h/x?<hidden>' to",
        );
        let trace =
            r#"{"error":"dial http://h:1","stacktrace":"a.b/c/v3@v3.7.4/d.go:9"}"#;
        check(trace, trace);
        check("a\u{1b}[2J\tb\u{7}", "a[2J\tb");
        check("<script>", "<script>");
    }

    #[test]
    fn pieces_are_cut_at_lines() {
        #[track_caller]
        fn check(chunk: &str, [is_first, is_last]: [bool; 2], expected: &str) {
            let found = whole_lines(chunk.as_bytes(), is_first, is_last);
            assert_eq!(&chunk[found], expected, "{is_first} {is_last}");
        }
        check("a\nb\nc", [true, false], "a\nb\n");
        check("a\nb\nc", [true, true], "a\nb\nc");
        check("\nb\nc", [false, false], "b\n");
        // The chunk begins in the middle of a line.
        check("a\nb\nc", [false, false], "b\n");
        check("a", [false, true], "");
        check("\n", [false, false], "");
        check("a", [true, false], "");
        let long = "x".repeat(CHUNK);
        check(&long, [true, false], &long);
        check(&format!("\n{long}"), [false, false], &long);
        check(&long, [false, false], "");
    }

    #[test]
    fn the_last_lines_are_counted() {
        #[track_caller]
        fn check(chunk: &str, is_first: bool, wanted: usize, expected: (&str, usize)) {
            let mut left = wanted;
            let writer = LogWriter::Etcd;
            let begin =
                count_lines_backwards(chunk.as_bytes(), is_first, writer, &mut left);
            assert_eq!((&chunk[begin..], left), expected, "{chunk:?} {wanted}");
        }
        check("a\nb\nc\n", true, 2, ("b\nc\n", 0));
        check("a\nb\nc\n", true, 5, ("a\nb\nc\n", 2));
        check("a\nb\nc\n", false, 5, ("b\nc\n", 3));
        check("a\nb\nc", true, 1, ("c", 0));
        check(
            "a\netcd-executor: x\nb\n",
            true,
            2,
            ("a\netcd-executor: x\nb\n", 0),
        );
        // The line begins in an earlier chunk, so it is not counted.
        check("aaa", false, 1, ("aaa", 1));
        check("aaa\n", false, 1, ("aaa\n", 1));
    }
}
