//! The scheduler's two clocks.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use etcd_planner::Timestamp;
use etcd_planner::model::observation::MonotonicTime;
use rustix::time::{ClockId, clock_gettime};

/// The calendar, for what is stored or shown, and for certificates and backups. It can step either way.
pub(crate) fn now() -> Timestamp {
    Timestamp::default().plus(since_epoch())
}

/// Both clocks, for the controllers and the breaker. Tests replace them.
#[derive(Clone)]
pub(crate) struct Clock {
    pub(crate) calendar: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    pub(crate) monotonic: Arc<dyn Fn() -> Timestamp + Send + Sync>,
}

impl Clock {
    pub(crate) fn system() -> Self {
        Clock {
            calendar: Arc::new(now),
            monotonic: Arc::new(monotonic),
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        (self.calendar)()
    }

    pub(crate) fn monotonic(&self) -> Timestamp {
        (self.monotonic)()
    }

    /// The monotonic time of a stored calendar time. One from the future counts as equally far in the past.
    pub(crate) fn to_monotonic(&self, at_ms: u64) -> Timestamp {
        let age = Duration::from_millis(self.now().0.abs_diff(at_ms));
        self.monotonic().minus(age)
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
