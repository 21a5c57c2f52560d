//! A circuit breaker for etcd requests whose cost grows with the data, such as snapshots. All
//! members have the same data and limits, so a request that has killed one member would kill the
//! next.
//!
//! Each request is persisted before it is sent. Unless it succeeds, it is presumed to have killed
//! the member until the same etcd process answers again. Meanwhile, requests of that kind are
//! suspended.
//!
//! A suspension blocks the requests that the scheduler makes on its own. An operator's repair, such
//! as freeing space in a full database, may need exactly the suspended request, so a command
//! overrides the suspensions that began before it was given. If a member fails during that attempt,
//! the new suspension is later than the command, and blocks it. One command therefore gets only one
//! attempt, whether the request is retried, sent to another member, or repeated after a restart of
//! the scheduler.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_admin::counters;
use etcd_launch::SlotName;
use etcd_planner::Timestamp;
use etcd_planner::model::offer::TaskId;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::tls::MemberTls;
use super::{client, min_memory_limit_bytes};
use crate::adapters::store::{Entry, Store, StoreError};
use crate::state::clock::Clock;
use crate::state::published::{Published, PublishedReceiver};

const KEY: &str = "member-requests";
const SUSPENSION_DURATION_MS: u64 = 3_600_000;
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A request is not tracked if it reads less than the member's memory limit divided by this number,
/// since it cannot be what exhausts that memory.
const HARMLESS_MEMORY_DIVISOR: u64 = 64;

/// A kind of expensive request. Each kind is suspended separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    #[error("a snapshot")]
    Snapshot,
    #[error("a hash of its keys")]
    Hash,
    #[error("the changes that the continuous backup had missed")]
    CatchUp,
}

/// Who has initiated a request, which determines the suspensions that the request may override.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Initiator {
    /// The scheduler on its own, or a read-only API client. Either may repeat a request
    /// indefinitely, so neither overrides a suspension.
    #[default]
    Scheduler,
    /// An operator's command, given at the monotonic time `asked_at`. It overrides earlier
    /// suspensions.
    Operator { asked_at: Timestamp },
    /// The dry run that must precede an operator's repair. A script may repeat it, so it overrides
    /// all suspensions except those caused by a dry run.
    DryRun,
}

impl Initiator {
    fn overrides(self, failure: &SentRequest) -> bool {
        match self {
            Initiator::Scheduler => false,
            Initiator::Operator { asked_at } => failure.since < asked_at,
            Initiator::DryRun => !failure.is_of_dry_run,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{pod} failed while the scheduler was requesting {request}. To protect the other members, such requests \
     are suspended for {minutes} more minutes. If {pod} ran out of memory, raise node.mem. `backup create` \
     ends the suspension"
)]
pub(crate) struct Suspended {
    request: Request,
    pod: SlotName,
    minutes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SentRequest {
    request: Request,
    pod: SlotName,
    url: String,
    /// The latest time at which the etcd process that got the request can have started. A later
    /// start time shows that the member has restarted.
    started_ms: u64,
    at_ms: u64,
    #[serde(skip)]
    stage: RequestStage,
    /// The time `at_ms` on the monotonic clock. A suspension is counted from this time.
    #[serde(skip)]
    since: Timestamp,
    #[serde(skip)]
    is_of_dry_run: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum RequestStage {
    /// The request is in progress. The number identifies its `RequestPermit`.
    Running(u128),
    /// The request has ended without success, and it is not yet known whether the member survived.
    #[default]
    Interrupted,
    /// The request has failed, and the etcd process has since restarted or does not answer.
    Fatal,
}

struct BreakerState {
    sent_requests: Mutex<Vec<SentRequest>>,
    /// The last known start time of each member's etcd process, by the member's URL.
    last_started_ms: Mutex<BTreeMap<String, u64>>,
    entry: Entry<Vec<SentRequest>>,
    published: PublishedReceiver,
    tls: MemberTls,
    clock: Clock,
}

/// The circuit breaker for expensive requests to members. The default value admits every request.
#[derive(Clone, Default)]
pub(crate) struct Breaker(Option<Arc<BreakerState>>);

impl std::fmt::Debug for Breaker {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_list().entries(self.suspensions()).finish()
    }
}

impl Breaker {
    pub(crate) fn open(
        store: &Arc<Store>,
        published: PublishedReceiver,
        tls: MemberTls,
        clock: Clock,
    ) -> Result<Self, StoreError> {
        let (entry, mut sent) = Entry::<Vec<SentRequest>>::open(store, KEY)?;
        for request in &mut sent {
            request.since = clock.to_monotonic(request.at_ms);
        }
        let sent = Mutex::new(sent);
        Ok(Breaker(Some(Arc::new(BreakerState {
            sent_requests: sent,
            last_started_ms: Mutex::default(),
            entry,
            published,
            tls,
            clock,
        }))))
    }

    /// Admits a request that makes a member read `bytes` bytes, unless requests of that kind are
    /// suspended. The caller reports success through the returned permit.
    pub(crate) async fn admit(
        &self,
        request: Request,
        pod: SlotName,
        url: &str,
        bytes: u64,
        initiator: Initiator,
    ) -> Result<RequestPermit, Suspended> {
        let Some(shared) = &self.0 else {
            return Ok(RequestPermit::default());
        };
        let published = shared.published.borrow().clone();
        if bytes < min_memory_limit_bytes(&published) / HARMLESS_MEMORY_DIVISOR {
            return Ok(RequestPermit::default());
        }
        shared.check_failed_requests().await;
        let blocks = |failure: &&SentRequest| {
            failure.is_fatal(request) && !initiator.overrides(failure)
        };
        if let Some(failure) = shared.sent().iter().find(blocks) {
            return Err(failure.suspension(&shared.clock));
        }
        let number = uuid::Uuid::new_v4().as_u128();
        let launch = published
            .state
            .slots()
            .get(pod)
            .and_then(|slot| slot.running());
        let (Some(launch), Some(started_ms)) =
            (launch, shared.latest_start_ms(url).await)
        else {
            return Ok(RequestPermit::default());
        };
        shared.sent().push(SentRequest {
            request,
            pod,
            url: url.to_owned(),
            started_ms,
            at_ms: shared.clock.now().0,
            stage: RequestStage::Running(number),
            since: shared.clock.monotonic(),
            is_of_dry_run: initiator == Initiator::DryRun,
        });
        let permit = RequestPermit(Some(TrackedRequest {
            shared: Arc::clone(shared),
            permit_id: number,
            request,
            initiator,
            task_id: launch.task_id.clone(),
        }));
        shared.save().await;
        Ok(permit)
    }

    pub(crate) fn suspensions(&self) -> Vec<Suspended> {
        let Some(shared) = &self.0 else {
            return Vec::new();
        };
        let sent = shared.sent();
        let fatal = sent.iter().filter(|sent| sent.stage == RequestStage::Fatal);
        fatal.map(|sent| sent.suspension(&shared.clock)).collect()
    }

    /// Ends all suspensions, at an operator's request.
    pub(crate) fn reset(&self) {
        if let Some(shared) = &self.0 {
            shared.sent().retain(SentRequest::is_running);
        }
    }

    /// Periodically checks whether failed requests have killed their members, and lifts expired
    /// suspensions. Runs for as long as the scheduler does.
    pub(crate) async fn watch(self) {
        while let Some(shared) = &self.0 {
            shared.check_failed_requests().await;
            shared.save().await;
            // Follow every change of the published state, because a planned stop of a member can
            // begin and end between two checks.
            let mut published = shared.published.clone();
            let following = async {
                while published.changed().await.is_ok() {
                    shared.forget_stopped_members();
                }
                std::future::pending::<()>().await;
            };
            let _ = tokio::time::timeout(CHECK_INTERVAL, following).await;
        }
    }
}

impl SentRequest {
    fn is_running(&self) -> bool {
        matches!(self.stage, RequestStage::Running(_))
    }

    fn is_fatal(&self, request: Request) -> bool {
        self.stage == RequestStage::Fatal && self.request == request
    }

    fn suspension(&self, clock: &Clock) -> Suspended {
        Suspended {
            request: self.request,
            pod: self.pod,
            minutes: self.remaining_ms(clock).div_ceil(60_000),
        }
    }

    fn remaining_ms(&self, clock: &Clock) -> u64 {
        SUSPENSION_DURATION_MS
            .saturating_sub(clock.monotonic().0.saturating_sub(self.since.0))
    }
}

impl BreakerState {
    fn sent(&self) -> MutexGuard<'_, Vec<SentRequest>> {
        self.sent_requests.lock()
    }

    async fn save(&self) {
        self.entry.save(|| self.sent().clone()).await;
    }

    /// Returns the latest time at which the member's etcd process can have started, or `None` if
    /// the member is already down and so cannot be killed by a request.
    ///
    /// A member that is merely slow to answer is the most likely to be killed, so its last known
    /// start time, or else the current time, is used.
    async fn latest_start_ms(&self, url: &str) -> Option<u64> {
        let (requested_at, requested_at_ms) = (Instant::now(), self.clock.now().0);
        let answer = self.fetch_start_time_ms(url).await;
        let mut start_times = self.last_started_ms.lock();
        if let Some(started_ms) = answer {
            start_times.insert(url.to_owned(), started_ms);
            return Some(started_ms);
        }
        let is_slow = requested_at.elapsed() >= METRICS_TIMEOUT;
        is_slow.then(|| start_times.get(url).copied().unwrap_or(requested_at_ms))
    }

    /// Stops tracking the requests to members that the scheduler is stopping on purpose, so that
    /// the stop is not blamed on a request. Requests already found to be fatal are kept.
    fn forget_stopped_members(&self) {
        let published = self.published.borrow().clone();
        self.sent().retain(|sent| {
            let launch = published
                .state
                .slots()
                .get(sent.pod)
                .and_then(|slot| slot.launch());
            sent.stage == RequestStage::Fatal
                || launch
                    .is_some_and(|launch| !is_stop_planned(&published, &launch.task_id))
        });
    }

    async fn check_failed_requests(&self) {
        let mut ended = self.sent().clone();
        ended.retain(|sent| !sent.is_running());
        for checked in ended {
            let is_over = checked.remaining_ms(&self.clock) == 0
                || self
                    .fetch_start_time_ms(&checked.url)
                    .await
                    .is_some_and(|started_ms| started_ms <= checked.started_ms);
            self.forget_stopped_members();
            let mut all = self.sent();
            match all.iter().position(|sent| *sent == checked) {
                Some(position) if is_over => drop(all.remove(position)),
                Some(position) => all[position].stage = RequestStage::Fatal,
                None => {}
            }
        }
    }

    async fn fetch_start_time_ms(&self, url: &str) -> Option<u64> {
        counters::started_ms(&client::metrics(&self.tls, url, METRICS_TIMEOUT).await?)
    }
}

/// Whether the scheduler itself is stopping this task or removing its member.
fn is_stop_planned(published: &Published, task_id: &TaskId) -> bool {
    let mut slots = published.state.slots().iter();
    !slots.any(|(pod, slot)| {
        let stays = !pod.is_leaving()
            && pod.pod().0 < published.target.members
            && !slot.is_to_be_replaced();
        stays
            && slot.launch().is_some_and(|launch| {
                launch.task_id == *task_id && launch.stop_asked.is_none()
            })
    })
}

/// Tracks an admitted request while it is in progress. Dropping it without calling `succeeded`
/// means that the request has failed or was cancelled.
#[derive(Default)]
pub(crate) struct RequestPermit(Option<TrackedRequest>);

struct TrackedRequest {
    shared: Arc<BreakerState>,
    permit_id: u128,
    request: Request,
    initiator: Initiator,
    task_id: TaskId,
}

impl RequestPermit {
    pub(crate) async fn succeeded(self) {
        let Some(tracked) = &self.0 else {
            return;
        };
        // If the member has survived an operator's request, the suspensions that this request
        // overrode are lifted too.
        tracked.shared.sent().retain(|sent| {
            let is_disproved =
                sent.is_fatal(tracked.request) && tracked.initiator.overrides(sent);
            sent.stage != RequestStage::Running(tracked.permit_id) && !is_disproved
        });
        tracked.shared.save().await;
    }
}

impl Drop for TrackedRequest {
    fn drop(&mut self) {
        let is_planned = is_stop_planned(&self.shared.published.borrow(), &self.task_id);
        self.shared.sent().retain_mut(|sent| {
            if sent.stage != RequestStage::Running(self.permit_id) {
                return true;
            }
            sent.stage = RequestStage::Interrupted;
            (sent.at_ms, sent.since) =
                (self.shared.clock.now().0, self.shared.clock.monotonic());
            !is_planned
        });
    }
}

#[cfg(test)]
mod sample_tests;
#[cfg(test)]
mod tests;
