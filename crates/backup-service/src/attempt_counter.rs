//! Counts consecutive attempts for the decision, which reads no clock.

use tokio::time::Instant;

use crate::decision::Attempts;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AttemptCounter {
    count: u32,
    last: Option<Instant>,
}

impl AttemptCounter {
    pub(crate) fn add(&mut self) {
        self.count = self.count.saturating_add(1);
        self.last = Some(Instant::now());
    }

    pub(crate) fn attempts(self) -> Attempts {
        Attempts {
            count: self.count,
            since_last: self.last.map(|last| last.elapsed()).unwrap_or_default(),
        }
    }
}
