//! Decides which backups and segments retention may delete.
//!
//! Retention is computed both for the restorable files and for all undamaged files (see [`View`]),
//! and a file is kept if either result needs it. So while an encryption key is temporarily missing,
//! its files are not deleted for being unrestorable, and they do not push restorable files out of
//! the retention counts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Catalog, Entry, Location, TimelineId, Trigger, View};
use crate::Manifest;
use crate::manifest::Verified;
use crate::order::is_future_dated;

const VIEWS: [View; 2] = [View::Restorable, View::Stored];

impl Catalog {
    /// Whether retention applies to all files in a folder of the store. `folder` is a cluster ID,
    /// or the name of the folder for imports.
    #[must_use]
    pub fn retention_applies_to(&self, folder: &str) -> bool {
        self.policy.is_default_store
            || self.is_current(folder)
            || self
                .policy
                .taken_over_clusters
                .iter()
                .any(|id| id == folder)
    }

    /// Returns this installation's earlier timelines whose files retention may delete. The set is
    /// empty until the current cluster has a good backup of its own. A timeline with files from a
    /// release before 1.2.0 is never included.
    fn superseded_timelines(&self) -> BTreeSet<&str> {
        let is_backed_up = self.current_timeline().is_some_and(|info| {
            self.timeline(&info.id, View::Restorable)
                .bases
                .iter()
                .any(|base| base.doubt.is_none())
        });
        let recorded = self
            .timelines
            .values()
            .filter_map(|span| span.info.as_ref());
        recorded
            .filter(|info| {
                let mut segments =
                    self.listing.segments.get(&info.id).into_iter().flatten();
                is_backed_up
                    && self.is_own_timeline(&info.id)
                    && !self.is_current(&info.id)
                    && self
                        .backups_of(&info.id)
                        .all(|entry| entry.manifest.timeline.is_some())
                    && segments.all(|segment| segment.until_ms >= info.recorded_ms)
            })
            .map(|info| &*info.id)
            .collect()
    }

    fn ended_before_window(&self, id: &str) -> bool {
        let timeline = self.timeline(id, View::Stored);
        let mut ends = timeline
            .ranges()
            .into_iter()
            .map(|range| range.until_ms)
            .chain(timeline.segments.iter().map(|segment| segment.until_ms));
        ends.all(|until_ms| until_ms < self.window_start_ms())
    }

    fn is_fully_listed(&self) -> bool {
        // With the continuous backup off, the store's permissions need not allow listing segments.
        self.listing.has_backups_listed
            && (self.listing.has_segments_listed || !self.policy.is_continuous)
    }

    /// Returns the full backups that retention should delete. Returns nothing while the store has
    /// not been listed completely.
    #[must_use]
    pub fn expired_backups(&self) -> Vec<&Entry> {
        let superseded = self.superseded_timelines();
        if !self.is_fully_listed() {
            return Vec::new();
        }
        let mut managed: Vec<_> = self
            .listing
            .backups
            .iter()
            .filter(|entry| {
                let folder = &*entry.manifest.cluster_id;
                entry.location == Location::Current
                    && (self.retention_applies_to(folder) || superseded.contains(folder))
            })
            .collect();
        let mut kept = self.kept_by_count(managed.iter().copied(), None);
        // An interrupted deletion leaves a manifest without its archive. Delete such a manifest if
        // the backup would have expired even with an intact archive.
        for entry in &managed {
            let is_partial =
                entry.manifest.is_archive_incomplete && !entry.manifest.is_placeholder();
            let restorable = managed.iter().copied().filter(|other| {
                other.id == entry.id || self.is_in_view(View::Restorable, other)
            });
            if is_partial
                && !self
                    .kept_by_count(restorable, Some(&entry.id))
                    .contains(&*entry.id)
            {
                kept.remove(&*entry.id);
            }
        }
        kept.extend(
            self.kept_by_count(
                managed
                    .iter()
                    .copied()
                    .filter(|entry| self.is_in_view(View::Restorable, entry)),
                None,
            ),
        );
        kept.extend(self.newest_verified_ids());
        // If the newest backup is suspected of data loss, keep the better backup that it was
        // compared with. Deleting the better backup would clear the suspicion.
        let last = self
            .lineage_backups()
            .into_iter()
            .rfind(|entry| entry.is_intact());
        kept.extend(last.and_then(|entry| Some(&*entry.manifest.doubt.as_ref()?.better)));
        for id in self
            .timelines
            .keys()
            .filter(|id| self.has_recorded_changes(id))
        {
            if !superseded.contains(&**id) || !self.ended_before_window(id) {
                kept.extend(VIEWS.iter().flat_map(|view| {
                    self.timeline(id, *view)
                        .files_to_retain(self.window_start_ms())
                        .backups
                }));
            }
        }
        managed.retain(|Entry { id, manifest, .. }| {
            !kept.contains(&**id)
                && (self.retention_applies_to(&manifest.cluster_id)
                    || manifest.begun_at_ms < self.window_start_ms())
        });
        managed
    }

    /// Returns the IDs of the newest backup that has passed verification, and of the newest one
    /// that is also not suspected of data loss. Retention keeps these because later, unverified
    /// backups may yet turn out to be damaged.
    fn newest_verified_ids(&self) -> Vec<&str> {
        let mut verified = self.lineage_backups();
        verified.retain(|entry| entry.is_base() && entry.manifest.verified.is_some());
        let mut newest = Vec::new();
        for view in VIEWS {
            let good = verified.iter().filter(|entry| self.is_in_view(view, entry));
            newest.extend(good.clone().next_back());
            newest.extend(good.clone().rfind(|entry| entry.manifest.doubt.is_none()));
        }
        newest
            .into_iter()
            .map(|entry: &&Entry| &*entry.id)
            .collect()
    }

    /// Returns the IDs of the backups that the `backup.keep_*` counts keep.
    ///
    /// The counts apply separately to each group of backups with the same owner, kind and quality
    /// (damaged, suspected of data loss, dated in the future), so that a bad backup never pushes
    /// out a good one. Scheduled and requested backups are counted separately too.
    fn kept_by_count<'a>(
        &self,
        entries: impl Iterator<Item = &'a Entry>,
        assumed_intact: Option<&str>,
    ) -> BTreeSet<&'a str> {
        let mut groups: BTreeMap<_, Vec<&Manifest>> = BTreeMap::new();
        for entry in entries {
            let manifest = &entry.manifest;
            let is_taken_over = !self.policy.is_default_store
                && self
                    .policy
                    .taken_over_clusters
                    .contains(&manifest.cluster_id);
            let quality = (
                entry.is_intact() || assumed_intact == Some(&*entry.id),
                manifest.doubt.is_some(),
                is_future_dated(manifest.begun_at_ms, self.now_ms),
            );
            groups
                .entry((
                    is_taken_over.then_some(&manifest.cluster_id),
                    entry.kind,
                    Trigger::of(manifest).is_scheduled(),
                    quality,
                ))
                .or_default()
                .push(manifest);
        }
        let kept = groups.into_values().flat_map(|mut group| {
            let expired = self
                .policy
                .keep
                .not_needed(&group.iter().map(|backup| backup.begun_at_ms).collect());
            group.retain(|backup| !expired.contains(&backup.begun_at_ms));
            group
        });
        kept.map(|backup| backup.id.as_str()).collect()
    }

    /// Returns, for each timeline, the revision up to which retention should delete its segments.
    #[must_use]
    pub fn expired_segments(&self) -> Vec<(&TimelineId, i64)> {
        let superseded = self.superseded_timelines();
        if !self.is_fully_listed() {
            return Vec::new();
        }
        let timelines = self.listing.segments.keys();
        timelines
            .filter(|id| !self.has_unknown_base(id))
            .filter_map(|id| {
                let is_superseded = superseded.contains(&**id);
                if is_superseded && self.ended_before_window(id) {
                    return Some((id, i64::MAX));
                }
                let last_expired_revision = VIEWS
                    .iter()
                    .map(|view| {
                        self.timeline(id, *view)
                            .files_to_retain(self.window_start_ms())
                            .segments_after_revision
                    })
                    .min()?;
                (is_superseded || self.retention_applies_to(id))
                    .then_some((id, last_expired_revision))
            })
            .collect()
    }

    /// Whether the only full backup that a timeline's segments could build on may be a backup
    /// without a usable manifest.
    fn has_unknown_base(&self, id: &TimelineId) -> bool {
        let mut backups = self.listing_with_placeholders.backups.iter();
        backups.any(|entry| {
            entry.manifest.is_placeholder() && entry.timeline.as_ref() == Some(id)
        }) && self.timeline(id, View::Stored).bases.is_empty()
    }

    /// Whether a timeline's segments must be kept because one of its full backups is in use.
    /// `is_held` returns whether the backup with a given ID is in use.
    pub fn are_segments_held(&self, id: &str, is_held: impl Fn(&str) -> bool) -> bool {
        self.backups_of(id).any(|entry| is_held(&entry.id))
    }

    /// Returns the catalog as it would be after retention has deleted all expired files.
    #[cfg(test)]
    pub(crate) fn pruned(&self) -> Catalog {
        let expired: BTreeSet<_> = self
            .expired_backups()
            .into_iter()
            .map(|entry| &entry.id)
            .collect();
        self.with_change(|listing, _, _| {
            Arc::make_mut(&mut listing.backups)
                .retain(|entry| !expired.contains(&entry.id));
            for (id, until) in self.expired_segments() {
                listing.remove_segments(id, until);
            }
        })
    }

    /// Returns the catalog as it would be after one more good backup has been taken and verified,
    /// at `at_ms` or else now. The hypothetical backup has an empty ID.
    #[must_use]
    pub fn after_next_backup(&self, trigger: Trigger, at_ms: Option<u64>) -> Catalog {
        let begun_at_ms = at_ms.unwrap_or_default().max(self.now_ms);
        let next = Manifest {
            cluster_id: self
                .current_timeline()
                .map(|info| info.id.to_string())
                .unwrap_or_default(),
            begun_at_ms,
            revision: self
                .current_timeline()
                .and_then(|info| self.newest_point(&info.id))
                .map_or(0, |point| point.revision),
            trigger: Some(trigger),
            verified: Some(Verified {
                at_ms: begun_at_ms,
                error: None,
            }),
            ..Manifest::default()
        };
        Catalog {
            now_ms: begun_at_ms,
            ..self.with_change(|listing, _, _| {
                Arc::make_mut(&mut listing.backups).push(next.into())
            })
        }
    }
}
