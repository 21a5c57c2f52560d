//! Converts between the planner's monotonic time and calendar (wall-clock) time.
//!
//! The monotonic time starts out equal to the calendar time. If the clock of the scheduler's host
//! steps, only the offset between the two changes, so no duration is affected.
//!
//! Calendar time is needed where a time is stored or shown, or compared with an external time: the
//! expiry of a certificate, a schedule, a maintenance window, or the clock of another host.

use std::borrow::Cow;
use std::time::Duration;

use super::Model;
use super::state::PersistedState;
use super::time::Timestamp;

/// The smallest change of the offset between the monotonic and the wall clock that counts as a
/// clock step. Smaller changes are noise, since the two clocks cannot be read at the same instant.
const MIN_CLOCK_STEP_MS: u64 = 1000;

impl Model {
    /// Records that the wall clock shows `calendar` at the monotonic time `now`.
    pub fn set_calendar(&mut self, now: Timestamp, calendar: Timestamp) {
        let offset = calendar.0.checked_signed_diff(now.0).unwrap_or_default();
        if offset.abs_diff(self.calendar_offset_ms) >= MIN_CLOCK_STEP_MS {
            self.calendar_offset_ms = offset;
        }
    }

    /// Converts a monotonic time of the planner to wall-clock time, using the current offset.
    ///
    /// Times from before the scheduler's start were persisted as wall-clock times already. They are
    /// changed only as far as needed to keep them before the start.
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

    /// Returns `state` with all its times converted to wall-clock time, which is how it is stored
    /// and shown.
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

    /// Returns the later of `since` and this scheduler's start, so that a duration covers only the
    /// time that this scheduler has measured itself. The wall clock may have stepped since an
    /// earlier scheduler persisted `since`.
    pub(crate) fn measured_since(&self, since: Timestamp) -> Timestamp {
        since.max(self.started.unwrap_or_default())
    }
}
