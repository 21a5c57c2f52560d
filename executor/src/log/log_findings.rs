//! What etcd's log says about a failure: why the last process exited, which error repeats, and which peers
//! fail their probes.
//!
//! Only the fields `msg` and `error` are quoted. Other fields can have the names of keys.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use etcd_launch::MemberId;
use serde_json::Value;

use crate::log::log_tail;

const MAX_QUOTE_BYTES: usize = 160;

/// An error that was not logged for this long has ended.
const ERROR_EXPIRES_AFTER: Duration = Duration::from_secs(30);

/// An older error says nothing about a fault that has just begun.
const ERROR_IS_QUOTED_FOR: Duration = Duration::from_secs(10);

/// Bounds the memory for errors whose text differs each time.
const MAX_ERRORS: usize = 64;

/// These only say that a client has given up or hung up.
const CLIENT_ERRORS: [&str; 3] = ["context deadline exceeded", "context canceled", "EOF"];

/// etcd logs a failing peer every 5 s, and nothing when it recovers (`monitorProbingStatus` in rafthttp).
const PROBE_FAILURE_EXPIRES_AFTER: Duration = Duration::from_secs(7);

/// The prober can report a peer twice more after it has come back.
const PROBES_FAIL_FOR: Duration = Duration::from_secs(9);

const DATABASE_IS_LOCKED: &str =
    "db file is flocked by another process, or taking too long";

/// The findings of all etcd processes of one task. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogFindings(Arc<Mutex<Findings>>);

#[derive(Debug, Default)]
struct Findings {
    /// The first fatal message of the running process.
    fatal: Option<String>,
    exit_reason: Option<String>,
    is_locked_out: bool,
    /// By `msg`.
    errors: BTreeMap<String, Streak>,
    failed_probes: BTreeMap<MemberId, Streak>,
}

/// A line that was logged once or more often, without a long pause.
#[derive(Debug)]
struct Streak {
    first: Instant,
    last: Instant,
    text: String,
}

impl Streak {
    fn extended(before: Option<Streak>, text: String, now: Instant) -> Self {
        Streak {
            first: before.map_or(now, |streak| streak.first),
            last: now,
            text,
        }
    }

    fn is_lasting(&self) -> bool {
        self.last - self.first >= PROBES_FAIL_FOR
    }
}

impl LogFindings {
    fn current(&self, now: Instant) -> MutexGuard<'_, Findings> {
        let mut findings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        findings
            .errors
            .retain(|_, streak| now - streak.last < ERROR_EXPIRES_AFTER);
        findings
            .failed_probes
            .retain(|_, streak| now - streak.last < PROBE_FAILURE_EXPIRES_AFTER);
        findings
    }

    /// Reads one line. Returns whether a peer has now failed its probes for long enough to count as down.
    pub(crate) fn read_line(&self, line: &[u8], now: Instant) -> bool {
        let line = String::from_utf8_lossy(line);
        // etcd logs this once, and nothing more until it has the lock.
        self.current(now).is_locked_out = line.contains(DATABASE_IS_LOCKED);
        let is_fatal = log_tail::is_reason(&line);
        let is_error = [r#"{"level":"warn""#, r#"{"level":"error""#]
            .iter()
            .any(|level| line.starts_with(level));
        let is_reconnection = line.contains("established TCP streaming connection");
        if !is_fatal && !is_error && !is_reconnection {
            return false;
        }
        let entry: Value = serde_json::from_str(&line).unwrap_or_default();
        let field = |name: &str| entry[name].as_str().unwrap_or_default();
        let error = without_source_port(field("error"));
        let (message, error) = (field("msg"), error.as_str());
        let quote = truncate(&match (message, error) {
            ("", _) => line.trim_end().to_owned(),
            (message, "") => message.to_owned(),
            (message, error) => format!("{message}: {error}"),
        });
        let peer = field("remote-peer-id").parse::<MemberId>().ok();
        let mut findings = self.current(now);
        if is_fatal {
            findings.fatal.get_or_insert(quote);
            return false;
        }
        if let Some(peer) = peer.filter(|_| is_reconnection) {
            findings.failed_probes.remove(&peer);
        }
        if error.is_empty() || CLIENT_ERRORS.contains(&error) {
            return false;
        }
        let before = findings.errors.remove(message);
        if findings.errors.len() < MAX_ERRORS {
            let streak = Streak::extended(before, quote, now);
            findings.errors.insert(message.to_owned(), streak);
        }
        let Some(peer) = peer.filter(|_| message == "prober detected unhealthy status")
        else {
            return false;
        };
        let before = findings.failed_probes.remove(&peer);
        let was_down = before.as_ref().is_some_and(Streak::is_lasting);
        let streak = Streak::extended(before, truncate(error), now);
        let is_down = streak.is_lasting();
        findings.failed_probes.insert(peer, streak);
        is_down && !was_down
    }

    /// The log of a process has ended.
    pub(crate) fn process_exited(&self, now: Instant) {
        let mut findings = self.current(now);
        *findings = Findings {
            exit_reason: findings.fatal.take(),
            ..Findings::default()
        };
    }

    /// The fatal message of the last process that has exited, if it logged one.
    pub(crate) fn exit_reason(&self, now: Instant) -> Option<String> {
        self.current(now).exit_reason.clone()
    }

    /// The error that has been repeating for the longest time.
    pub(crate) fn repeated_error(&self, now: Instant) -> Option<String> {
        let findings = self.current(now);
        if findings.is_locked_out {
            return Some(DATABASE_IS_LOCKED.to_owned());
        }
        let errors = findings.errors.values();
        let repeated = errors.filter(|streak| {
            streak.last > streak.first && now - streak.last < ERROR_IS_QUOTED_FOR
        });
        let oldest = repeated.min_by_key(|streak| streak.first)?;
        Some(oldest.text.clone())
    }

    /// Peers that fail all probes, with the error. Their streams can stay open for minutes while packets are
    /// dropped.
    pub(crate) fn unreachable_peers(&self, now: Instant) -> Vec<(MemberId, String)> {
        let findings = self.current(now);
        let failing = findings.failed_probes.iter();
        failing
            .filter(|(_, streak)| streak.is_lasting())
            .map(|(peer, streak)| (*peer, streak.text.clone()))
            .collect()
    }
}

/// Go names a connection `SOURCE:PORT->TARGET:PORT`. The first port changes with each attempt, which would make
/// one fault look like many.
pub(crate) fn without_source_port(error: &str) -> String {
    if let Some((source, target)) = error.split_once("->")
        && let Some((host, port)) = source.rsplit_once(':')
        && port.parse::<u16>().is_ok()
    {
        return format!("{host}->{target}");
    }
    error.to_owned()
}

/// Keeps the end too, since Go puts the cause of an error last.
fn truncate(text: &str) -> String {
    if text.len() <= MAX_QUOTE_BYTES {
        return text.to_owned();
    }
    let head = text.floor_char_boundary(MAX_QUOTE_BYTES / 2);
    let tail = text.ceil_char_boundary(text.len() - MAX_QUOTE_BYTES / 2);
    format!("{} ... {}", &text[..head], &text[tail..])
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROBE: &str = r#"{"level":"warn","msg":"prober detected unhealthy status","remote-peer-id":"b1","error":"i/o timeout"}"#;

    fn clock() -> impl Fn(u64) -> Instant {
        let start = Instant::now();
        move |seconds| start + Duration::from_secs(seconds)
    }

    #[test]
    fn the_first_fatal_message_is_the_reason_of_that_exit_only() {
        let (findings, now) = (LogFindings::default(), Instant::now());
        for line in [
            r#"{"level":"panic","msg":"failed to open database","error":"open db: permission denied","stacktrace":"a"}"#,
            "panic: failed to open database",
        ] {
            findings.read_line(line.as_bytes(), now);
        }
        assert_eq!(findings.exit_reason(now), None);
        findings.process_exited(now);
        assert_eq!(
            findings.exit_reason(now).as_deref(),
            Some("failed to open database: open db: permission denied")
        );
        findings.process_exited(now);
        assert_eq!(findings.exit_reason(now), None);
    }

    #[test]
    fn an_error_has_the_same_text_for_each_attempt() {
        for (error, expected) in [
            (
                "read tcp 10.0.0.1:56862->10.0.0.5:2380: i/o timeout",
                "read tcp 10.0.0.1->10.0.0.5:2380: i/o timeout",
            ),
            (
                "read tcp [::1]:4711->[::2]:2380",
                "read tcp [::1]->[::2]:2380",
            ),
            ("dial tcp 10.0.0.5:2380", "dial tcp 10.0.0.5:2380"),
            ("rename: a->b", "rename: a->b"),
        ] {
            let (findings, at) = (LogFindings::default(), clock());
            let line = PROBE.replace("i/o timeout", error);
            for second in [0, 5, 10] {
                findings.read_line(line.as_bytes(), at(second));
            }
            assert_eq!(findings.unreachable_peers(at(10))[0].1, expected);
        }
    }

    #[test]
    fn a_long_error_keeps_its_cause() {
        let quote = truncate(&format!(
            "discovery failed: {}: member count is unequal",
            "é".repeat(500)
        ));
        assert!(
            quote.starts_with("discovery failed")
                && quote.ends_with("member count is unequal")
        );
        assert!(quote.len() < MAX_QUOTE_BYTES + 10);
    }

    #[test]
    fn an_error_is_quoted_while_it_repeats_and_without_its_request() {
        let (findings, at) = (LogFindings::default(), clock());
        let failed = r#"{"level":"warn","msg":"failed to apply","request":"key:\"name\"","error":"no space"}"#;
        let slow = r#"{"level":"warn","msg":"apply request took too long","error":"context canceled"}"#;
        for (second, line, expected) in [
            (0, slow, None),
            (1, slow, None),
            (2, failed, None),
            (3, failed, Some("failed to apply: no space")),
            (40, slow, None),
        ] {
            findings.read_line(line.as_bytes(), at(second));
            assert_eq!(findings.repeated_error(at(second)).as_deref(), expected);
        }
    }

    #[test]
    fn a_peer_is_unreachable_while_its_probes_keep_failing() {
        let (findings, at) = (LogFindings::default(), clock());
        let reconnected = r#"{"level":"info","msg":"established TCP streaming connection with remote peer","remote-peer-id":"b1"}"#;
        for (second, line, is_news, is_down) in [
            (0, PROBE, false, false),
            (5, PROBE, false, false),
            (6, reconnected, false, false),
            (10, PROBE, false, false),
            (15, PROBE, false, false),
            (20, PROBE, true, true),
            (25, PROBE, false, true),
            (33, "", false, false),
        ] {
            assert_eq!(findings.read_line(line.as_bytes(), at(second)), is_news);
            let expected = is_down.then(|| (MemberId(0xb1), "i/o timeout".to_owned()));
            assert_eq!(
                findings.unreachable_peers(at(second)),
                Vec::from_iter(expected),
                "after {second} s"
            );
        }
    }
}
