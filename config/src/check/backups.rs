//! When backups are taken.

use super::Findings;

impl Findings<'_> {
    /// A star for the minute means every minute. With only some hours, that is most likely a mistake.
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
