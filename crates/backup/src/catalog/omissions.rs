//! Finds files that may have newer data than `latest` but cannot be chosen as `latest`, so that the
//! operator can be told about them.

use super::{
    BackupKind, Catalog, Entry, Latest, RecoveryPoint, View, Warning, format_utc,
};

/// The time of a placeholder is parsed from its backup ID, which has only whole seconds, so the
/// real time may be up to this much later.
const PLACEHOLDER_TIME_PRECISION_MS: u64 = 1000;

fn point_time_ms(point: &RecoveryPoint) -> u64 {
    let last = point.segments.last().map_or(0, |segment| segment.until_ms);
    last.max(point.base.begun_at_ms)
}

impl Catalog {
    /// Whether `timeline` may hold a later state of the data in the `chosen` timeline. If `chosen`
    /// is `None`, the question is about this installation's data.
    fn may_continue(&self, timeline: &str, chosen: Option<&str>) -> bool {
        let is_rebuild = self.is_new_installation()
            && chosen.is_none_or(|chosen| !self.is_own_timeline(chosen));
        is_rebuild
            || chosen == Some(timeline)
            || self.is_own_timeline(timeline)
            || self.timeline_info(timeline).is_none()
    }

    fn placeholders(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.listing_with_placeholders
            .backups
            .iter()
            .filter(|entry| entry.manifest.is_placeholder())
    }

    /// Returns the newest backup without a usable manifest, as the last resort for `latest`.
    pub(super) fn latest_without_manifest(&self) -> Option<Latest> {
        let newest = self.placeholders().rfind(|entry| {
            entry
                .timeline
                .as_ref()
                .is_some_and(|id| self.may_continue(id, None))
        })?;
        Some(Latest {
            point: newest.manifest.clone().into(),
            skipped: Vec::new(),
            notes: Vec::new(),
        })
    }

    /// Adds to `latest` the newer backups that cannot be restored, and notes about other data that
    /// may be newer.
    pub(super) fn with_omissions(&self, mut latest: Latest) -> Latest {
        let (chosen, at_ms) =
            (&*latest.point.base.cluster_id, point_time_ms(&latest.point));
        let newer = self.placeholders().filter(|entry| {
            entry.manifest.begun_at_ms + PLACEHOLDER_TIME_PRECISION_MS > at_ms
                && entry.manifest.id != latest.point.base.id
                && entry
                    .timeline
                    .as_ref()
                    .is_some_and(|id| self.may_continue(id, Some(chosen)))
        });
        let newer = self.points_with_defects(newer);
        latest.skipped.extend(newer);
        let is_already_skipped = |entry: &Entry| {
            latest
                .skipped
                .iter()
                .any(|(point, _)| point.base.id == entry.manifest.id)
        };
        let damaged = self.listing.backups.iter().filter(|entry| {
            entry.kind == BackupKind::Regular
                && entry.manifest.begun_at_ms > at_ms
                && entry.manifest.cluster_id != chosen
                && self.may_continue(&entry.manifest.cluster_id, Some(chosen))
                && !self.may_be_intact(entry)
                && !is_already_skipped(entry)
        });
        let damaged = self.points_with_defects(damaged);
        latest.skipped.extend(damaged);
        latest.notes.extend(self.newer_backup_with_less_data(at_ms));
        if self.is_current(chosen) {
            return latest;
        }
        let safety = self
            .backups_of(chosen)
            .filter(|entry| entry.kind == BackupKind::Safety)
            .last();
        // A safety backup may also come from a retained volume. Such a backup is taken long after
        // the restore, so it shows neither when the data was replaced nor by which restore.
        if safety.is_some_and(|entry| {
            !entry.manifest.by.starts_with(BackupKind::SAFETY_PREFIX)
        }) {
            latest.notes.push(
                "THIS DATA WAS REPLACED, and the current cluster has no usable backup."
                    .to_owned(),
            );
        } else if let Some(Entry { manifest, .. }) = safety {
            latest.notes.push(format!(
                "THIS DATA WAS REPLACED at {} by {}, and the cluster after that has no usable backup.",
                format_utc(manifest.begun_at_ms),
                manifest.by
            ));
        } else if self.is_cluster_restored() {
            latest.notes.push("THIS DATA WAS REPLACED by a restore, and the current cluster has no usable backup.".to_owned());
        }
        let import = self
            .listing_with_placeholders
            .backups
            .iter()
            .rfind(|entry| entry.kind == BackupKind::Import);
        if let Some(Entry { id, .. }) = import
            .filter(|import| import.manifest.begun_at_ms > latest.point.base.begun_at_ms)
        {
            latest.notes.push(format!("The import {id} is newer. If it was migrated or restored, use `restore {id}`."));
        }
        latest
    }

    /// Returns a note about the newest backup after `at_ms` that `latest` skips because the backup
    /// is suspected of data loss.
    fn newer_backup_with_less_data(&self, at_ms: u64) -> Option<String> {
        let mut newest_first = self.listing.backups.iter().rev();
        newest_first.find_map(|Entry { id, manifest, .. }| {
            let why = &manifest.doubt.as_ref()?.why;
            (manifest.begun_at_ms > at_ms).then(|| {
                format!("Backup {id} is newer, but {why}. To restore {id}, type that ID.")
            })
        })
    }

    /// Returns a sentence for each timeline that has segments but no usable full backup, if those
    /// segments may have data that `latest` lacks.
    pub(super) fn segments_without_base(&self) -> Vec<String> {
        let mut timelines: Vec<_> = self.listing.segments.iter().collect();
        // Skip the current cluster while it is serving, because its first full backup is about to
        // be taken.
        timelines.retain(|(id, _)| {
            !(self.is_current(id) && self.service.is_serving)
                && self.timeline(id, View::Stored).bases.is_empty()
        });
        if timelines.is_empty() {
            return Vec::new();
        }
        let latest = self.latest_with_manifest().ok().map(|latest| latest.point);
        let chosen = latest.as_ref().map(|point| &*point.base.cluster_id);
        let sentences = timelines.into_iter().filter_map(|(id, segments)| {
            let (first, last) = (segments.first()?, segments.last()?);
            let is_newer = latest.as_ref().is_none_or(|point| last.until_ms > point_time_ms(point));
            // Even segments older than `latest` may matter: their cluster may have been lost, and
            // replaced by a cluster that started empty.
            let mut backups = self.listing.backups.iter().filter(|entry| entry.is_base() && entry.is_intact());
            let may_be_lost = !self.is_cluster_restored()
                && backups.all(|entry| self.is_own_timeline(&entry.manifest.cluster_id) || entry.manifest.begun_at_ms < last.until_ms);
            (may_be_lost || is_newer && self.may_continue(id, chosen)).then(|| {
                format!(
                    "Revisions {} to {} of cluster {id}, up to {}, are in segments without a usable full backup.",
                    first.first,
                    last.last,
                    format_utc(last.until_ms)
                )
            })
        });
        sentences.collect()
    }

    /// Returns a warning about the newest backup without a usable manifest. Retention never deletes
    /// such a backup, so an operator has to repair or delete it.
    pub(super) fn placeholder_warning(&self) -> Option<Warning> {
        let mut placeholders = self.placeholders().filter(|entry| {
            let folder = &entry.manifest.cluster_id;
            self.retention_applies_to(folder) || self.may_continue(folder, None)
        });
        let Entry { id, manifest, .. } = placeholders.next_back()?;
        let others = match placeholders.count() {
            0 => String::new(),
            count => format!(". `backup list` has {count} more of this kind"),
        };
        Some(Warning::NotVerified(format!(
            "Backup {id} cannot be restored: {}. Repair it, or run `backup delete {id}`{others}",
            manifest.verification_error()?
        )))
    }

    /// Returns a sentence that says since when no changes have been recorded, if the continuous
    /// backup is off or behind.
    #[must_use]
    pub fn end_of_recording(&self) -> Option<String> {
        let (id, _) = *self.recorded_ancestors().first()?;
        let timeline = self.timeline(id, View::Stored);
        let last = timeline
            .segments
            .last()
            .map(|segment| (segment.last, segment.until_ms));
        let (revision, until_ms) =
            last.max(timeline.head.map(|head| (head.revision, head.until_ms)))?;
        let cause = if !self.policy.is_continuous {
            "backup.continuous is off"
        } else if self.now_ms.saturating_sub(until_ms) > super::coverage::MAX_LAG_MS {
            "the continuous backup is behind. See `status`"
        } else {
            return None;
        };
        Some(format!(
            "Nothing is recorded since {}, revision {revision}: {cause}",
            format_utc(until_ms)
        ))
    }
}
