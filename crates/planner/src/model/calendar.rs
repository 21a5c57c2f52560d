//! The planner's time is monotonic, and starts at the calendar's. If the clock of the scheduler's host steps, only
//! the offset between the two changes, so no duration is affected.
//!
//! The calendar is needed where a time is stored or shown, or compared with one from elsewhere: the expiry of a
//! certificate, a schedule, a maintenance window, the clock of another host.

use std::borrow::Cow;
use std::time::Duration;

use super::Model;
use super::state::PersistedState;
use super::time::Timestamp;

/// Two clocks cannot be read at the same instant, so a smaller change of their offset is no step.
const SMALLEST_STEP_MS: u64 = 1000;

impl Model {
    /// Tells the model what the calendar shows at the monotonic time `now`.
    pub fn set_calendar(&mut self, now: Timestamp, calendar: Timestamp) {
        let offset = calendar.0.checked_signed_diff(now.0).unwrap_or_default();
        if offset.abs_diff(self.calendar_offset_ms) >= SMALLEST_STEP_MS {
            self.calendar_offset_ms = offset;
        }
    }

    /// A time of the planner by today's calendar. Times from before the scheduler's start were stored as such, and
    /// change only as far as their order requires.
    #[must_use]
    pub fn to_calendar(&self, time: Timestamp) -> Timestamp {
        let shifted = |time: Timestamp| {
            Timestamp(time.0.saturating_add_signed(self.calendar_offset_ms))
        };
        match self.started {
            Some(started) if time < started => {
                time.min(shifted(started).minus(Duration::from_millis(1)))
            }
            _ => shifted(time),
        }
    }

    /// The state as it is stored and shown.
    #[must_use]
    pub fn in_calendar_time<'r>(
        &self,
        state: &'r PersistedState,
    ) -> Cow<'r, PersistedState> {
        let mut state = Cow::Borrowed(state);
        if self.calendar_offset_ms != 0 {
            state
                .to_mut()
                .for_each_time(&mut |time, _| *time = self.to_calendar(*time));
        }
        state
    }

    /// The part of a period that this scheduler has measured itself. The clock may have stepped since an earlier
    /// one has stored its beginning.
    pub(crate) fn measured_since(&self, since: Timestamp) -> Timestamp {
        since.max(self.started.unwrap_or_default())
    }
}
