//! Which lines of a sandbox' log are shown, and what is left out of them.
//!
//! etcd, its executor and Mesos write to the same file.

use std::ops::Range;

use etcd_config::{HIDDEN, hide_url_secrets};
use mesos_v1::FILE_PIECE;
use serde::de::IgnoredAny;

use crate::adapters::artifacts::ARTIFACT_PATH;

/// Whose lines are wanted. Lines whose writer is not known, as after a crash, are in both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writer {
    /// The member.
    Etcd,
    /// The executor, and Mesos before it.
    Executor,
}

/// How lines of etcd begin.
const OF_ETCD: &str = r#"{"level":"#;

/// Fields of etcd's lines that can have tokens, and the keys of clients.
const SECRET: [&str; 8] = [
    "detail",
    "key",
    "range-end",
    "request",
    "request content",
    "request key",
    "steps",
    "token",
];
const LEFT_OUT: &str = r#""left out""#;

/// The lines of a part of a log that are wanted, as text for people. Mesos' fetcher logs the URL of
/// `backup.restore_from`, which leads to all data.
pub(crate) fn shown(
    lines: &[u8],
    writer: Writer,
    restore_from: Option<&str>,
) -> Vec<String> {
    let lines = lines.split_inclusive(|byte| *byte == b'\n');
    let lines = lines.map(String::from_utf8_lossy);
    let lines = lines.filter(|line| is_wanted(line, writer));
    lines
        .map(|line| without_secrets(line.trim_end(), restore_from))
        .collect()
}

fn is_wanted(line: &str, writer: Writer) -> bool {
    let line = line.trim_end();
    let (of_etcd, of_executor) = (line.starts_with(OF_ETCD), is_of_executor(line));
    // Mesos may divide a line between two files. The rest of one could be a secret.
    let is_rest = !of_etcd && !of_executor && line.ends_with('}');
    !is_rest
        && match writer {
            Writer::Etcd => !of_executor,
            Writer::Executor => !of_etcd,
        }
}

fn is_of_executor(line: &str) -> bool {
    let mut words = line.split_whitespace();
    let mut word = || words.next().unwrap_or_default();
    let (first, second) = (word(), word());
    let levels = ["ERROR", "WARN", "INFO", "DEBUG", "TRACE"];
    let is_ours = first.ends_with('Z') && levels.contains(&second);
    // `I1220 15:29:47.123456`
    let day = first.strip_prefix(['I', 'W', 'E', 'F']).unwrap_or_default();
    let is_of_mesos = day.len() >= 4 && day.bytes().all(|byte| byte.is_ascii_digit());
    is_ours || is_of_mesos || first == "etcd-executor:"
}

fn without_secrets(line: &str, restore_from: Option<&str>) -> String {
    let mut line = line.replace(r"\/", "/");
    if let Some(url) = restore_from.filter(|from| from.contains("://")) {
        line = line.replace(url, HIDDEN);
    }
    // No URL goes on after these, and stack traces have an `@`, too.
    let words = line.split_inclusive(['"', ' ']);
    let mut shown: String = words.map(hide_url_secrets).collect();
    for name in SECRET {
        shown = without_field(&shown, name);
    }
    // The path from which a launch fetches its programs is secret.
    let mut parts = shown.split(ARTIFACT_PATH);
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|letter: char| letter.is_ascii_hexdigit());
        shown.extend([ARTIFACT_PATH, "...", rest]);
    }
    // Terminals obey some of these.
    shown.retain(|letter| letter == '\t' || !letter.is_control());
    shown
}

/// The line without the values of a field of its JSON, which may be cut.
fn without_field(line: &str, name: &str) -> String {
    let field = format!("\"{name}\":");
    let (mut shown, mut rest) = (String::new(), line);
    while let Some((before, value)) = rest.split_once(&field) {
        let mut values =
            serde_json::Deserializer::from_str(value).into_iter::<IgnoredAny>();
        let end = match values.next() {
            Some(Ok(_)) => values.byte_offset(),
            _ => value.len(),
        };
        shown.extend([before, &field, LEFT_OUT]);
        rest = &value[end..];
    }
    shown + rest
}

/// Where the first line begins that is not cut. Only the first piece of a file begins with one.
fn first_line(piece: &[u8], is_first: bool) -> usize {
    let end = piece.iter().position(|byte| *byte == b'\n');
    match end {
        _ if is_first => 0,
        Some(end) => end + 1,
        None => piece.len(),
    }
}

/// The whole lines in a piece. An incomplete one is left for later, unless nothing follows. Of
/// a line that is longer than a piece, only the beginning counts.
///
/// Other pieces than the first must begin one byte early, to see whether a line begins there.
pub(crate) fn whole_lines(piece: &[u8], is_first: bool, is_last: bool) -> Range<usize> {
    let begin = first_line(piece, is_first);
    let lines = &piece[begin..];
    let is_full = piece.len() as u64 >= FILE_PIECE;
    let end = match lines.iter().rposition(|byte| *byte == b'\n') {
        _ if is_last => lines.len(),
        Some(end) => end + 1,
        None if is_full && begin <= 1 => lines.len(),
        None => 0,
    };
    begin..begin + end
}

/// Counts wanted lines from the end of a piece, down to zero. Returns where the last counted line
/// begins.
pub(crate) fn count_back(
    piece: &[u8],
    is_first: bool,
    writer: Writer,
    wanted: &mut usize,
) -> usize {
    let first = first_line(piece, is_first);
    if first == piece.len() {
        // A piece of a very long line.
        return 0;
    }
    let mut begin = piece.len();
    while *wanted > 0 && begin > first {
        let before = &piece[first..begin - 1];
        let end = before.iter().rposition(|byte| *byte == b'\n');
        let line = end.map_or(first, |end| first + end + 1);
        let text = String::from_utf8_lossy(&piece[line..begin]);
        *wanted -= usize::from(is_wanted(&text, writer));
        begin = line;
    }
    begin
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE: usize = FILE_PIECE as usize;

    #[test]
    fn who_wrote_a_line() {
        #[track_caller]
        fn check(line: &str, of_etcd: bool, of_executor: bool) {
            let found = [Writer::Etcd, Writer::Executor].map(|it| is_wanted(line, it));
            assert_eq!(found, [of_etcd, of_executor], "{line}");
        }
        check(r#"{"level":"info","msg":"ready"}"#, true, false);
        check("2026-12-20T15:29:47.1Z  INFO starting etcd", false, true);
        check(
            "I1220 15:29:47.123456 42 fetcher.cpp:562] Fetching {}",
            false,
            true,
        );
        check("etcd-executor: no such file", false, true);
        // Crashes, shells, and the end of a line that was divided.
        check("panic: no space left on device", true, true);
        check("sh: 1: exec: ./etcd-executor: not found", true, true);
        check("", true, true);
        check(r#"key:\"a\" ","took":"1s"}"#, false, false);
    }

    #[test]
    fn secrets_are_left_out() {
        #[track_caller]
        fn check(line: &str, expected: &str) {
            assert_eq!(without_secrets(line, Some("https://h/s3cr3t")), expected);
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
        fn check(piece: &str, [is_first, is_last]: [bool; 2], expected: &str) {
            let found = whole_lines(piece.as_bytes(), is_first, is_last);
            assert_eq!(&piece[found], expected, "{is_first} {is_last}");
        }
        check("a\nb\nc", [true, false], "a\nb\n");
        check("a\nb\nc", [true, true], "a\nb\nc");
        check("\nb\nc", [false, false], "b\n");
        // It begins within a line.
        check("a\nb\nc", [false, false], "b\n");
        check("a", [false, true], "");
        check("\n", [false, false], "");
        check("a", [true, false], "");
        let long = "x".repeat(PIECE);
        check(&long, [true, false], &long);
        check(&format!("\n{long}"), [false, false], &long);
        check(&long, [false, false], "");
    }

    #[test]
    fn the_last_lines_are_counted() {
        #[track_caller]
        fn check(piece: &str, is_first: bool, wanted: usize, expected: (&str, usize)) {
            let mut left = wanted;
            let writer = Writer::Etcd;
            let begin = count_back(piece.as_bytes(), is_first, writer, &mut left);
            assert_eq!((&piece[begin..], left), expected, "{piece:?} {wanted}");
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
        // The beginning of a long line is in an earlier piece.
        check("aaa", false, 1, ("aaa", 1));
        check("aaa\n", false, 1, ("aaa\n", 1));
    }
}
