//! What the options `backup.keep_*` mean together.

use crate::BackupOptions;

impl BackupOptions {
    /// Which backups stay in `backup.store`, and how many, in words.
    #[must_use]
    pub fn kept(&self) -> String {
        let periods = [
            (self.keep_hourly, "hours"),
            (self.keep_daily, "days"),
            (self.keep_weekly, "weeks"),
            (self.keep_monthly, "months"),
        ];
        let periods = periods.into_iter().filter(|(count, _)| *count > 0);
        // The newest backup is also that of the present hour, day, week and month.
        let last = self.keep_last.max(1);
        let most = last + periods.clone().map(|(count, _)| count - 1).sum::<u64>();
        let periods: Vec<String> = periods
            .map(|(count, name)| format!("{count} {name}"))
            .collect();
        match (self.keep_last, periods.join(", ").as_str()) {
            (0, "") => "all backups, since all options backup.keep_* are 0".to_owned(),
            (_, "") => format!("the newest {last}"),
            (_, periods) => format!(
                "up to {most} backups: the newest {last}, and one for each of the last {periods}"
            ),
        }
    }
}
