//! Warns about a `backup.schedule` that is valid but probably a mistake.

use super::Findings;

impl Findings<'_> {
    /// Warns if the cron schedule has `*` as its minute and restricts another field, as in `* 3 * *
    /// *`. Such a schedule takes a backup every minute of the chosen hours, which is most likely a
    /// mistake.
    pub(super) fn backups(&mut self) {
        let fields = self.options.backup.schedule.split_whitespace();
        let fields: Vec<&str> = fields.filter(|it| !it.contains('=')).collect();
        if let ["*", rest @ ..] = &fields[..]
            && rest.iter().any(|field| *field != "*")
        {
            let why = format!(
                "a backup is taken every minute of the chosen hours. For one backup in each of \
                 them, set {}",
                self.options.backup.schedule.replacen('*', "0", 1)
            );
            self.warn("backup.schedule", why);
        }
    }
}
