//! Which backups are kept: the newest ones, and the newest one of each of the last hours, days,
//! weeks and months that have one.

use std::collections::BTreeSet;

const HOUR_MS: u64 = 3600 * 1000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// How many backups of each kind are kept. Without any number, all are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keep {
    /// The newest ones.
    pub last: u64,
    /// One an hour.
    pub hourly: u64,
    /// One a day.
    pub daily: u64,
    /// One a week, from Monday to Sunday.
    pub weekly: u64,
    /// One a month.
    pub monthly: u64,
}

impl Keep {
    /// The times of backups that are not needed any more, in milliseconds since 1970 (UTC). The
    /// newest backup is always kept.
    #[must_use]
    pub fn not_needed(&self, times: &BTreeSet<u64>) -> BTreeSet<u64> {
        if *self == Keep::default() {
            return BTreeSet::new();
        }
        let mut kept: BTreeSet<u64> = times.last().copied().into_iter().collect();
        type Period = fn(u64) -> u64;
        let periods: [(u64, Period); 5] = [
            (self.last, |at| at),
            (self.hourly, |at| at / HOUR_MS),
            (self.daily, |at| at / DAY_MS),
            // 1970 began on a Thursday.
            (self.weekly, |at| (at / DAY_MS + 3) / 7),
            (self.monthly, month),
        ];
        for (count, period) in periods {
            let mut seen = BTreeSet::new();
            for at in times.iter().rev() {
                if seen.len() as u64 == count {
                    break;
                }
                if seen.insert(period(*at)) {
                    kept.insert(*at);
                }
            }
        }
        times.difference(&kept).copied().collect()
    }
}

/// A number for each month.
fn month(at_ms: u64) -> u64 {
    let at = crate::utc::date_time(at_ms);
    u64::from(at.year().unsigned_abs()) * 12 + u64::from(at.month().unsigned_abs()) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> u64 {
        let at: jiff::Timestamp = text.parse().unwrap();
        at.as_millisecond().try_into().unwrap()
    }

    /// What is left of a backup each hour, if the rule is applied after each of them.
    fn after_a_year(keep: Keep) -> Vec<String> {
        let mut times = BTreeSet::new();
        for hour in 0..365 * 24 {
            times.insert(at("2026-01-01T00:30:00Z") + hour * HOUR_MS);
            for old in keep.not_needed(&times) {
                times.remove(&old);
            }
        }
        let text = |at: &u64| crate::utc::date_time(*at).strftime("%m-%dT%H").to_string();
        times.iter().map(text).collect()
    }

    #[test]
    fn what_is_left_after_a_year() {
        let none = Keep::default();
        let check = |keep: Keep, expected: &[&str]| {
            assert_eq!(after_a_year(keep), expected, "{keep:?}");
        };
        check(
            Keep { last: 3, ..none },
            &["12-31T21", "12-31T22", "12-31T23"],
        );
        check(Keep { hourly: 2, ..none }, &["12-31T22", "12-31T23"]);
        check(
            Keep { daily: 3, ..none },
            &["12-29T23", "12-30T23", "12-31T23"],
        );
        // 2026-12-27 is a Sunday.
        check(
            Keep { weekly: 3, ..none },
            &["12-20T23", "12-27T23", "12-31T23"],
        );
        check(
            Keep { monthly: 3, ..none },
            &["10-31T23", "11-30T23", "12-31T23"],
        );
        let all = Keep {
            last: 2,
            hourly: 0,
            daily: 2,
            weekly: 2,
            monthly: 2,
        };
        let expected = ["11-30T23", "12-27T23", "12-30T23", "12-31T22", "12-31T23"];
        check(all, &expected);
        assert_eq!(after_a_year(none).len(), 365 * 24);
    }

    #[test]
    fn rare_backups_are_not_lost_to_empty_periods() {
        let times = [
            "2026-01-05T00:00:00Z",
            "2026-03-01T00:00:00Z",
            "2026-03-01T09:00:00Z",
        ];
        let times: BTreeSet<u64> = times.map(at).into();
        let keep = Keep {
            daily: 2,
            ..Keep::default()
        };
        let expected = BTreeSet::from([at("2026-03-01T00:00:00Z")]);
        assert_eq!(keep.not_needed(&times), expected);
        assert!(keep.not_needed(&BTreeSet::new()).is_empty());
    }
}
