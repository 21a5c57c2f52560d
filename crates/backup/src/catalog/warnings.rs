//! Warnings about the stored backups with their remedies, and caveats about what the catalog does
//! not know.

use std::collections::BTreeMap;

use etcd_api::backup_id::LATEST;
use etcd_api::backups::name_some;

use super::{
    BackupId, BackupKind, Catalog, Defect, Entry, Location, RecoveryPoint, View,
};
use crate::order::is_future_dated;
use crate::sandbox::SANDBOX_SCHEME;
use crate::store::Segment;
use crate::{Doubt, Manifest, doubt};

const LATE_BACKUP_THRESHOLD_MS: u64 = 10 * 60 * 1000;
const STORE_CHANGE_WARNING_DURATION_MS: u64 = 30 * 24 * 3600 * 1000;

/// The revision of an etcd cluster that has never been written to.
const EMPTY_REVISION: i64 = 1;

/// A warning for `status`, the metrics and the events.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Warning {
    #[error("The last backup failed: {0}")]
    Failed(String),
    #[error("The scheduler cannot read the backups: {0}")]
    Unreadable(String),
    /// A backup cannot be restored, or its verification ended without a result. Holds the message.
    #[error("{0}")]
    NotVerified(String),
    #[error("A backup was due {0} minutes ago, and there is none since")]
    Late(u64),
    #[error(
        "Backup {id} cannot be restored now: {defect}. Correct that, or run `backup create`"
    )]
    Unrestorable { id: BackupId, defect: Defect },
    #[error(
        "Backup {id} is from the future: a clock was ahead. Another backup has its data, too. If the \
         clock of the scheduler's host is right now, type `backup delete {id}`"
    )]
    FutureDated { id: BackupId, count: usize },
    #[error("Old backups cannot be deleted ({count}): {why}")]
    NotDeleted { count: usize, why: String },
    #[error(
        "Backup {id} may lack data: {why}. Older backups are kept. If data was lost, type `restore \
         {restore}`{hint}. If not, type `backup accept {id}`"
    )]
    SuspectedDataLoss {
        id: BackupId,
        why: String,
        /// The arguments of the `restore` command that brings the lost data back.
        restore: String,
        hint: &'static str,
    },
    #[error(
        "backup.store was changed. Older backups ({count}) are still in {url}. `backup list` shows them"
    )]
    StoreChanged { url: String, count: usize },
    #[error("backup.store was changed. The backups in {url} cannot be read: {why}")]
    EarlierStoreUnreadable { url: String, why: String },
    #[error(
        "Backups that the scheduler has not deleted are missing from the store ({}): {}. Check who else can delete there, \
         and whether the right bucket or disk is in place. This warning ends when they are back, or after 24 hours",
        .0.len(),
        name_some(.0, .0.len())
    )]
    Missing(Vec<String>),
    /// Backups cannot be fetched from an earlier scheduler's sandbox. Holds the message.
    #[error("{0}")]
    NotFetched(String),
    #[error("The continuous backup lacks the last {seconds} s of writes: {why}")]
    ContinuousBackupBehind { seconds: u64, why: String },
    #[error("The continuous backup is not verified: {0}")]
    ContinuousNotVerified(String),
    /// The circuit breaker has suspended a kind of request to etcd. Holds the message.
    #[error("{0}")]
    RequestsSuspended(String),
}

impl Warning {
    /// Returns the label value that identifies this kind of warning in the metrics.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Warning::Failed(_) => "failed",
            Warning::Unreadable(_) => "unreadable",
            Warning::NotVerified(_) => "not_verified",
            Warning::Late(_) => "late",
            Warning::Unrestorable { .. } => "unrestorable",
            Warning::FutureDated { .. } => "ahead",
            Warning::NotDeleted { .. } => "not_deleted",
            Warning::SuspectedDataLoss { .. } => "worse",
            Warning::StoreChanged { .. } => "store_changed",
            Warning::EarlierStoreUnreadable { .. } => "earlier_unreadable",
            Warning::Missing(_) => "missing",
            Warning::NotFetched(_) => "not_fetched",
            Warning::ContinuousBackupBehind { .. } => "continuous_behind",
            Warning::ContinuousNotVerified(_) => "continuous_not_verified",
            Warning::RequestsSuspended(_) => "requests_suspended",
        }
    }

    /// Returns how many backups the warning is about.
    #[must_use]
    pub fn count(&self) -> usize {
        match self {
            Warning::FutureDated { count, .. }
            | Warning::NotDeleted { count, .. }
            | Warning::StoreChanged { count, .. } => *count,
            Warning::Missing(ids) => ids.len(),
            _ => 1,
        }
    }

    /// Whether the warning means that recent writes are not being backed up.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        matches!(
            self,
            Warning::Failed(_)
                | Warning::Unreadable(_)
                | Warning::Late(_)
                | Warning::Unrestorable { .. }
                | Warning::ContinuousBackupBehind { .. }
                | Warning::ContinuousNotVerified(_)
                | Warning::RequestsSuspended(_)
        )
    }
}

/// Locates a mass deletion: finds the run of consecutive revisions that deletes the most keys
/// (Kadane's algorithm).
#[derive(Debug, Default)]
pub struct DeletionSearch {
    /// The net number of keys that the current run deletes, times `REVISIONS_PER_KEY`, minus the
    /// number of its revisions.
    run_score: i64,
    revision_before_run: i64,
    best_score: i64,
    /// The last revision before the mass deletion, or `None` if no deletion has been found.
    pub intact_revision: Option<i64>,
}

impl DeletionSearch {
    /// How many revisions without a deletion cancel out one deleted key. This penalty keeps
    /// ordinary churn from extending a run of deletions.
    const REVISIONS_PER_KEY: i64 = 16;

    /// Adds the next revision to the search. `key_delta` is the change in the number of keys at
    /// that revision.
    pub fn add(&mut self, revision: i64, key_delta: i64) {
        if self.run_score <= 0 {
            self.run_score = 0;
            self.revision_before_run = revision - 1;
        }
        self.run_score -= key_delta * Self::REVISIONS_PER_KEY + 1;
        if self.run_score > self.best_score {
            self.best_score = self.run_score;
            self.intact_revision = Some(self.revision_before_run);
        }
    }
}

/// A suspected loss of data, shown by a backup that has less data than an earlier backup.
struct Loss<'a> {
    doubt: &'a Doubt,
    /// The last good backup before the loss.
    last_good_backup: &'a Manifest,
    /// Whether the whole cluster was lost and replaced by another, as opposed to keys being deleted
    /// within one cluster.
    is_whole_cluster: bool,
    advised_point: Option<RecoveryPoint>,
}

impl Catalog {
    /// Checks a new backup for signs of data loss. Returns the reason for suspicion, or `None`.
    /// Retention does not let a suspect backup push out older backups.
    #[must_use]
    pub fn suspect_data_loss(&self, new: &Manifest) -> Option<Doubt> {
        let earlier = self
            .lineage_backups()
            .into_iter()
            .filter(|entry| entry.is_base() && entry.is_intact());
        let earlier: Vec<_> = earlier.map(|entry| &entry.manifest).collect();
        let is_first = earlier
            .iter()
            .all(|backup| backup.cluster_id != new.cluster_id);
        // The first backup of a restored cluster is never suspect, because an operator has chosen
        // that data.
        if BackupKind::of(new) != BackupKind::Regular
            || is_first && self.is_cluster_restored()
        {
            return None;
        }
        self.doubt_after_cluster_loss(new)
            .or_else(|| doubt::compare(new, &earlier))
    }

    /// The value of [`Manifest::largest_before`] for a new backup of a timeline.
    #[must_use]
    pub fn largest_backup(&self, timeline: &str) -> doubt::DataSize {
        let bases = self.backups_of(timeline).filter(|entry| entry.is_base());
        doubt::DataSize::maximum(bases.map(|entry| &entry.manifest))
    }

    fn doubt_after_cluster_loss(&self, new: &Manifest) -> Option<Doubt> {
        let current = self.current_timeline()?;
        let is_of_current_cluster = *current.id == new.cluster_id;
        if !is_of_current_cluster || !self.is_new_installation() {
            return None;
        }
        let lost = self.predecessor()?;
        if lost.span.started_ms() >= current.started_ms {
            return None;
        }
        let point = self.latest_of_lost_cluster(&lost.span.id)?.point;
        let revision = self
            .timeline(&lost.span.id, View::Stored)
            .ranges()
            .pop()
            .map_or(point.revision, |range| range.last);
        let why = if new.revision < revision {
            format!(
                "its data ends at revision {}, and that of {point} at {}",
                new.revision, point.revision
            )
        } else {
            format!(
                "its cluster started empty, and {point} has the data of an earlier one"
            )
        };
        (revision > EMPTY_REVISION).then_some(Doubt {
            better: point.base.id,
            why,
            begins_anew: true,
        })
    }

    /// Returns the segments between the last good backup and a backup suspected of data loss,
    /// together with the good backup's revision. The caller searches these segments for the
    /// deletions. Returns `None` if the deletions have been located already, or if no segments
    /// connect the two backups.
    #[must_use]
    pub fn segments_with_loss(&self, suspect: &Manifest) -> Option<(i64, Vec<Segment>)> {
        let better = &self.get(&suspect.doubt.as_ref()?.better)?.manifest;
        if better.cluster_id != suspect.cluster_id
            || self.intact_revision(&better.id).is_some()
        {
            return None;
        }
        let segments = self
            .timeline(&better.cluster_id, View::Restorable)
            .segment_chain(better.revision, suspect.revision)?;
        Some((better.revision, segments))
    }

    /// Returns the last revision before the mass deletion that followed the backup
    /// `good_backup_id`, if the manifest of a later backup has recorded that revision.
    #[must_use]
    pub fn intact_revision(&self, good_backup_id: &str) -> Option<i64> {
        self.suspect_backups_compared_to(good_backup_id)
            .find_map(|backup| backup.intact_revision)
    }

    /// Returns this installation's backups that are suspected of data loss because they have less
    /// data than the backup `good_backup_id`.
    pub fn suspect_backups_compared_to(
        &self,
        good_backup_id: &str,
    ) -> impl Iterator<Item = &Manifest> {
        let backups = self
            .lineage_backups()
            .into_iter()
            .map(|entry| &entry.manifest);
        backups.filter(move |backup| {
            backup
                .doubt
                .as_ref()
                .is_some_and(|doubt| doubt.better == good_backup_id)
        })
    }

    /// Returns the warnings about the stored backups.
    ///
    /// `due_ms` is the result of [`Catalog::next_scheduled_ms`]. `unverified` is the ID and the
    /// failure message of the last backup whose verification ended without a result.
    #[must_use]
    pub fn warnings(
        &self,
        due_ms: Option<u64>,
        unverified: Option<&(String, String)>,
    ) -> Vec<Warning> {
        let mut bases = self.lineage_backups();
        bases.retain(|entry| entry.is_base());
        let newest = bases.iter().rfind(|entry| entry.is_intact());
        let late_ms = due_ms.map_or(0, |due_ms| self.now_ms.saturating_sub(due_ms));
        let warnings = [
            self.listing.error.clone().map(Warning::Unreadable),
            self.verification_failure_message(unverified)
                .map(Warning::NotVerified),
            (late_ms > LATE_BACKUP_THRESHOLD_MS)
                .then_some(Warning::Late(late_ms / 60_000)),
            newest.and_then(|entry| {
                Some(Warning::Unrestorable {
                    defect: self.defect(&entry.manifest)?,
                    id: entry.id.clone(),
                })
            }),
            newest.and_then(|entry| self.data_loss_warning(entry)),
            self.future_backup_warning(&bases),
            self.placeholder_warning(),
            self.missing_key_warning(&bases),
        ];
        warnings
            .into_iter()
            .flatten()
            .chain(self.earlier_store_warnings())
            .collect()
    }

    /// Returns a message that lists the unencrypted files in the store, if an encryption key is
    /// configured. Anyone with access to the store can read those files.
    #[must_use]
    pub fn unencrypted_files_message(&self) -> Option<String> {
        let backups = self.listing.backups.iter().map(|entry| &entry.manifest);
        let backups = backups.filter(|backup| {
            !backup.is_encrypted
                && backup.archive_bytes > 0
                && backup.earlier_store.is_none()
        });
        let mut files: Vec<String> = backups.map(|backup| backup.id.clone()).collect();
        let segments = self
            .listing
            .segments
            .values()
            .flatten()
            .filter(|segment| !segment.is_encrypted);
        files.extend(
            segments
                .map(|segment| segment.until_ms)
                .max()
                .map(|until| format!("segments up to {}", super::format_utc(until))),
        );
        if files.is_empty() || self.service.encryption_key_ids.is_empty() {
            return None;
        }
        Some(format!(
            "Not encrypted in the backup store: {}",
            files.join(", ")
        ))
    }

    /// Warns if there are encrypted backups but no key is configured. The key is in the same file
    /// as the store's credentials, so it is easily lost when the credentials are rewritten.
    fn missing_key_warning(&self, bases: &[&Entry]) -> Option<Warning> {
        let encrypted = bases
            .iter()
            .filter(|entry| entry.manifest.is_encrypted)
            .count();
        (encrypted > 0 && self.service.encryption_key_ids.is_empty()).then(|| {
            Warning::NotVerified(format!(
                "AGE_SECRET_KEY is not set any more, so the encrypted backups ({encrypted}) cannot be restored. Put it back \
                 into backup.credentials, or delete those"
            ))
        })
    }

    fn verification_failure_message(
        &self,
        unverified: Option<&(String, String)>,
    ) -> Option<String> {
        let newest = self.newest_backup();
        if let Some(error) = newest.and_then(Manifest::verification_error) {
            return Some(format!("The last backup cannot be restored: {error}"));
        }
        let (id, failure) = unverified.filter(|(id, _)| self.get(id).is_some())?;
        Some(if newest.is_some_and(|backup| backup.id == *id) {
            format!("The last backup {failure}")
        } else {
            format!("Backup {id} {failure}")
        })
    }

    /// Returns the data that [`Warning::SuspectedDataLoss`], the warning about suspected data loss, refers to:
    /// the last good backup, and the recovery point that the warning advises restoring. Returns
    /// nothing if there is no such warning.
    #[must_use]
    pub fn points_before_loss(&self) -> Vec<RecoveryPoint> {
        let mut backups = self.lineage_backups().into_iter();
        let newest = backups.rfind(|entry| entry.is_base() && entry.is_intact());
        let Some(loss) = newest.and_then(|entry| self.suspected_loss(&entry.manifest))
        else {
            return Vec::new();
        };
        let mut points = Vec::from_iter(loss.advised_point);
        if points
            .iter()
            .all(|point| point.base.id != loss.last_good_backup.id)
        {
            points.push(loss.last_good_backup.clone().into());
        }
        points
    }

    fn suspected_loss<'a>(&'a self, manifest: &'a Manifest) -> Option<Loss<'a>> {
        let doubt = manifest.doubt.as_ref()?;
        let better = &self.get(&doubt.better)?.manifest;
        if self.is_cluster_restored() && !self.is_current(&manifest.cluster_id) {
            return None;
        }
        let is_whole_cluster =
            doubt.begins_anew || better.cluster_id != manifest.cluster_id;
        let advised = if is_whole_cluster {
            // If `latest` is ambiguous or skips newer data, name no recovery point. The warning
            // then advises `restore latest`, which explains the problem.
            let latest = self
                .latest()
                .ok()
                .filter(|latest| latest.skipped.is_empty());
            latest.map(|latest| latest.point)
        } else {
            let intact = self.intact_revision(&better.id);
            self.newest_point_until(&better.cluster_id, intact.unwrap_or(better.revision))
        };
        Some(Loss {
            doubt,
            last_good_backup: better,
            is_whole_cluster,
            advised_point: advised,
        })
    }

    fn data_loss_warning(&self, Entry { id, manifest, .. }: &Entry) -> Option<Warning> {
        let Loss {
            doubt,
            last_good_backup: better,
            is_whole_cluster,
            advised_point: advised,
        } = self.suspected_loss(manifest)?;
        let advised = advised.map(|point| point.to_string());
        let (restore, hint) = if is_whole_cluster {
            (advised.unwrap_or(LATEST.to_owned()), "")
        } else {
            let is_located = self.intact_revision(&better.id).is_some();
            let hint = if !is_located && self.has_recorded_changes(&better.cluster_id) {
                " (`backup history` may find a newer recovery point), and then `backup create`"
            } else {
                ", which keeps later writes, and then `backup create`"
            };
            (
                advised.unwrap_or(better.id.clone()) + " --all-keys --only-missing",
                hint,
            )
        };
        Some(Warning::SuspectedDataLoss {
            id: id.clone(),
            why: doubt.why.clone(),
            restore,
            hint,
        })
    }

    /// Warns about a backup that is dated in the future and can be deleted without losing data.
    /// Once its date is reached, that backup would wrongly count as the newest.
    fn future_backup_warning(&self, bases: &[&Entry]) -> Option<Warning> {
        let (mut future_dated, others): (Vec<&Entry>, Vec<&Entry>) = bases
            .iter()
            .partition(|entry| is_future_dated(entry.manifest.begun_at_ms, self.now_ms));
        future_dated.retain(|entry| {
            others.iter().any(|other| {
                other.timeline == entry.timeline
                    && other.manifest.revision >= entry.manifest.revision
                    && self.is_in_view(View::Restorable, other)
            })
        });
        let id = &future_dated.first()?.id;
        self.deletion_cost(id)
            .is_none()
            .then(|| Warning::FutureDated {
                id: id.clone(),
                count: future_dated.len(),
            })
    }

    /// Returns the warnings about earlier stores that still have recent backups or cannot be read.
    /// Sandboxes of earlier schedulers are skipped: they do not come from a change of
    /// `backup.store`, and their backups are fetched automatically.
    fn earlier_store_warnings(&self) -> impl Iterator<Item = Warning> {
        let mut times: BTreeMap<&String, Vec<u64>> = BTreeMap::new();
        for entry in self.listing.backups.iter() {
            if let Location::Earlier(url) = &entry.location
                && !url.starts_with(SANDBOX_SCHEME)
            {
                times
                    .entry(url)
                    .or_default()
                    .push(entry.manifest.begun_at_ms);
            }
        }
        times.retain(|_, times| {
            times.iter().any(|at_ms| {
                self.now_ms.saturating_sub(*at_ms) < STORE_CHANGE_WARNING_DURATION_MS
            })
        });
        let changed = times.into_iter().map(|(url, times)| Warning::StoreChanged {
            url: url.clone(),
            count: times.len(),
        });
        changed.chain(
            self.listing
                .unreadable_stores
                .iter()
                .filter(|(url, _)| !url.starts_with(SANDBOX_SCHEME))
                .cloned()
                .map(|(url, why)| Warning::EarlierStoreUnreadable { url, why }),
        )
    }

    /// Returns sentences for the operator that say why the catalog's answers may be incomplete.
    #[must_use]
    pub fn caveats(&self) -> Vec<String> {
        let listing = &self.listing;
        let mut caveats = Vec::new();
        if !listing.has_backups_listed {
            caveats.push(
                "The store is still being listed, so newer backups may exist.".to_owned(),
            );
        } else if !listing.has_segments_listed {
            caveats.push(
                "The segments have not been listed, so newer recovery points may exist."
                    .to_owned(),
            );
        }
        caveats.extend(self.segments_without_base());
        caveats.extend(
            self.unencrypted_files_message()
                .map(|text| format!("{text}.")),
        );
        caveats.extend(listing.unreadable_stores.iter().map(|(url, _)| {
            if url.starts_with(SANDBOX_SCHEME) {
                format!("The earlier store {url} has not been fetched yet, and may have more backups.")
            } else {
                format!("The earlier store {url} cannot be read, and may have more backups.")
            }
        }));
        let backups = listing
            .backups
            .iter()
            .map(|entry| &entry.manifest)
            .filter(|backup| backup.is_encrypted && backup.key_id.is_none());
        let segments = listing
            .segments
            .values()
            .flatten()
            .filter(|segment| segment.is_encrypted && segment.key_id.is_none());
        if let Some(until_ms) = backups
            .map(|backup| backup.begun_at_ms)
            .chain(segments.map(|segment| segment.until_ms))
            .max()
        {
            caveats.push(format!("Files up to {} do not record their key, and may need an earlier AGE_SECRET_KEY.", super::format_utc(until_ms)));
        }
        caveats
    }
}
