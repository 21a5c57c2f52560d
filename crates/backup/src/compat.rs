//! Released items that others have superseded. They keep their paths and their behaviour, and are deprecated so that
//! the compiler stops our own code from using them.

use crate::catalog::{BackupId, Catalog, Cost};

impl Catalog {
    /// The backups that expire once a good one is taken at a time, or now.
    #[deprecated(note = "it knows no pins; use `after_next_backup`")]
    #[must_use]
    pub fn expiring_next(&self, at_ms: Option<u64>) -> Vec<BackupId> {
        self.after_next_backup(crate::catalog::Trigger::Request, at_ms)
            .expired_backups()
            .into_iter()
            .map(|entry| entry.id.clone())
            .filter(|id| !id.is_empty())
            .collect()
    }

    /// What other options would cost, once retention has run.
    #[deprecated(note = "it knows no pins; use `lost_in`")]
    #[must_use]
    pub fn change_cost(&self, changed: &Catalog) -> Option<Cost> {
        self.pruned().lost_in(&changed.pruned())
    }
}
