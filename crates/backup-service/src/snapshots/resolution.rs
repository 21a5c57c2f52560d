//! Resolves a backup ID to a full backup or a recovery point with the help of the catalog. For a
//! point in time or a revision, it reads the segment that contains that point.

use std::time::Duration;

use etcd_api::backup_id::{self, Point, UNLEASED_SUFFIX};
use etcd_backup::catalog::{
    Catalog, Defect, Latest, LocatedRange, RecoveryPoint, format_utc,
};
use etcd_backup::{Manifest, Store, catalog};
use etcd_keys::rewriting::Leases;

use super::Snapshots;
use crate::error::BackupError;
use crate::recorder::CHANGE_FLUSH_TIMEOUT;

/// How long a new installation reuses a listing of the segments. The time is short, because another
/// installation may still be writing the segments that are about to be restored.
const MAX_FOREIGN_LISTING_AGE: Duration = Duration::from_secs(2);

pub(crate) struct ResolvedSnapshot {
    pub(crate) point: RecoveryPoint,
    pub(crate) leases: Leases,
    pub(crate) users_saved_at_ms: Option<u64>,
    /// The manifest of the resolved snapshot. If the snapshot still has to be built, the manifest
    /// has no archive size or checksum yet.
    pub(crate) manifest: Manifest,
    /// The newer recovery points that `latest` has skipped, each with the defect that makes it
    /// unrestorable.
    pub(crate) skipped: Vec<(RecoveryPoint, Defect)>,
    pub(crate) notes: Vec<String>,
}

impl Snapshots {
    /// Resolves `id` to a full backup or recovery point, without building its snapshot.
    pub(crate) async fn resolve(
        &self,
        id: &str,
    ) -> Result<ResolvedSnapshot, BackupError> {
        self.list_if_needed(id).await?;
        self.resolve_listed(id).await
    }

    /// Lists the store if `id` does not name a specific full backup, for example if it is `latest`.
    pub(super) async fn list_if_needed(&self, id: &str) -> Result<(), BackupError> {
        match catalog::Target::parse(id) {
            Some(target) if target.backup.is_none() => {
                self.repository.list_for_client().await
            }
            _ => Ok(()),
        }
    }

    /// Like [`Self::resolve`], but without listing the store, for a caller that has just listed it.
    pub(crate) async fn resolve_listed(
        &self,
        id: &str,
    ) -> Result<ResolvedSnapshot, BackupError> {
        let target = catalog::Target::parse(id)
            .ok_or_else(|| BackupError::Unknown(id.to_owned()))?;
        let mut attempts = 1..super::MAX_BUILD_ATTEMPTS;
        loop {
            match Box::pin(self.try_resolve(&target)).await {
                Err(BackupError::DamagedSegment { .. }) if attempts.next().is_some() => {}
                resolved => {
                    return resolved
                        .map_err(|error| self.repository.explain_unknown_backup(error));
                }
            }
        }
    }

    async fn try_resolve(
        &self,
        target: &catalog::Target,
    ) -> Result<ResolvedSnapshot, BackupError> {
        let store = self.repository.store().await?;
        let Latest {
            point,
            skipped,
            notes,
        } = self.choose_recovery_point(&store, target).await?;
        let mut manifest = point.base.clone();
        if target.point.is_some() || !point.segments.is_empty() {
            manifest.id = Point::Revision(point.revision).id(&point.base.id);
            manifest.revision = point.revision;
            manifest.doubt = None;
            if let Some(last) = point.segments.last() {
                let changes = self
                    .repository
                    .read_batch(&store, &manifest.cluster_id, *last)
                    .await?
                    .changes;
                let change = changes
                    .iter()
                    .find(|change| change.revision == point.revision);
                manifest.begun_at_ms =
                    change.map_or(manifest.begun_at_ms, |change| change.seen_ms);
            }
            manifest.ended_at_ms = manifest.begun_at_ms;
        }
        if target.leases == Leases::Drop {
            manifest.id += UNLEASED_SUFFIX;
        }
        if let Some(saved_at_ms) = target.users_saved_at_ms {
            manifest.id = backup_id::with_saved_users(&manifest.id, saved_at_ms);
        }
        if manifest.id != point.base.id {
            manifest = self.cached(&manifest.id).unwrap_or(Manifest {
                content: None,
                verified: None,
                archive_bytes: 0,
                archive_sha256: String::new(),
                earlier_store: Some(self.repository.cache_url()),
                ..manifest
            });
        }
        Ok(ResolvedSnapshot {
            point,
            leases: target.leases,
            users_saved_at_ms: target.users_saved_at_ms,
            manifest,
            skipped,
            notes,
        })
    }

    async fn choose_recovery_point(
        &self,
        store: &Store,
        target: &catalog::Target,
    ) -> Result<Latest, BackupError> {
        let named_backup = match &target.backup {
            Some(id) => Some(self.repository.find_full_backup(store, id).await?),
            None => None,
        };
        if let (Some(named_backup), None) = (&named_backup, target.point) {
            return Ok(Latest {
                point: named_backup.clone().into(),
                skipped: Vec::new(),
                notes: Vec::new(),
            });
        }
        self.repository.wait_for_segments().await?;
        if self.repository.catalog().is_new_installation() {
            self.repository
                .list_segments(MAX_FOREIGN_LISTING_AGE)
                .await?;
        }
        self.repository.list_segments_if_stale().await?;
        if target
            .point
            .is_some_and(|point| self.repository.catalog().is_after_stored(point))
        {
            self.recorder.flush_changes(CHANGE_FLUSH_TIMEOUT).await;
        }
        let catalog = self.repository.catalog();
        let mut chosen = match target.point {
            None => self.repository.query(Catalog::latest).await??,
            Some(point) => {
                let located = catalog.locate(named_backup.as_ref(), point)?;
                let revision = match point {
                    Point::Revision(revision) => revision,
                    Point::Time(at_ms) => {
                        self.revision_at(store, &located, at_ms).await?
                    }
                };
                Latest {
                    point: located.recovery_point(revision)?,
                    skipped: Vec::new(),
                    notes: located.notes,
                }
            }
        };
        chosen
            .notes
            .extend(self.repository.query(Catalog::caveats).await?);
        Ok(chosen)
    }

    async fn revision_at(
        &self,
        store: &Store,
        located: &LocatedRange<'_>,
        at_ms: u64,
    ) -> Result<i64, BackupError> {
        let Some(segment) = located.segment_at(at_ms) else {
            return Ok(located.range.last);
        };
        let found = self
            .repository
            .read_batch(store, located.id, segment)
            .await?
            .revision_at(at_ms);
        let found = found.map_err(|(after_ms, seen_ms)| {
            BackupError::NotCovered(format!(
                "the watch was interrupted, so changes between {} and {} have no exact time. Choose a \
                 time outside of that range, or find the revision with `backup history` and use --revision",
                format_utc(after_ms),
                format_utc(seen_ms)
            ))
        });
        Ok(found?.unwrap_or(segment.last))
    }
}
