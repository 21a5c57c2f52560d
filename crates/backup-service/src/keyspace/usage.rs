//! Measures how much database space each key prefix uses, on request and for the web UI.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_api::keys::Usage;
use etcd_keys::ReadFilter;

use tokio::time::timeout;

use super::{KeyReader, spawn_thread};
use crate::environment::Environment;
use crate::error::KeyspaceError;
use crate::jobs::Job;
use parking_lot::{Mutex, MutexGuard};

/// How long a successful measurement is reused. Measuring is expensive, because it reads all data
/// of a member.
const SUCCESS_TTL: Duration = Duration::from_secs(60);
/// How long a failed measurement is reused before the next attempt.
const FAILURE_TTL: Duration = Duration::from_secs(10);
/// How long a request from the web UI waits for a new measurement before it gets the progress
/// instead.
const WEB_UI_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a finished measurement of database usage.
#[derive(Clone, Debug)]
pub struct UsageMeasurement {
    /// When the measurement finished, in milliseconds since 1970.
    pub at_ms: u64,
    /// The space that each key prefix uses, or the reason why the measurement failed.
    pub usage: Result<Usage, String>,
    finished_at: Instant,
}

impl UsageMeasurement {
    fn is_fresh(&self) -> bool {
        self.finished_at.elapsed()
            < self.usage.as_ref().map_or(FAILURE_TTL, |_| SUCCESS_TTL)
    }
}

#[derive(Default)]
pub(crate) struct UsageCache {
    /// The recent measurements for the web UI, by key prefix.
    recent: BTreeMap<String, UsageMeasurement>,
    /// The measurement in progress for the web UI. Only one runs at a time.
    running: Option<Job>,
}

pub(crate) struct UsageMeter {
    env: Arc<Environment>,
    keys: Arc<KeyReader>,
    cache: Mutex<UsageCache>,
}

impl UsageMeter {
    pub(crate) fn new(keys: Arc<KeyReader>) -> Self {
        UsageMeter {
            env: Arc::clone(&keys.env),
            keys,
            cache: Mutex::default(),
        }
    }

    fn cache(&self) -> MutexGuard<'_, UsageCache> {
        self.cache.lock()
    }

    /// Measures how much database space the keys under `prefix` use, from a new snapshot of a
    /// member.
    ///
    /// # Errors
    ///
    /// Fails if no snapshot can be read.
    pub(crate) async fn usage(
        &self,
        prefix: &str,
        depth: u8,
        job: &Job,
    ) -> Result<Usage, KeyspaceError> {
        let filter = ReadFilter::for_prefix_or_key(prefix, None, false);
        let (database, _) = self.keys.read_current_keys(&filter, job).await?;
        spawn_thread(move || {
            Ok(etcd_keys::usage::by_prefix(
                &database,
                &filter.prefix,
                depth,
            )?)
        })
        .await
    }

    async fn measure(&self, prefix: &str, job: &Job) -> UsageMeasurement {
        let usage =
            Box::pin(self.usage(prefix, etcd_keys::usage::DEFAULT_DEPTH, job)).await;
        UsageMeasurement {
            at_ms: self.env.now_ms(),
            usage: usage.map_err(|why| why.to_string()),
            finished_at: Instant::now(),
        }
    }

    /// Returns the cached measurement for `prefix`, which is at most a minute old. If there is
    /// none, starts a measurement unless another one is running.
    ///
    /// # Errors
    ///
    /// If the result is not ready yet, returns the current step of the running measurement. The
    /// caller should ask again later.
    pub(crate) async fn recent_usage(
        self: &Arc<Self>,
        prefix: &str,
    ) -> Result<UsageMeasurement, String> {
        let new_job = {
            let cache = &mut self.cache();
            cache.recent.retain(|_, it| it.is_fresh());
            let is_needed = cache.running.is_none() && !cache.recent.contains_key(prefix);
            is_needed.then(|| cache.running.insert(Job::default()).clone())
        };
        if let Some(job) = new_job {
            let (this, prefix) = (Arc::clone(self), prefix.to_owned());
            let measuring = self.env.jobs.spawn(async move {
                let measured = this.measure(&prefix, &job).await;
                let cache = &mut this.cache();
                cache.recent.insert(prefix, measured);
                cache.running = None;
            });
            // After a timeout, the measurement continues in the background.
            let _ = timeout(WEB_UI_TIMEOUT, measuring).await;
        }
        let cache = &self.cache();
        let step = || cache.running.as_ref().map(Job::step).unwrap_or_default();
        cache.recent.get(prefix).cloned().ok_or_else(step)
    }
}
