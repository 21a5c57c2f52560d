//! Reads the log of a child process line by line, and redacts and parses each line. No other code
//! reads the raw log.

use std::io::{self, Write};
use std::time::Instant;

use etcd_launch::health::PeerLinks;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};
use tokio::sync::watch;

use super::entry::{Entry, Level};
use super::log_findings::LogFindings;
use super::log_tail::LogTail;
use super::refused_connections::RefusedConnections;
use super::{log_redaction, peer_links};

/// A log line is truncated to this length.
const MAX_LINE_BYTES: u64 = 64 << 10;

pub(crate) async fn next_entry(log: &mut (impl AsyncBufRead + Unpin)) -> Option<Entry> {
    let mut read = async |part: &mut Vec<u8>| {
        let length = log.take(MAX_LINE_BYTES).read_until(b'\n', part).await;
        length.is_ok_and(|length| length > 0) && !part.ends_with(b"\n")
    };
    let mut line = Vec::new();
    let mut has_rest = read(&mut line).await;
    while has_rest {
        has_rest = read(&mut Vec::new()).await;
    }
    log_redaction::redact(&mut line);
    (!line.is_empty()).then(|| Entry::parse(String::from_utf8_lossy(&line).trim_end()))
}

/// Copies etcd's log to stderr, and updates `links` and `findings` from it. Returns the last lines
/// when the log ends.
///
/// Reading continues even if writing to stderr fails, as on a full disk, because etcd would exit if
/// its log had no reader.
pub(crate) async fn run(
    mut log: impl AsyncBufRead + Unpin,
    links: watch::Sender<PeerLinks>,
    findings: LogFindings,
    min_level: Level,
) -> LogTail {
    let (mut tail, mut refused) = (LogTail::default(), RefusedConnections::default());
    while let Some(entry) = next_entry(&mut log).await {
        let has_lost_peer = findings.record(&entry, Instant::now());
        links.send_if_modified(|links| peer_links::apply(links, &entry) || has_lost_peer);
        let passes_level_filter =
            entry.is_fatal || entry.level.is_none_or(|level| level >= min_level);
        if passes_level_filter && !refused.is_repeat(&entry) {
            let _ = io::stderr().write_all(format!("{}\n", entry.line).as_bytes());
            tail.push(entry);
        }
    }
    findings.process_exited(tail.fatal());
    links.send_replace(PeerLinks::default());
    tail
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_line_is_cut_and_its_secret_stays_hidden() {
        let long = "s".repeat(200_000);
        let log = format!("{{\"level\":\"warn\",\"value\":\"{long}\"}}\n{long}\nlast");
        let mut log = log.as_bytes();
        let mut next = async || next_entry(&mut log).await.map(|entry| entry.line);
        assert_eq!(
            next().await.unwrap(),
            r#"{"level":"warn","value":"[redacted]"#
        );
        assert_eq!(next().await.unwrap().len() as u64, MAX_LINE_BYTES);
        assert_eq!(next().await.unwrap(), "last");
        assert_eq!(next().await, None);
    }

    #[tokio::test]
    async fn the_first_fatal_message_is_the_reason_of_that_exit_only() {
        let findings = LogFindings::default();
        let crash = r#"{"level":"panic","msg":"failed to open database","error":"open db: permission denied","stacktrace":"a"}
panic: failed to open database"#;
        for (log, reason) in [
            (
                crash,
                Some("failed to open database: open db: permission denied"),
            ),
            (
                r#"{"level":"warn","msg":"failed to verify flags","error":"a conflict"}"#,
                Some("failed to verify flags: a conflict"),
            ),
            ("", None),
        ] {
            run(
                log.as_bytes(),
                Default::default(),
                findings.clone(),
                Level::Info,
            )
            .await;
            assert_eq!(findings.exit_reason(Instant::now()).as_deref(), reason);
        }
    }

    #[tokio::test]
    async fn only_levels_above_info_are_applied_here() {
        use crate::log::log_level::{is_passed_to_etcd, minimum};
        let log = "{\"level\":\"info\"}\n{\"level\":\"warn\"}\npanic: x\n";
        for (level, hidden) in [
            ("debug", 0),
            ("info", 0),
            ("warn", 1),
            ("WARNING", 1),
            ("error", 2),
            ("wrong", 0),
        ] {
            let argument = format!("--log-level={level}");
            assert_eq!(is_passed_to_etcd(&argument), hidden == 0);
            let tail = run(
                log.as_bytes(),
                Default::default(),
                Default::default(),
                minimum(&[argument]),
            )
            .await;
            assert_eq!(tail.into_lines().len(), 3 - hidden, "{level}");
        }
    }
}
