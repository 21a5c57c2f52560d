//! Collects evidence of failures from etcd's log: why the last etcd process exited, which error
//! keeps repeating, and which peers fail etcd's probes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_launch::MemberId;
use parking_lot::{Mutex, MutexGuard};

use super::entry::{Entry, Level, truncate};
use super::messages::Finding;
use super::snapshot_progress::SnapshotProgress;

/// An error is forgotten when etcd has not logged it again for this long.
const ERROR_TTL: Duration = Duration::from_secs(30);

/// A repeating error is reported only if etcd has logged it within this time. An older error would
/// not explain a fault that has just begun.
const MAX_REPORTED_ERROR_AGE: Duration = Duration::from_secs(10);

/// The maximum number of distinct errors that are tracked. It bounds memory use when a message has
/// a different text each time.
const MAX_ERRORS: usize = 64;

/// Errors that are ignored, because they only mean that a client has timed out or disconnected.
const CLIENT_ERRORS: [&str; 3] = ["context deadline exceeded", "context canceled", "EOF"];

/// How long after its last logged probe failure a peer counts as recovered. etcd logs a failing
/// peer every 5 s, and logs nothing when the peer recovers (`monitorProbingStatus` in rafthttp).
const PROBE_FAILURE_TTL: Duration = Duration::from_secs(7);

/// How long a peer's probes must keep failing before the peer counts as unreachable. etcd's prober
/// can log two more failures after the peer has recovered.
const UNREACHABLE_THRESHOLD: Duration = Duration::from_secs(9);

/// The failures found in the logs of all etcd processes of one task. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogFindings(Arc<Mutex<FindingsState>>);

#[derive(Debug, Default)]
struct FindingsState {
    exit_reason: Option<String>,
    lock_wait_message: Option<String>,
    /// The recent errors, keyed by the `msg` field of their log lines.
    errors: BTreeMap<String, Streak>,
    failed_probes: BTreeMap<MemberId, Streak>,
    snapshot: SnapshotProgress,
    is_data_closed: bool,
    /// Raft's newest message about the members, such as `a1 switched to configuration voters=(b2) learners=(a1)`.
    configuration: String,
}

/// A series of one or more occurrences of a log message, without a long gap between them.
#[derive(Debug)]
struct Streak {
    first_seen: Instant,
    last_seen: Instant,
    text: String,
}

impl Streak {
    fn start_or_extend(before: Option<Streak>, text: String, now: Instant) -> Self {
        Streak {
            first_seen: before.map_or(now, |streak| streak.first_seen),
            last_seen: now,
            text,
        }
    }

    fn proves_peer_unreachable(&self) -> bool {
        self.last_seen - self.first_seen >= UNREACHABLE_THRESHOLD
    }
}

impl LogFindings {
    fn lock_and_expire(&self, now: Instant) -> MutexGuard<'_, FindingsState> {
        let mut findings = self.0.lock();
        findings
            .errors
            .retain(|_, streak| now - streak.last_seen < ERROR_TTL);
        findings
            .failed_probes
            .retain(|_, streak| now - streak.last_seen < PROBE_FAILURE_TTL);

        findings
    }

    /// Updates the findings with a log entry. Returns `true` if the entry shows for the first time
    /// that a peer has failed its probes for long enough to count as unreachable.
    pub(crate) fn record(&self, entry: &Entry, now: Instant) -> bool {
        let (message, error) = (&entry.message, entry.error.as_str());
        let has_finding = |finding| entry.finding == Some(finding);
        let mut findings = self.lock_and_expire(now);
        findings.lock_wait_message =
            has_finding(Finding::DatabaseLocked).then(|| entry.quote());
        findings.is_data_closed |= entry.finding == Some(Finding::DataClosed);
        if has_finding(Finding::Configuration) {
            findings.configuration.clone_from(message);
        }
        if let Some(finding) = entry.finding {
            findings.snapshot = findings.snapshot.after_finding(finding, now);
        }
        if has_finding(Finding::StreamUp)
            && let Some(peer) = entry.peer
        {
            findings.failed_probes.remove(&peer);
        }
        let is_error = entry.level >= Some(Level::Warn) && !error.is_empty();
        if !is_error || CLIENT_ERRORS.contains(&error) {
            return false;
        }
        let before = findings.errors.remove(message);
        if findings.errors.len() < MAX_ERRORS {
            let streak = Streak::start_or_extend(before, entry.quote(), now);
            findings.errors.insert(message.to_owned(), streak);
        }
        if !has_finding(Finding::ProbeFailed) {
            return false;
        }
        let Some(peer) = entry.peer else {
            return false;
        };
        let before = findings.failed_probes.remove(&peer);
        let was_down = before.as_ref().is_some_and(Streak::proves_peer_unreachable);
        let streak = Streak::start_or_extend(before, truncate(error), now);
        let is_down = streak.proves_peer_unreachable();
        findings.failed_probes.insert(peer, streak);
        is_down && !was_down
    }

    /// Resets the findings when an etcd process has exited, and stores its `fatal` log entry as the
    /// exit reason.
    pub(crate) fn process_exited(&self, fatal: Option<&Entry>) {
        *self.lock_and_expire(Instant::now()) = FindingsState {
            exit_reason: fatal.map(Entry::quote),
            ..FindingsState::default()
        };
    }

    /// Returns the fatal message of the etcd process that exited last, or `None` if it logged none.
    pub(crate) fn exit_reason(&self, now: Instant) -> Option<String> {
        self.lock_and_expire(now).exit_reason.clone()
    }

    /// Whether the running etcd is waiting for the file lock on its database, according to its
    /// latest log line.
    pub(crate) fn awaits_database_lock(&self, now: Instant) -> bool {
        self.lock_and_expire(now).lock_wait_message.is_some()
    }

    /// Whether the running etcd has closed its WAL and its database on its way to exit.
    pub(crate) fn is_data_closed(&self) -> bool {
        self.lock_and_expire(Instant::now()).is_data_closed
    }

    /// Whether the running etcd knows `member` as a learner. etcd 3.7 logs the IDs in hexadecimal,
    /// and earlier versions in decimal.
    pub(crate) fn is_learner(&self, member: MemberId) -> bool {
        let findings = self.lock_and_expire(Instant::now());
        let Some((_, rest)) = findings.configuration.split_once(" learners=(") else {
            return false;
        };
        let learners = rest.split(')').next().unwrap_or_default();
        let spellings = [format!("{:x}", member.0), member.0.to_string()];
        learners
            .split(' ')
            .any(|id| spellings.iter().any(|own| own == id))
    }

    pub(crate) fn snapshot_progress(&self) -> SnapshotProgress {
        self.lock_and_expire(Instant::now()).snapshot
    }

    /// Returns the error that etcd has been repeating for the longest time. While etcd waits for
    /// the lock on its database, returns the message about that wait instead.
    pub(crate) fn repeated_error(&self, now: Instant) -> Option<String> {
        let findings = self.lock_and_expire(now);
        if let Some(lock_wait) = &findings.lock_wait_message {
            return Some(lock_wait.clone());
        }
        let errors = findings.errors.values();
        let repeated = errors.filter(|streak| {
            streak.last_seen > streak.first_seen
                && now - streak.last_seen < MAX_REPORTED_ERROR_AGE
        });
        let oldest = repeated.min_by_key(|streak| streak.first_seen);
        oldest.map(|streak| streak.text.clone())
    }

    /// Returns the peers that keep failing etcd's probes, each with its latest error. The state of
    /// the Raft streams would not reveal these peers, because a stream can stay open for minutes
    /// while packets are dropped.
    pub(crate) fn unreachable_peers(&self, now: Instant) -> Vec<(MemberId, String)> {
        let findings = self.lock_and_expire(now);
        let failing = findings.failed_probes.iter();
        failing
            .filter(|(_, streak)| streak.proves_peer_unreachable())
            .map(|(peer, streak)| (*peer, streak.text.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROBE_FAILURE_LINE: &str = r#"{"level":"warn","msg":"prober detected unhealthy status","remote-peer-id":"b1","error":"i/o timeout"}"#;

    fn clock() -> impl Fn(u64) -> Instant {
        let start = Instant::now();
        move |seconds| start + Duration::from_secs(seconds)
    }

    #[test]
    fn the_wait_for_a_lock_is_quoted_until_the_next_line() {
        let (findings, at) = (LogFindings::default(), clock());
        for (line, is_quoted) in
            [("db file is flocked", true), ("opened backend db", false)]
        {
            findings.record(&Entry::parse(line), at(0));
            assert_eq!(findings.repeated_error(at(60)).is_some(), is_quoted);
        }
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
            let line = PROBE_FAILURE_LINE.replace("i/o timeout", error);
            for second in [0, 5, 10] {
                findings.record(&Entry::parse(&line), at(second));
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
        assert!(quote.len() < 210);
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
            findings.record(&Entry::parse(line), at(second));
            assert_eq!(findings.repeated_error(at(second)).as_deref(), expected);
        }
    }

    #[test]
    fn a_peer_is_unreachable_while_its_probes_keep_failing() {
        let (findings, at) = (LogFindings::default(), clock());
        let reconnected = r#"{"level":"info","msg":"established TCP streaming connection with remote peer","remote-peer-id":"b1"}"#;
        for (second, line, is_news, is_down) in [
            (0, PROBE_FAILURE_LINE, false, false),
            (5, PROBE_FAILURE_LINE, false, false),
            (6, reconnected, false, false),
            (10, PROBE_FAILURE_LINE, false, false),
            (15, PROBE_FAILURE_LINE, false, false),
            (20, PROBE_FAILURE_LINE, true, true),
            (25, PROBE_FAILURE_LINE, false, true),
            (33, "", false, false),
        ] {
            assert_eq!(findings.record(&Entry::parse(line), at(second)), is_news);
            let expected = is_down.then(|| (MemberId(0xb1), "i/o timeout".to_owned()));
            assert_eq!(
                findings.unreachable_peers(at(second)),
                Vec::from_iter(expected),
                "after {second} s"
            );
        }
    }

    #[test]
    fn only_the_newest_configuration_says_who_is_a_learner() {
        let findings = LogFindings::default();
        assert!(!findings.is_learner(MemberId(0xa1)));
        for (configuration, expected) in [
            ("voters=(b2) learners=(a1)", true),
            ("voters=(178) learners=(7 161)", true),
            ("voters=(a1 b2) learners=(c3)", false),
            ("voters=(b2) learners=(a1)", true),
            ("voters=(a1 b2)", false),
        ] {
            let line =
                format!(r#"{{"msg":"a1 switched to configuration {configuration}"}}"#);
            findings.record(&Entry::parse(&line), Instant::now());
            assert_eq!(
                findings.is_learner(MemberId(0xa1)),
                expected,
                "{configuration}"
            );
        }
    }
}
