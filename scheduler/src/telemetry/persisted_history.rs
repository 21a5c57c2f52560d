//! Persists the newest events and samples across scheduler restarts, which on DC/OS happen with
//! every change of options. The scheduler writes them to the state store periodically and at
//! shutdown, and the next scheduler continues from them.
//!
//! No decision depends on this data. If it cannot be read or written, it is lost, and a warning is
//! logged.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use etcd_api::events::{Event, What};
use etcd_planner::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::task::{self, JoinHandle};
use tokio::time;
use tracing::{debug, warn};

use super::events::EventLog;
use super::history::{History, Sample};
use crate::adapters::store::{HISTORY_LIMIT_BYTES, Store};
use crate::state::published::PublishedReceiver;

mod redaction;

const FORMAT: u32 = 1;

/// How long a write is delayed after an event, since more events often follow soon.
const WRITE_DELAY: Duration = Duration::from_secs(10);

/// The pause after each write. It limits the write rate, because ZooKeeper keeps every write in its
/// transaction log for a while.
const PAUSE_AFTER_WRITE: Duration = Duration::from_secs(50);

/// How often the samples are written when there are no new events.
const IDLE_WRITE_INTERVAL: Duration = Duration::from_secs(600);

/// The size limit of the uncompressed JSON. A thousand events with the longest texts stay below it.
const MAX_JSON_BYTES: usize = 16 * 1024 * 1024;

/// The events and samples that a scheduler stores for its successor.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct PersistedHistory {
    format: u32,
    /// The sequence number from which no event is missing. It is written only at a clean shutdown,
    /// and is `None` otherwise, because a scheduler that is killed loses its latest events.
    whole_from: Option<u64>,
    /// False if the events were written by a release before 2.0.0, in which case they may contain
    /// secrets.
    #[serde(default)]
    is_redacted: bool,
    events: Vec<Event>,
    samples: Vec<Sample>,
}

/// Only the format version, which is parsed first because the other fields may differ between
/// formats.
#[derive(Deserialize)]
struct FormatOnly {
    format: u32,
}

impl PersistedHistory {
    /// Starts reading the previous scheduler's events and samples on a blocking thread.
    pub(crate) fn read(store: &Arc<Store>) -> JoinHandle<PersistedHistory> {
        let store = Arc::clone(store);
        task::spawn_blocking(move || {
            let compressed = store.stored_history();
            let history = compressed.and_then(|it| {
                it.map(|it| PersistedHistory::decompress(&it)).transpose()
            });
            history.map(Option::unwrap_or_default).unwrap_or_else(|error| {
                warn!(%error, "the events and samples from before this start are lost");
                PersistedHistory::default()
            })
        })
    }

    /// Returns the event log and the sample history of a scheduler that starts at `now`, continuing
    /// the stored ones.
    #[must_use]
    pub(crate) fn into_event_log_and_history(
        self,
        version: &str,
        now: Timestamp,
    ) -> (Arc<EventLog>, Arc<History>) {
        let events = EventLog::continuing(self.events, self.whole_from, version, now);
        let history = History::from_previous_samples(self.samples, now);
        (Arc::new(events), Arc::new(history))
    }

    /// Serializes and compresses the events and samples for the store. If the result is too large,
    /// the oldest events are left out.
    fn compress(mut self) -> io::Result<Vec<u8>> {
        loop {
            let json = serde_json::to_vec(&self)?;
            let compressed = zstd::bulk::compress(&json, 0)?;
            let fits =
                compressed.len() <= HISTORY_LIMIT_BYTES && json.len() <= MAX_JSON_BYTES;
            if fits || self.events.is_empty() {
                return Ok(compressed);
            }
            self.events.drain(..self.events.len().div_ceil(2));
        }
    }

    fn decompress(compressed: &[u8]) -> io::Result<PersistedHistory> {
        let mut json = Vec::new();
        let decoder = zstd::Decoder::new(compressed)?;
        decoder.take(MAX_JSON_BYTES as u64).read_to_end(&mut json)?;
        let FormatOnly { format } = serde_json::from_slice(&json)?;
        if format != FORMAT {
            let why = format!("another release wrote them in format {format}");
            return Err(io::Error::other(why));
        }
        let mut history: PersistedHistory = serde_json::from_slice(&json)?;
        // Drop the events of kinds that only newer releases know.
        history.events.retain(|event| event.what != What::Unknown);
        if !history.is_redacted {
            history.events.iter_mut().for_each(redaction::redact_event);
        }
        Ok(history)
    }
}

/// Writes the events and samples to the state store, for the next scheduler.
#[derive(Clone)]
pub(crate) struct HistoryWriter {
    pub(crate) store: Arc<Store>,
    pub(crate) events: Arc<EventLog>,
    pub(crate) history: Arc<History>,
    /// Used to check whether the service has been uninstalled.
    pub(crate) published: PublishedReceiver,
}

impl HistoryWriter {
    /// Writes the events and samples periodically, so that few are lost if the scheduler is killed.
    pub(crate) async fn write_periodically(self) {
        let (mut new_events, mut failed) = (self.events.news(), false);
        loop {
            if !failed {
                // A write follows both after a new event and after the timeout.
                let _ = time::timeout(IDLE_WRITE_INTERVAL, new_events.changed()).await;
            }
            time::sleep(WRITE_DELAY).await;
            new_events.mark_unchanged();
            failed = !self.write(false, !failed).await;
            time::sleep(PAUSE_AFTER_WRITE).await;
        }
    }

    /// Writes the events and samples for the last time, at a clean shutdown.
    pub(crate) async fn write_at_shutdown(&self) {
        self.write(true, true).await;
    }

    /// Writes the events and samples, and returns whether that succeeded. A failure is logged only
    /// if `warn_on_failure` is set, so that repeated failures cause one warning.
    async fn write(&self, is_clean_shutdown: bool, warn_on_failure: bool) -> bool {
        let uninstall = self.published.borrow().state.uninstall().cloned();
        if uninstall.is_some_and(|uninstall| uninstall.complete) {
            // Write nothing, because the uninstall is deleting the state.
            return true;
        }
        let (events, whole_from) = self.events.all();
        let history = PersistedHistory {
            format: FORMAT,
            whole_from: is_clean_shutdown.then_some(whole_from),
            is_redacted: true,
            events,
            samples: self.history.all(),
        };
        let store = Arc::clone(&self.store);
        let write_result = task::spawn_blocking(move || {
            let started = std::time::Instant::now();
            let compressed = history.compress()?;
            store.put_history(&compressed)?;
            let (bytes, took) = (compressed.len(), started.elapsed());
            debug!(bytes, ?took, "events and samples are written");
            Ok::<_, io::Error>(())
        });
        let write_result = write_result.await.map_err(io::Error::other).flatten();
        if let Err(error) = &write_result
            && warn_on_failure
        {
            warn!(%error, "the next scheduler will not know the newest events and samples");
        }
        write_result.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use etcd_planner::Timestamp;

    use super::*;
    use crate::telemetry::events::EVENTS_KEPT;

    const START: Timestamp = Timestamp(1_763_700_000_000);

    /// Returns a pseudo-random number, so that the test data does not compress unrealistically
    /// well.
    fn noise(seed: u64) -> u64 {
        seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(31)
    }

    fn event(number: u64, why: String) -> Event {
        let id = noise(number);
        Event {
            sequence: START.0 * 1000 + number,
            at_ms: START.0 + number * 86_400 + id % 1000,
            pod: Some(format!("etcd-{}", number % 5)),
            what: What::TaskStatus {
                task_id: format!("etcd__etcd-{}-node__{id:016x}{:016x}", number % 5, !id),
                state: "TASK_RUNNING".into(),
                reported: Some(format!("started after {} ms", id % 5000)),
            },
            text: format!("etcd-{}: TASK_RUNNING, started", number % 5),
            why: Some(why),
            asked_by: Some("alice".into()),
            follows: None,
        }
    }

    fn sample(number: u64) -> Sample {
        let noise = noise(number);
        Sample {
            requests_per_s: Some(1000),
            at: START.plus(Duration::from_millis(number * 30_000 + noise % 40)),
            healthy: 3,
            database_bytes: 500_000_000 + (noise % 1000) * 4096,
            log_write_us: Some(2000 + (noise % 3000) as u32),
        }
    }

    fn full_day_history(events: u64, why: impl Fn(u64) -> String) -> PersistedHistory {
        PersistedHistory {
            format: FORMAT,
            whole_from: Some(7),
            is_redacted: true,
            events: (0..events).map(|it| event(it, why(it))).collect(),
            samples: (0..2880).map(sample).collect(),
        }
    }

    #[test]
    fn a_full_day_is_small() {
        let history = full_day_history(EVENTS_KEPT as u64, |_| {
            "an operator asked for it".to_owned()
        });
        let json = serde_json::to_vec(&history).unwrap();
        let (events, samples) = (history.events.clone(), history.samples.clone());
        let started = std::time::Instant::now();
        let packed = history.compress().unwrap();
        println!(
            "{} bytes of {} in {:?}",
            packed.len(),
            json.len(),
            started.elapsed()
        );
        assert!(packed.len() < 150_000, "{}", packed.len());
        let read = PersistedHistory::decompress(&packed).unwrap();
        assert_eq!((read.events, read.samples), (events, samples));
        assert_eq!(read.whole_from, Some(7));
    }

    #[test]
    fn what_is_too_large_loses_its_oldest_events() {
        let long = |number: u64| {
            let words = (0..100).map(|word| format!("{:x}", noise(number * 100 + word)));
            words.collect::<String>()
        };
        let packed = full_day_history(1000, long).compress().unwrap();
        assert!(packed.len() <= HISTORY_LIMIT_BYTES, "{}", packed.len());
        let read = PersistedHistory::decompress(&packed).unwrap();
        assert_eq!(read.events.len(), 500);
        assert_eq!(read.events[499], event(999, long(999)));
    }

    #[test]
    fn events_of_release_1_7_0_lose_their_secrets() {
        let stored = r#"{"format": 1, "whole_from": 1, "samples": [], "events": [
            {"sequence": 1, "at_ms": 1, "text": "x", "why": "etcd.root_password: null -> \"secret:s3cr3t\"",
             "what": {"kind": "options_changed", "options": ["etcd.root_password"]}},
            {"sequence": 2, "at_ms": 1, "text": "x", "why": "node.count: 3 -> 5",
             "what": {"kind": "options_changed", "options": ["node.count"]}},
            {"sequence": 3, "at_ms": 1, "text": "x", "why": "Value: '\"https://h/s3cr3t\"' at http://a:2379",
             "what": {"kind": "subscription_lost"}}]}"#;
        let packed = zstd::bulk::compress(stored.as_bytes(), 0).unwrap();
        let events = PersistedHistory::decompress(&packed).unwrap().events;
        assert_eq!(
            Vec::from_iter(events.iter().map(|event| event.why.as_deref())),
            [
                None,
                Some("node.count: 3 -> 5"),
                Some(r#"Value: '"<hidden>"' at http://a:2379"#)
            ]
        );
    }

    #[tokio::test]
    async fn what_cannot_be_read_is_lost_and_no_more() {
        let directory = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(directory.path()).unwrap());
        let events = async |stored: Option<&[u8]>| {
            if let Some(stored) = stored {
                store.put_history(stored).unwrap();
            }
            let history = PersistedHistory::read(&store).await.unwrap();
            let (events, _) = history
                .into_event_log_and_history("2", START.plus(Duration::from_secs(1)));
            events.after(None, EVENTS_KEPT).events.len()
        };
        assert_eq!(events(None).await, 1);
        let good = full_day_history(3, |_| String::new()).compress().unwrap();
        assert_eq!(events(Some(&good)).await, 4);
        assert_eq!(events(Some(b"no archive")).await, 1);
        let text = |text: &str| zstd::bulk::compress(text.as_bytes(), 0).unwrap();
        assert_eq!(events(Some(&text("{"))).await, 1);
        assert_eq!(events(Some(&text(r#"{"format": 2, "x": 1}"#))).await, 1);
        // An event of a kind that only a newer release knows is dropped, and the others are kept.
        let unknown = r#"{"format": 1, "whole_from": 1, "samples": [], "new": 1, "events": [
            {"sequence": 1, "at_ms": 1, "what": {"kind": "new"}, "text": "x"},
            {"sequence": 2, "at_ms": 1, "what": {"kind": "subscription_lost"}, "text": "x"}]}"#;
        assert_eq!(events(Some(&text(unknown))).await, 2);
    }
}
