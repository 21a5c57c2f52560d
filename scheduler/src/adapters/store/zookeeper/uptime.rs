//! The clock that measures the validity of the leader lock. It uses `CLOCK_BOOTTIME`, because
//! `Instant` stands still while a Linux host is suspended, whereas the ZooKeeper session keeps
//! expiring.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Uptime(Duration);

impl Uptime {
    pub(super) fn now() -> Self {
        Uptime(
            clock_gettime(ClockId::Boottime)
                .try_into()
                .unwrap_or_default(),
        )
    }

    pub(super) fn elapsed(self) -> Duration {
        Self::now().0.saturating_sub(self.0)
    }
}
