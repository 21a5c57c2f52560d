//! The scheduler's two clocks.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use etcd_planner::Timestamp;
use etcd_planner::model::observation::MonotonicTime;
use rustix::time::{ClockId, clock_gettime};

/// The calendar, for what is stored or shown, and for certificates and backups. It can step either way.
pub fn now() -> Timestamp {
    Timestamp::default().plus(since_epoch())
}

/// The calendar of the controllers, which tests replace. Their durations come from tokio's clock.
#[derive(Clone)]
pub(crate) struct Clock(pub(crate) Arc<dyn Fn() -> Timestamp + Send + Sync>);

impl Clock {
    pub(crate) fn system() -> Self {
        Clock(Arc::new(now))
    }

    pub(crate) fn now(&self) -> Timestamp {
        (self.0)()
    }
}

/// The planner's time, which never steps. It equals the calendar at the first call, so that it continues the times
/// of the persisted state. A standby must therefore not call it.
pub(crate) fn monotonic() -> Timestamp {
    monotonic_time().timestamp()
}

/// The time of [`monotonic`], as observations carry it.
pub(crate) fn monotonic_time() -> MonotonicTime {
    static START: LazyLock<(Duration, Duration)> =
        LazyLock::new(|| (since_boot(), since_epoch()));
    let (uptime, calendar) = *START;
    MonotonicTime::new(
        Timestamp::default().plus(calendar),
        since_boot().saturating_sub(uptime),
    )
}

fn since_epoch() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// Unlike `Instant`, it includes a suspension of the host, after which all observations are outdated.
fn since_boot() -> Duration {
    clock_gettime(ClockId::Boottime)
        .try_into()
        .unwrap_or_default()
}
