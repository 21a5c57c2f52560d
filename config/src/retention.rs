//! Computes the effective backup retention from the `backup.keep_*` options.

use std::fmt;

use crate::BackupOptions;

/// The options that set how many backups are kept. The DC/OS package has no defaults for them,
/// because the retention depends on whether an operator has set them explicitly.
pub const KEEP_OPTIONS: [&str; 5] = [
    "backup.keep_last",
    "backup.keep_hourly",
    "backup.keep_daily",
    "backup.keep_weekly",
    "backup.keep_monthly",
];

/// The minimum number of newest backups that are kept in the default store, which is on the
/// scheduler's own disk.
const MIN_BACKUPS_IN_DEFAULT_STORE: u64 = 3;

/// How many backups retention keeps. If all counts are 0, all backups are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeepCounts {
    /// The number of newest backups to keep.
    pub last: u64,
    /// The number of hours for which one backup each is kept.
    pub hourly: u64,
    /// The number of days for which one backup each is kept.
    pub daily: u64,
    /// The number of weeks for which one backup each is kept.
    pub weekly: u64,
    /// The number of months for which one backup each is kept.
    pub monthly: u64,
}

impl BackupOptions {
    /// The counts in the order of [`KEEP_OPTIONS`].
    fn keep_values(&self) -> [u64; 5] {
        [
            self.keep_last,
            self.keep_hourly,
            self.keep_daily,
            self.keep_weekly,
            self.keep_monthly,
        ]
    }

    /// Returns the effective retention counts.
    ///
    /// The default counts would keep too many backups for the scheduler's own disk. So without
    /// `backup.store`, an option applies only if it differs from its default, or if `is_given`
    /// returns true for its name.
    #[must_use]
    pub fn keep_counts(&self, is_given: impl Fn(&str) -> bool) -> KeepCounts {
        let mut counts = self.keep_values();
        if self.store.is_none() && counts != [0; 5] {
            let defaults = BackupOptions::default().keep_values();
            for ((count, default), name) in
                counts.iter_mut().zip(defaults).zip(KEEP_OPTIONS)
            {
                if *count == default && !is_given(name) {
                    *count = 0;
                }
            }
            counts[0] = counts[0].max(MIN_BACKUPS_IN_DEFAULT_STORE);
        }
        let [last, hourly, daily, weekly, monthly] = counts;
        KeepCounts {
            last,
            hourly,
            daily,
            weekly,
            monthly,
        }
    }
}

impl fmt::Display for KeepCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let periods = [
            (self.hourly, "hours"),
            (self.daily, "days"),
            (self.weekly, "weeks"),
            (self.monthly, "months"),
        ];
        let periods = periods.into_iter().filter(|(count, _)| *count > 0);
        // The newest backup also counts for the current hour, day, week and month.
        let last = self.last.max(1);
        let max_backups = last + periods.clone().map(|(count, _)| count - 1).sum::<u64>();
        let periods: Vec<String> = periods
            .map(|(count, name)| format!("{count} {name}"))
            .collect();
        match (self.last, periods.join(", ").as_str()) {
            (0, "") => f.write_str("all backups, since all options backup.keep_* are 0"),
            (_, "") => write!(f, "the newest {last}"),
            (_, periods) => write!(
                f,
                "up to {max_backups} backups: the newest {last}, and one for each of the last {periods}"
            ),
        }
    }
}

#[cfg(all(test, feature = "load"))]
mod tests {
    use serde_json::json;

    use crate::load::Origin;
    use crate::{GivenOptions, Options};

    #[test]
    fn the_default_store_counts_only_given_options_and_keeps_three() {
        for (backup, expected) in [
            (json!({}), [3, 0, 0, 0, 0]),
            (json!({"keep_last": 10}), [10, 0, 0, 0, 0]),
            (json!({"keep_last": 7}), [7, 0, 0, 0, 0]),
            (json!({"keep_last": 1, "keep_daily": 7}), [3, 0, 7, 0, 0]),
            (json!({"keep_last": 0, "keep_hourly": 0}), [3, 0, 0, 0, 0]),
            (
                json!({"keep_last": 0, "keep_daily": 0, "keep_weekly": 0, "keep_monthly": 0}),
                [0; 5],
            ),
            (json!({"store": "s3://b", "keep_last": 1}), [1, 0, 7, 4, 6]),
        ] {
            let text = json!({"backup": backup}).to_string();
            let given = GivenOptions::parse(text.as_bytes(), &Origin::Request).unwrap();
            let options = given.applied_to(&Options::default());
            let keep = options.backup.keep_counts(|name| given.contains(name));
            assert_eq!(
                [
                    keep.last,
                    keep.hourly,
                    keep.daily,
                    keep.weekly,
                    keep.monthly
                ],
                expected,
                "{text}"
            );
        }
    }
}
