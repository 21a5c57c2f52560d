//! Builds the responses to the commands `backup list` and `backup show`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_api::backups::{Backup, BackupList, BackupOverview};
use etcd_backup::catalog::{Catalog, Latest, Trigger};
use tokio::time::timeout;

use crate::error::BackupError;
use crate::full::FullBackups;
use crate::repository::Repository;
use crate::schedule::BackupSchedule;
use crate::snapshots::Snapshots;
use crate::snapshots::resolution::ResolvedSnapshot;
use crate::verification::Verifier;

/// `backup list` lists the continuous backup's segments again if their last listing is older than
/// this, and waits briefly for the result.
const MAX_SEGMENT_LISTING_AGE: Duration = Duration::from_secs(2);

const SEGMENT_LISTING_TIMEOUT: Duration = Duration::from_millis(500);

/// The worker that describes backups for the API.
pub(crate) struct Overview {
    pub(crate) repository: Arc<Repository>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) verifier: Arc<Verifier>,
    pub(crate) full: Arc<FullBackups>,
    pub(crate) schedule: Arc<BackupSchedule>,
}

impl Overview {
    pub(crate) async fn list(&self) -> Result<BackupOverview, BackupError> {
        // Read the running backup before listing the store, because the listing may miss a backup
        // that finishes meanwhile.
        let attempt_before = self.full.attempt();
        let store = self.repository.store().await?;
        self.repository.list_for_client().await?;
        self.refresh_segments().await;
        let catalog = self.repository.catalog();
        self.full.report_interrupted_backup(&catalog);
        let attempt = self.full.attempt().or(attempt_before);
        let config = self.repository.config();
        // An overdue backup starts as soon as possible, so its start time is never shown as in the
        // past.
        let due_ms = self.schedule.timetable().next_ms(&catalog);
        let next_at_ms = due_ms.map(|due_ms| due_ms.max(self.repository.env.now_ms()));
        let later_times = config
            .schedule
            .iter()
            .zip(next_at_ms)
            .flat_map(|(schedule, next)| schedule.times_after(next));
        let later_at_ms = later_times.take(2).collect();
        let retention = self.repository.dry_run(config.keep);
        let pins = self.repository.pins().for_listed_backups(&catalog);
        let in_use = self.repository.in_use();
        let sandbox_warning = self.repository.sandbox_warning(&catalog);
        let mut notes =
            Vec::from_iter(sandbox_warning.iter().map(|warning| format!("{warning}.")));
        notes.extend(self.repository.unwritten_pins_note());
        let list = move |catalog: &Catalog| {
            let mut backups = Repository::describe_all(catalog, &store);
            backups.extend(attempt.filter(|attempt| catalog.get(&attempt.id).is_none()));
            let mut next_backups = vec![(Trigger::Request, None)];
            if next_at_ms.is_some() {
                next_backups.push((config.schedule_trigger(), next_at_ms));
            }
            let mut deleted_next = BTreeSet::new();
            for (trigger, at_ms) in next_backups {
                let decision =
                    retention.decide(&catalog.after_next_backup(trigger, at_ms), trigger);
                let permits = decision.backups_to_delete.iter();
                deleted_next.extend(permits.map(|permit| permit.manifest().id.clone()));
            }
            deleted_next.remove("");
            let list = BackupList {
                store: config.url.clone(),
                is_own_disk: config.is_default_store,
                next_at_ms,
                later_at_ms,
                kept: Some(config.keep_counts.to_string()),
                recoverable: catalog.ranges(),
                notes: [catalog.caveats(), notes].concat(),
                deleted_next: deleted_next.into_iter().collect(),
                backups,
            };
            let mut overview = BackupOverview::new(list, pins);
            let ids = overview.list.backups.iter().map(|backup| backup.id.clone());
            overview.in_use = ids.filter(|id| in_use.contains(id)).collect();
            overview
        };
        self.repository.query(list).await
    }

    async fn refresh_segments(&self) {
        let repository = Arc::clone(&self.repository);
        let listing = self.repository.env.jobs.spawn(async move {
            repository.list_segments(MAX_SEGMENT_LISTING_AGE).await
        });
        // A timeout is harmless: the catalog adds a caveat if the segments have never been listed.
        let _ = timeout(SEGMENT_LISTING_TIMEOUT, listing).await;
    }

    pub(crate) async fn show(&self, id: &str) -> Result<Backup, BackupError> {
        if let Some(attempt) = self.full.attempt().filter(|attempt| attempt.id == id) {
            return Ok(attempt);
        }
        // Read which backup is being verified before reading the manifest. A verification stores
        // its result before it ends, so this order cannot miss both.
        let being_verified = self.verifier.being_verified();
        let ResolvedSnapshot {
            manifest,
            skipped,
            notes,
            ..
        } = self
            .snapshots
            .resolve(id)
            .await
            .map_err(|error| self.full.explain_cancelled(error))?;
        let moved = self
            .repository
            .moved_store()
            .filter(|moved| moved.cluster_id == manifest.cluster_id);
        let backup = self
            .repository
            .describe(manifest, &self.repository.store().await?);

        let skips_store = moved.is_some() && id == etcd_api::backup_id::LATEST;
        let id = backup.id.clone();
        let deletion_cost = self
            .repository
            .query(move |catalog| catalog.deletion_cost(&id))
            .await?;
        let not_verified = self.repository.env.state().verification_failure.clone();
        let verification_failure = match not_verified {
            Some((failed_id, failure)) if failed_id == backup.id => Some(failure),
            _ => None,
        };
        let skip_notes = skipped.iter().map(|(point, defect)| {
            format!(
                "{point} {} newer than {}, but cannot be restored: {defect}.",
                if point.base.is_placeholder() {
                    "may be"
                } else {
                    "is"
                },
                backup.id
            )
        });
        Ok(Backup {
            is_being_verified: being_verified.as_ref() == Some(&backup.id),
            verification_failure,
            verified_moment: self.verifier.continuous_comparison_for(&backup.id),
            deletion_cost: deletion_cost.map(|cost| cost.to_string()),
            notes: skip_notes
                .chain(notes)
                .chain(moved.map(|moved| format!("{moved}.")))
                .collect(),
            skips_recoverable_data: skips_store
                || Latest::newest_repairable(&skipped).is_some(),
            ..backup
        })
    }
}
