//! The part of etcd's log that is in a crash report: its last lines, and the reason for
//! the end.

use std::collections::VecDeque;

use super::entry::Entry;

/// The number of last lines in a report, without the reason.
const LAST_LINES: usize = 12;

/// The longest part of a line in a report, in bytes. Thirteen lines are about five
/// kilobytes. Agent and master keep some hundred reports in memory.
const LINE_LIMIT: usize = 400;

/// The last lines of a log, in limited memory.
#[derive(Debug, Default)]
pub(crate) struct LogTail {
    /// The start of an incomplete line.
    line: Vec<u8>,
    last: VecDeque<Entry>,
    /// The first reason, since later ones say less. After it Go prints a stack trace that
    /// is longer than any report.
    reason: Option<Entry>,
}

impl LogTail {
    /// Adds the next part of the log.
    pub(crate) fn feed(&mut self, piece: &[u8]) {
        for byte in piece {
            if *byte == b'\n' {
                let line = std::mem::take(&mut self.line);
                self.push(Entry::parse(&String::from_utf8_lossy(&line)));
            } else if self.line.len() < LINE_LIMIT {
                self.line.push(*byte);
            }
        }
    }

    pub(crate) fn push(&mut self, mut entry: Entry) {
        let end = entry.line.floor_char_boundary(LINE_LIMIT);
        entry.line.truncate(end);
        if self.reason.is_none() && entry.is_fatal {
            self.reason = Some(entry.clone());
        }
        if self.last.len() == LAST_LINES {
            self.last.pop_front();
        }
        self.last.push_back(entry);
    }

    pub(crate) fn fatal(&self) -> Option<&Entry> {
        self.reason.as_ref()
    }

    /// What tells best why the process has ended.
    pub(crate) fn cause(&self) -> Entry {
        let last = self.last.iter().rfind(|entry| !entry.line.is_empty());
        self.fatal().or(last).cloned().unwrap_or_default()
    }

    /// The lines for the report: the reason, then the last lines, oldest first.
    pub(crate) fn into_lines(mut self) -> Vec<String> {
        if !self.line.is_empty() {
            self.feed(b"\n");
        }
        let is_missing =
            |reason: &Entry| self.last.iter().all(|entry| entry.line != reason.line);
        let entries = self.reason.filter(is_missing).into_iter().chain(self.last);
        entries.map(|entry| entry.line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(pieces: &[&str], expected: &[&str]) {
        let mut tail = LogTail::default();
        for piece in pieces {
            tail.feed(piece.as_bytes());
        }
        assert_eq!(tail.into_lines(), expected, "{pieces:?}");
    }

    #[test]
    fn lines_in_any_pieces() {
        check(&[], &[]);
        check(&["one\ntwo\n"], &["one", "two"]);
        check(&["on", "e\nt", "wo"], &["one", "two"]);
        check(&["\n\n"], &["", ""]);
    }

    #[test]
    fn the_end_of_a_long_log() {
        let log: String = (0..100).map(|n| format!("{n}\n")).collect();
        let expected: Vec<String> = (88..100).map(|n| n.to_string()).collect();
        let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
        check(&[&log], &expected);
        let long = "x".repeat(LINE_LIMIT * 3);
        check(&[&long, &long, "\nnext"], &[&long[..LINE_LIMIT], "next"]);
    }

    #[test]
    fn the_reason_may_not_be_the_last_line() {
        let check = |given: &[&str], expected: &str| {
            let mut tail = LogTail::default();
            for line in given {
                tail.push(Entry::parse(line));
            }
            assert_eq!(tail.cause().line, expected, "{given:?}");
        };
        let reason = r#"{"level":"fatal","msg":"discovery failed"}"#;
        let other = r#"{"level":"info","msg":"updated storage version"}"#;
        check(&[], "");
        check(&[other, "last"], "last");
        check(&[other, reason], reason);
        check(&[other, reason, other], reason);
    }

    #[test]
    fn the_reason_is_not_lost_behind_the_stack() {
        let reason = r#"{"level":"panic","msg":"failed to open database"}"#;
        check(&[reason, "\npanic: failed\n"], &[reason, "panic: failed"]);
        let stack = "stack\n".repeat(50);
        let lines: Vec<&str> = std::iter::once(reason)
            .chain(["stack"; LAST_LINES])
            .collect();
        check(&["before\n", reason, "\npanic: x\n", &stack], &lines);
        check(&["before\npanic: x\n", &stack], &{
            let mut lines = lines.clone();
            lines[0] = "panic: x";
            lines
        });
    }
}
