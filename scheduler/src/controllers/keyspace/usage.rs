//! Which prefixes fill the database: on request, and for the page. Also the warning of `status` near the quota.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use etcd_api::keys::Usage;
use etcd_keys::Wanted;
use etcd_launch::SlotName;
use etcd_planner::health::alarms::{COMPACT_FROM_PERCENT, megabytes, quota};
use tokio::time::timeout;

use super::{KeyReader, spawn_thread};
use crate::controllers::context::Context;
use crate::controllers::errors::KeyspaceError;
use crate::controllers::jobs::Job;
use crate::state::clock;
use crate::state::published::Published;

/// From this share of the quota on, `status` warns.
const WARNS_FROM_PERCENT: u64 = 80;
/// Each measurement reads all data of a member, so it is used for at least this long.
const FRESH_FOR: Duration = Duration::from_secs(60);
/// The same if it has failed.
const FAILED_FOR: Duration = Duration::from_secs(10);
/// The page waits so long, and then shows the progress.
const PAGE_WAITS: Duration = Duration::from_secs(3);

/// A measurement that has ended.
#[derive(Clone, Debug)]
pub(crate) struct UsageMeasurement {
    /// When, in milliseconds since 1970.
    pub(crate) at_ms: u64,
    /// What fills the database, or why that is not known.
    pub(crate) usage: Result<Usage, String>,
    at: Instant,
}

impl UsageMeasurement {
    fn now(usage: Result<Usage, String>) -> Self {
        let (at_ms, at) = (clock::now().0, Instant::now());
        UsageMeasurement { at_ms, usage, at }
    }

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

/// How full the database of a member is, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fill {
    pod: SlotName,
    file: u64,
    pub(crate) in_use: u64,
    pub(crate) quota: u64,
}

impl Fill {
    /// Of all members that answer.
    pub(crate) fn all(published: &Published) -> impl Iterator<Item = Fill> {
        published.probes.iter().filter_map(|(pod, probe)| {
            let answer = probe.answer.as_ref().ok()?;
            Some(Fill {
                pod: *pod,
                file: answer.db_size_bytes,
                in_use: answer.db_size_in_use_bytes,
                quota: quota(published.state.slots().get(*pod)?)?,
            })
        })
    }

    /// The fullest one, if it is near its quota. An automatic compaction leaves a large file, whose space etcd reuses.
    fn near_quota(published: &Published) -> Option<Fill> {
        let has_compacted = !published.target.keeps_history
            && published.state.maintenance().reclaim.compaction.is_some();
        let is_at_risk = |fill: &Fill| {
            !has_compacted || fill.in_use * 100 >= fill.quota * COMPACT_FROM_PERCENT
        };
        let at_risk = Fill::all(published).filter(is_at_risk);
        let fullest = at_risk.max_by_key(Fill::percent);
        fullest.filter(|it| it.percent() >= WARNS_FROM_PERCENT)
    }

    fn percent(&self) -> u64 {
        self.file * 100 / self.quota.max(1)
    }

    /// All who may read the status see this, so it names no key and no prefix.
    fn warning(&self) -> String {
        format!(
            "The database of {} fills {} % of etcd.quota ({} MB, {} MB in use). `usage` shows what fills it",
            self.pod,
            self.percent(),
            megabytes(self.quota),
            megabytes(self.in_use),
        )
    }
}

pub(crate) struct UsageMeter {
    context: Arc<Context>,
    keys: Arc<KeyReader>,
    state: Mutex<UsageCache>,
}

impl UsageMeter {
    pub(crate) fn new(keys: Arc<KeyReader>) -> Self {
        UsageMeter {
            context: Arc::clone(&keys.context),
            keys,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, UsageCache> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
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
        UsageMeasurement::now(usage.map_err(|why| why.to_string()))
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
            let usages = &mut self.state();
            usages.recent.retain(|_, it| it.is_fresh());
            let is_needed =
                usages.running.is_none() && !usages.recent.contains_key(prefix);
            is_needed.then(|| usages.running.insert(Job::default()).clone())
        };
        if let Some(job) = begun {
            let (this, prefix) = (Arc::clone(self), prefix.to_owned());
            let measuring = self.context.jobs.spawn(async move {
                let measured = this.measure(&prefix, &job).await;
                let usages = &mut this.state();
                usages.recent.insert(prefix, measured);
                usages.running = None;
            });
            // It goes on if it takes longer.
            let _ = timeout(PAGE_WAITS, measuring).await;
        }
        let usages = &self.state();
        let step = || usages.running.as_ref().map(Job::step).unwrap_or_default();
        usages.recent.get(prefix).cloned().ok_or_else(step)
    }

    /// What `status` says of a database that is nearly full.
    pub(crate) fn usage_warning(&self) -> Option<String> {
        let fill = Fill::near_quota(&self.context.published.borrow())?;
        Some(fill.warning())
    }
}

#[cfg(test)]
mod tests {
    use etcd_planner::model::state::Compaction;

    use super::*;
    use crate::samples;

    fn filled(percent: u64) -> Option<Fill> {
        let mut published = samples::published(&samples::healthy_model());
        let quota = Fill::all(&published).next().unwrap().quota;
        let probe = published.probes.get_mut(&SlotName::of(1)).unwrap();
        let answer = probe.answer.as_mut().unwrap();
        answer.db_size_bytes = (quota * percent).div_ceil(100);
        answer.db_size_in_use_bytes = answer.db_size_bytes;
        Fill::near_quota(&published)
    }

    #[test]
    fn status_warns_from_80_percent_on() {
        assert!(filled(79).is_none());
        let warning = filled(80).unwrap().warning();
        assert!(
            warning.starts_with("The database of etcd-1 fills 80 %"),
            "{warning}"
        );
    }

    #[test]
    fn a_large_file_with_free_space_is_no_risk_while_history_is_reclaimed() {
        let mut published = samples::published(&samples::healthy_model());
        let quota = Fill::all(&published).next().unwrap().quota;
        let probe = published.probes.get_mut(&SlotName::of(1)).unwrap();
        let answer = probe.answer.as_mut().unwrap();
        (answer.db_size_bytes, answer.db_size_in_use_bytes) = (quota / 10 * 9, quota / 2);
        assert!(Fill::near_quota(&published).is_some());

        published.state.edit_maintenance().reclaim.compaction = Some(Compaction {
            revision: 2,
            next_from: 4,
            is_done: true,
            lowest_in_use: None,
        });
        for keeps_history in [false, true] {
            published.target.keeps_history = keeps_history;
            assert_eq!(Fill::near_quota(&published).is_some(), keeps_history);
        }
    }
}
