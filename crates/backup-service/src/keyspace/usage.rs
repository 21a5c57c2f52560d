//! Which prefixes fill the database: on request, and for the web UI.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_api::keys::Usage;
use etcd_keys::Wanted;

use tokio::time::timeout;

use super::{KeyReader, spawn_thread};
use crate::environment::Environment;
use crate::error::KeyspaceError;
use crate::jobs::Job;
use parking_lot::{Mutex, MutexGuard};

/// Each measurement reads all data of a member, so it is used for at least this long.
const FRESH_FOR: Duration = Duration::from_secs(60);
/// The same if it has failed.
const FAILED_FOR: Duration = Duration::from_secs(10);
/// The page waits so long, and then shows the progress.
const PAGE_WAITS: Duration = Duration::from_secs(3);

/// A measurement that has ended.
#[derive(Clone, Debug)]
pub struct UsageMeasurement {
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
    /// What fills the database, or why that is not known.
    pub usage: Result<Usage, String>,
    at: Instant,
}

impl UsageMeasurement {
    fn is_fresh(&self) -> bool {
        self.at.elapsed() < self.usage.as_ref().map_or(FAILED_FOR, |_| FRESH_FOR)
    }
}

/// What was measured.
#[derive(Default)]
pub(crate) struct UsageCache {
    /// For the page, by prefix.
    recent: BTreeMap<String, UsageMeasurement>,
    /// The one measurement that pages wait for.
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

    /// What fills the database now, below a prefix.
    ///
    /// # Errors
    ///
    /// If no snapshot can be read.
    pub(crate) async fn usage(
        &self,
        prefix: &str,
        depth: u8,
        job: &Job,
    ) -> Result<Usage, KeyspaceError> {
        let wanted = Wanted::of(prefix, None, false);
        let (database, _) = self.keys.keys_now(&wanted, job).await?;
        spawn_thread(move || Ok(etcd_keys::usage::of(&database, &wanted.prefix, depth)?))
            .await
    }

    async fn measure(&self, prefix: &str, job: &Job) -> UsageMeasurement {
        let usage = Box::pin(self.usage(prefix, etcd_keys::usage::DEPTH, job)).await;
        UsageMeasurement {
            at_ms: self.env.now_ms(),
            usage: usage.map_err(|why| why.to_string()),
            at: Instant::now(),
        }
    }

    /// A measurement of the last minute. Begins one if there is none.
    ///
    /// # Errors
    ///
    /// What it waits for. Ask again.
    pub(crate) async fn recent_usage(
        self: &Arc<Self>,
        prefix: &str,
    ) -> Result<UsageMeasurement, String> {
        let begun = {
            let usages = &mut self.cache();
            usages.recent.retain(|_, it| it.is_fresh());
            let is_needed =
                usages.running.is_none() && !usages.recent.contains_key(prefix);
            is_needed.then(|| usages.running.insert(Job::default()).clone())
        };
        if let Some(job) = begun {
            let (this, prefix) = (Arc::clone(self), prefix.to_owned());
            let measuring = self.env.jobs.spawn(async move {
                let measured = this.measure(&prefix, &job).await;
                let usages = &mut this.cache();
                usages.recent.insert(prefix, measured);
                usages.running = None;
            });
            // It goes on if it takes longer.
            let _ = timeout(PAGE_WAITS, measuring).await;
        }
        let usages = &self.cache();
        let step = || usages.running.as_ref().map(Job::step).unwrap_or_default();
        usages.recent.get(prefix).cloned().ok_or_else(step)
    }
}
