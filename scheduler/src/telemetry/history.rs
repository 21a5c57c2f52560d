//! Samples of the service's health and load over the last day, for the web UI's plots. They are
//! kept in a bounded buffer in memory, and the module `persisted_history` persists them for the
//! next scheduler.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use etcd_launch::SlotName;
use etcd_planner::Timestamp;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::adapters::members::client;
use crate::adapters::members::metrics_page::{self, HistogramTotals};
use crate::adapters::members::probing::running_members;
use crate::adapters::members::tls::MemberTls;
use crate::state::published::{Published, PublishedReceiver};
use crate::state::{clock, freshness};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(30);
/// The samples of one day, which take about 0.1 MB.
const MAX_SAMPLES: usize = 2880;

const METRICS_TIMEOUT: Duration = Duration::from_secs(2);
/// etcd's metric of WAL fsync latency. Each client write waits until it is in the WAL of a
/// majority.
const WAL_FSYNC_METRIC: &str = "etcd_disk_wal_fsync_duration_seconds";
/// The mean WAL fsync time from which a disk counts as slow. It equals etcd's default heartbeat
/// interval.
const SLOW_FSYNC_SECONDS: f64 = 0.1;
/// The total WAL fsync time between two samples that is also required before a disk counts as slow.
/// An idle member has too few writes for a meaningful mean.
const MIN_TOTAL_FSYNC_SECONDS: f64 = 1.0;

/// The service's health and load at one point in time. Samples are persisted by the module
/// `persisted_history`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) at: Timestamp,
    /// The lowest number of healthy voters since the previous sample.
    pub(crate) healthy: u32,
    /// The size of the largest database, in bytes.
    pub(crate) database_bytes: u64,
    /// The mean WAL fsync time of the slowest member since the previous sample, in microseconds.
    pub(crate) log_write_us: Option<u32>,
    /// Key-value requests per second, summed over all members, including health probes.
    #[serde(default, rename = "rate", skip_serializing_if = "Option::is_none")]
    pub(crate) requests_per_s: Option<u32>,
}

/// The samples of the last day, and the measurements for the next sample.
#[derive(Debug, Default)]
pub(crate) struct History {
    samples: Mutex<VecDeque<Sample>>,
    /// The number and total duration of each member's WAL fsyncs between the last two samples.
    recent_fsyncs: Mutex<MemberCounters>,
    /// The lowest number of healthy voters since the last sample. `None` until all members have
    /// been probed.
    fewest_healthy: Mutex<Option<u32>>,
}

/// One cumulative counter for each member, or its growth between two polls.
type MemberCounters = BTreeMap<SlotName, HistogramTotals>;

impl History {
    /// Creates a history that continues the samples of the previous scheduler.
    pub(super) fn from_previous_samples(
        mut samples: Vec<Sample>,
        now: Timestamp,
    ) -> Self {
        // Drop samples from the future, since the previous scheduler's host may have had a
        // different clock.
        samples.retain(|sample| sample.at < now);
        History {
            samples: Mutex::new(samples.into()),
            ..History::default()
        }
    }

    /// All samples, the oldest first.
    pub(super) fn all(&self) -> Vec<Sample> {
        let samples = self.samples.lock();
        samples.iter().copied().collect()
    }

    /// Returns all samples, oldest first, followed by a sample of the current state `now`. A drop
    /// in healthy voters since the last regular sample gets an extra sample.
    pub(crate) fn samples_up_to(&self, now: &Published) -> Vec<Sample> {
        let mut samples = self.all();
        let (current, fewest) = (sample_from_state(now, None), *self.fewest_healthy());
        if let Some(healthy) = fewest
            && healthy < current.healthy
        {
            samples.push(Sample { healthy, ..current });
        }
        if self.has_probe_results(now) {
            samples.push(current);
        }
        samples
    }
    fn fewest_healthy(&self) -> parking_lot::MutexGuard<'_, Option<u32>> {
        self.fewest_healthy.lock()
    }
    /// Whether there is anything to sample. A scheduler that has just started knows nothing about
    /// the members.
    fn has_probe_results(&self, now: &Published) -> bool {
        self.fewest_healthy().is_some() || !now.probes.is_empty()
    }
    /// Tracks the lowest number of healthy voters between samples, because an outage can be shorter
    /// than the sample interval.
    fn observe(&self, now: &Published) {
        let mut fewest = self.fewest_healthy();
        let is_probed = || {
            now.state.cluster().is_formed()
                && running_members(now)
                    .iter()
                    .all(|(pod, _)| now.probes.contains_key(pod))
        };
        if fewest.is_some() || is_probed() {
            *fewest = Some(
                sample_from_state(now, None)
                    .healthy
                    .min(fewest.unwrap_or(u32::MAX)),
            );
        }
    }

    /// Returns the pod's mean WAL fsync time between the last two samples, or `None` unless its
    /// disk counts as slow.
    pub(crate) fn slow_write_ms(&self, pod: SlotName) -> Option<u64> {
        let fsyncs = self.recent_fsyncs.lock();
        let HistogramTotals { sum, count } = *fsyncs.get(&pod)?;
        let mean = sum / count;
        (mean >= SLOW_FSYNC_SECONDS && sum >= MIN_TOTAL_FSYNC_SECONDS)
            .then_some((mean * 1e3) as u64)
    }

    /// Records a sample. `fsyncs` has each member's WAL fsyncs since the previous sample.
    pub(crate) fn record_sample(
        &self,
        now: &Published,
        fsyncs: MemberCounters,
        requests_per_s: Option<u32>,
    ) {
        let current = sample_from_state(now, slowest_fsync_us(&fsyncs));
        let fewest = self
            .fewest_healthy()
            .as_mut()
            .map(|fewest| std::mem::replace(fewest, current.healthy));
        self.push_sample(Sample {
            requests_per_s,
            healthy: current.healthy.min(fewest.unwrap_or(u32::MAX)),
            ..current
        });
        *self.recent_fsyncs.lock() = fsyncs;
    }

    fn push_sample(&self, sample: Sample) {
        let mut samples = self.samples.lock();
        while samples.len() >= MAX_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    /// Takes samples for as long as the event loop runs.
    pub(crate) async fn run_sampler(
        self: Arc<Self>,
        published: PublishedReceiver,
        tls: MemberTls,
    ) {
        let mut changes = published.clone();
        let observing = async {
            while changes.changed().await.is_ok() {
                self.observe(&changes.borrow_and_update());
            }
        };
        tokio::join!(observing, self.take_samples(published, &tls));
    }

    async fn take_samples(&self, published: PublishedReceiver, tls: &MemberTls) {
        let mut previous_totals = Default::default();
        while published.has_changed().is_ok() {
            let now = freshness::current(&published);
            if self.has_probe_results(&now) {
                let totals = fetch_counters(&now, tls).await;
                let (writes, requests) = &previous_totals;
                self.record_sample(
                    &now,
                    counter_deltas(writes, &totals.0),
                    rate(&counter_deltas(requests, &totals.1)),
                );
                previous_totals = totals;
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}

/// Returns the requests per second, summed over all members.
fn rate(requests: &MemberCounters) -> Option<u32> {
    let rates = requests.values().map(|it| it.sum / it.count);
    rates.reduce(|a, b| a + b).map(|it| it.round() as u32)
}

/// Fetches two cumulative counters from each running member: its WAL fsyncs, and its requests. For
/// the requests, `count` holds the current time in seconds, so that a difference of `sum` divided
/// by a difference of `count` is a rate.
async fn fetch_counters(
    published: &Published,
    tls: &MemberTls,
) -> (MemberCounters, MemberCounters) {
    let members = running_members(published).into_iter();
    let fetches = members.map(|(pod, url)| async move {
        let metrics = client::metrics(tls, &url, METRICS_TIMEOUT).await?;
        let requests = HistogramTotals {
            sum: metrics_page::kv_request_count(&metrics),
            count: clock::now().0 as f64 / 1e3,
        };
        Some((
            (
                pod,
                metrics_page::histogram_totals(&metrics, WAL_FSYNC_METRIC)?,
            ),
            (pod, requests),
        ))
    });
    join_all(fetches).await.into_iter().flatten().collect()
}

/// Returns how much each member's counters have grown between two polls. Members whose `count` has
/// not grown are left out.
fn counter_deltas(before: &MemberCounters, now: &MemberCounters) -> MemberCounters {
    let deltas = now.iter().filter_map(|(pod, now)| {
        let before = before.get(pod)?;
        let (sum, count) = (now.sum - before.sum, now.count - before.count);
        // A negative difference means that the member has restarted, which resets its counters.
        (count > 0.0 && sum >= 0.0).then_some((*pod, HistogramTotals { sum, count }))
    });
    deltas.collect()
}

/// Returns the mean WAL fsync time of the slowest member, in microseconds.
fn slowest_fsync_us(fsyncs: &MemberCounters) -> Option<u32> {
    fsyncs
        .values()
        .map(|it| (it.sum / it.count * 1e6) as u32)
        .max()
}

/// The size of the largest known database, in bytes.
pub(crate) fn largest_database(published: &Published) -> u64 {
    let answers = published.probes.values();
    let sizes =
        answers.filter_map(|probe| Some(probe.answer.as_ref().ok()?.db_size_bytes));
    sizes.max().unwrap_or_default()
}

fn sample_from_state(published: &Published, log_write_us: Option<u32>) -> Sample {
    Sample {
        at: published.at,
        healthy: u32::try_from(published.status.health.healthy.len()).unwrap_or(u32::MAX),
        database_bytes: largest_database(published),
        log_write_us,
        requests_per_s: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    #[test]
    fn an_outage_between_two_samples_is_in_the_second() {
        let healthy = || {
            let mut published =
                crate::samples::published(&crate::samples::healthy_model());
            published.status.health.healthy = (0..3).map(SlotName::of).collect();
            published
        };
        let (up, mut down) = (healthy(), healthy());
        down.status.health.healthy.clear();
        down.probes.clear();
        let history = History::default();
        let healthy_counts = || {
            history
                .samples_up_to(&up)
                .iter()
                .map(|sample| sample.healthy)
                .collect::<Vec<_>>()
        };
        // This state has no probe results yet, so it does not count as an outage.
        history.observe(&down);
        history.observe(&up);
        history.record_sample(&up, MemberCounters::new(), None);
        history.observe(&down);
        history.observe(&up);
        assert_eq!(healthy_counts(), [3, 0, 3]);
        history.record_sample(&up, MemberCounters::new(), None);
        history.record_sample(&up, MemberCounters::new(), None);
        assert_eq!(healthy_counts(), [3, 0, 3, 3]);
    }
    use crate::samples;

    #[test]
    fn samples_do_not_grow() {
        let published = samples::published(&samples::healthy_model());
        let history = History::default();
        for number in 0..MAX_SAMPLES + 2 {
            history
                .push_sample(sample_from_state(&published, u32::try_from(number).ok()));
        }
        let samples = history.samples_up_to(&published);
        assert_eq!(samples.len(), MAX_SAMPLES + 1);
        assert_eq!(samples[0].log_write_us, Some(2));
        assert_eq!((samples[0].healthy, samples[0].database_bytes), (3, 20_480));
    }

    #[test]
    fn the_slowest_member_counts() {
        let totals = |all: &[(f64, f64)]| {
            let totals = all
                .iter()
                .map(|&(sum, count)| HistogramTotals { sum, count });
            (0..).map(SlotName::of).zip(totals).collect()
        };
        let before = totals(&[(1.0, 100.0), (1.0, 100.0), (9.0, 900.0)]);
        let now = totals(&[(1.5, 200.0), (1.2, 200.0), (0.1, 10.0)]);
        assert_eq!(slowest_fsync_us(&counter_deltas(&before, &now)), Some(5000));
        assert_eq!(
            slowest_fsync_us(&counter_deltas(&now, &now)),
            None,
            "nothing was written"
        );
    }
}
