//! The invariants that the model test checks. The expected answers are computed by brute force,
//! independently of the catalog.

use etcd_api::backup_id::Point;

use super::*;

impl World {
    pub(super) fn count_check(&mut self, check: &'static str) {
        *self.check_counts.entry(check).or_default() += 1;
    }

    fn can_decrypt(&self, key: Option<KeyId>) -> bool {
        key.is_none_or(|key| self.service.encryption_key_ids.contains(&key))
    }

    fn can_restore(&self, backup: &Manifest) -> bool {
        backup.verified.is_none()
            && self.can_decrypt(backup.key_id)
            && backup.etcd_version <= self.service.etcd_version
    }

    fn has_usable_segment(&self, timeline: &str, revision: i64) -> bool {
        let mut segments = self.listing.segments.get(timeline).into_iter().flatten();
        segments.any(|segment| {
            segment.last == revision
                && !segment.is_damaged
                && self.can_decrypt(segment.key_id)
        })
    }

    /// Returns the data that a restore of this recovery point would produce, or `None` if one of
    /// its files is missing or unusable.
    pub(super) fn restored_data(&self, point: &RecoveryPoint) -> Option<Data> {
        let timeline = &*point.base.cluster_id;
        let mut needed_revisions = point.base.revision + 1..=point.revision;
        let is_restorable = self.can_restore(&point.base)
            && point
                .segments
                .iter()
                .map(|segment| segment.last)
                .eq(needed_revisions.clone())
            && needed_revisions
                .all(|revision| self.has_usable_segment(timeline, revision));
        is_restorable.then(|| self.cluster_histories[timeline].data[&point.revision])
    }

    fn reachable_revisions(
        &self,
        timeline: &str,
        is_base: impl Fn(&Entry) -> bool,
    ) -> BTreeSet<i64> {
        let bases = self.listing.backups.iter().filter(|entry| {
            entry.manifest.cluster_id == timeline
                && is_base(entry)
                && self.can_restore(&entry.manifest)
        });
        bases
            .flat_map(|entry| {
                std::iter::successors(Some(entry.manifest.revision), |revision| {
                    self.has_usable_segment(timeline, revision + 1)
                        .then_some(revision + 1)
                })
            })
            .collect()
    }

    pub(super) fn restorable_revisions(&self, timeline: &str) -> BTreeSet<i64> {
        self.reachable_revisions(timeline, Entry::is_base)
    }

    /// Checks that every recovery point that the catalog reports restores the data that its
    /// timeline really had, and that a time resolves to this installation's data and not to
    /// another's.
    pub(super) fn check_coverage(&mut self) {
        let catalog = self.catalog();
        for range in catalog.ranges() {
            let id = &*range.cluster_id;
            let history = &self.cluster_histories[id];
            let first_base = catalog.timeline(id, View::Restorable).bases[0];
            for revision in range.first_revision..=range.last_revision {
                let located = catalog
                    .locate(Some(first_base), Point::Revision(revision))
                    .unwrap();
                assert_eq!(
                    self.restored_data(&located.recovery_point(revision).unwrap()),
                    Some(history.data[&revision]),
                    "{range:?}"
                );
            }
            let at_ms = self.rng.u64(range.from_ms..=range.until_ms);
            let ranges = catalog.ranges();
            let Some(own_range) = ranges.iter().find(|range| {
                self.cluster_histories[&*range.cluster_id].installation
                    == self.installation
                    && (range.from_ms..=range.until_ms).contains(&at_ms)
            }) else {
                continue;
            };
            let located = catalog.locate(None, Point::Time(at_ms)).unwrap();
            let revision = located
                .segment_at(at_ms)
                .map_or(located.range.last, |segment| segment.first - 1);
            let expected = self.cluster_histories[&*own_range.cluster_id]
                .data
                .values()
                .rfind(|data| data.written_ms <= at_ms);
            assert_eq!(
                self.restored_data(&located.recovery_point(revision).unwrap())
                    .as_ref(),
                expected,
                "{at_ms} in {own_range:?}"
            );
            self.count_check("own time");
        }
        if let Some(until_ms) = catalog.recovery_point_ms() {
            let (revision, _) = self.cluster_histories[&self.current_timeline()]
                .data
                .iter()
                .rfind(|(_, data)| data.written_ms <= until_ms)
                .unwrap();
            assert!(
                self.restorable_revisions(&self.current_timeline())
                    .contains(revision),
                "the RPO is not true"
            );
        }
    }

    /// Checks that after a quorum loss, the catalog would recommend the newest restorable data of
    /// the current cluster.
    pub(super) fn check_newest(&self) {
        if let Some(newest) = self
            .reachable_revisions(&self.current_timeline(), |_| true)
            .last()
        {
            let lost = self
                .catalog()
                .with_change(|_, service, _| service.is_serving = false);
            for latest in [
                lost.latest().unwrap(),
                lost.latest_of_current_cluster().unwrap(),
            ] {
                assert_eq!(
                    self.restored_data(&latest.point),
                    Some(self.cluster_histories[&self.current_timeline()].data[newest])
                );
            }
        }
    }

    /// Checks that in a new installation, both `latest` and the data loss warning point to the last
    /// write of the `lost` cluster. Returns that recovery point.
    pub(super) fn check_rebuild(&mut self, lost: &TimelineId) -> RecoveryPoint {
        let point = self.catalog().latest().unwrap().point;
        assert_eq!(point.base.cluster_id, **lost);
        assert_eq!(
            self.restored_data(&point).as_ref(),
            self.cluster_histories[lost].data.values().last()
        );
        assert!(
            [point.to_string(), "latest".to_owned()]
                .contains(&self.advised_restore_arguments().unwrap())
        );
        self.count_check("rebuild");
        point
    }

    fn advised_restore_arguments(&self) -> Option<String> {
        self.catalog().warnings(None, None).into_iter().find_map(
            |warning| match warning {
                Warning::SuspectedDataLoss { restore, .. } => Some(restore),
                _ => None,
            },
        )
    }

    /// Deletes most keys, and checks that the data loss warning advises restoring the last revision
    /// before the deletion. The simulated operator then follows the advice or accepts the loss,
    /// which must end the warning.
    pub(super) fn delete_most_keys(&mut self) {
        self.write(self.last_write().1.keys + 100);
        self.back_up(BackupKind::Regular);
        self.accept_data_loss();
        self.write(self.last_write().1.keys + 1);
        let (revision, before) = self.last_write();
        self.write(0);
        self.write(1);
        self.back_up(BackupKind::Regular);
        let point = self
            .catalog()
            .newest_point_until(&self.current_timeline(), revision)
            .unwrap();
        assert_eq!(
            (self.advised_restore_arguments(), self.restored_data(&point)),
            (
                Some(format!("{point} --all-keys --only-missing")),
                Some(before)
            )
        );
        if self.rng.bool() {
            self.restore(&point);
        } else {
            self.accept_data_loss();
        }
        assert_eq!(self.advised_restore_arguments(), None);
        self.count_check("mass deletion");
    }

    fn accept_data_loss(&mut self) {
        let current = Some(self.current_timeline());
        for entry in Arc::make_mut(&mut self.listing.backups) {
            entry.manifest.doubt.take_if(|_| entry.timeline == current);
        }
    }

    /// Deletes a random backup, and checks that `deletion_cost` reported exactly the revisions that
    /// became unrestorable.
    pub(super) fn delete_backup(&mut self) {
        let backup = self
            .rng
            .choice(self.listing.backups.iter())
            .unwrap()
            .manifest
            .clone();
        let cost = self.catalog().deletion_cost(&backup.id).unwrap_or_default();
        let before = self.restorable_revisions(&backup.cluster_id);
        self.listing.remove(&backup.id);
        let mut lost = &before - &self.restorable_revisions(&backup.cluster_id);
        let mut reported: BTreeSet<_> = cost
            .ranges
            .iter()
            .flat_map(|(_, range)| range.first..=range.last)
            .collect();
        lost.remove(&backup.revision);
        reported.remove(&backup.revision);
        assert_eq!(reported, lost);
        if !lost.is_empty() {
            self.count_check("deletion cost");
        }
    }

    pub(super) fn run_retention(&mut self) {
        let before = self.catalog();
        self.listing = before.pruned().listing_with_placeholders;
        let window_start_ms = self.now_ms - self.policy.window_ms;
        for range in before.ranges().iter().filter(|range| {
            range.until_ms > range.from_ms && range.until_ms >= window_start_ms
        }) {
            let still_restorable = self.restorable_revisions(&range.cluster_id);
            for revision in range.first_revision..=range.last_revision {
                let next = self.cluster_histories[&*range.cluster_id]
                    .data
                    .get(&(revision + 1));
                let is_expired =
                    next.is_some_and(|next| next.written_ms <= window_start_ms);
                assert!(
                    is_expired || still_restorable.contains(&revision),
                    "revision {revision} of {range:?} was deleted"
                );
            }
        }
        let is_foreign = |id: &TimelineId| {
            self.cluster_histories[id].installation != self.installation
        };
        for (id, segments) in before
            .listing
            .segments
            .iter()
            .filter(|(id, _)| is_foreign(id))
        {
            assert_eq!(&self.listing.segments[id], segments);
        }
        let deleted: Vec<_> = before
            .listing
            .backups
            .iter()
            .filter(|entry| !self.listing.backups.contains(entry))
            .collect();
        let safety = before.listing.backups.iter().rfind(|entry| {
            entry.kind == BackupKind::Safety
                && self.can_restore(&entry.manifest)
                && !entry.timeline.iter().any(is_foreign)
        });
        for entry in &deleted {
            assert!(
                Some(*entry) != safety && !entry.timeline.iter().any(is_foreign),
                "{entry:?} was deleted"
            );
        }
        if !self.policy.is_default_store
            && deleted
                .iter()
                .any(|entry| entry.timeline != Some(self.current_timeline()))
        {
            self.count_check("earlier timeline expired");
        }
    }
}
