//! Updates which copies of etcd's data each volume holds, and each copy's custody: which backup or
//! cluster also has its writes.
//!
//! Executors keep every copy until the scheduler asks them to delete that very copy. A copy counts
//! as saved or superseded only if a backup or a reseed has its last Raft entry. A wrong or late
//! report therefore costs at most an extra backup, and never loses a write.

use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{ClusterId, LogPosition, SupersededIdentity};

use super::contents::rank;
use super::{
    Custody, DataCopy, Failures, Listing, Origin, Owner, PersistedState, PlacementStage,
    ReplacedCluster, Successor, Upload, Volume, VolumeBackup,
};
use crate::model::offer::ReservationId;
use crate::model::time::Timestamp;

/// The number of consecutive failed uploads after which an operator's request to save a volume
/// fails.
const MAX_UPLOAD_ATTEMPTS: u32 = 3;

/// The copy of etcd's data that is being uploaded from a volume as a backup. There is at most one
/// at a time.
#[derive(Clone, Copy, Debug)]
pub struct Export<'a> {
    pub volume: &'a Volume,
    /// The copy, as the executor has reported it.
    pub copy: KeptData,
    pub upload: &'a Upload,
}

/// Methods that add copies to the table of volumes, when a restore stops a cluster or an executor
/// reports a volume's data.
impl PersistedState {
    /// Records that a restore is stopping the cluster `replaced`, and that a copy of its data is
    /// expected on each of the `expected` volumes.
    pub(crate) fn record_stop(
        &mut self,
        replaced: ReplacedCluster,
        expected: &[(ReservationId, Origin)],
    ) {
        self.withdraw_stop(replaced.cluster_id);
        for (id, origin) in expected {
            self.expect_copy(id, replaced.cluster_id, *origin);
        }
        if !expected.is_empty() {
            self.replaced.push(replaced);
        }
    }

    /// Undoes `record_stop` for a cluster that keeps running after all. Copies that an executor has
    /// already reported are kept.
    pub(crate) fn withdraw_stop(&mut self, cluster: ClusterId) {
        self.replaced
            .retain(|replaced| replaced.cluster_id != cluster);
        for volume in self.volumes_mut() {
            volume
                .contents
                .copies
                .retain(|copy| copy.cluster_id != cluster || copy.found.is_some());
        }
    }

    fn expect_copy(&mut self, id: &ReservationId, cluster: ClusterId, origin: Origin) {
        self.change_volume(id, |volume| {
            // Drop earlier entries for this cluster: a reader may have reported the copy before its
            // member wrote more.
            volume
                .contents
                .copies
                .retain(|copy| copy.cluster_id != cluster);
            volume
                .contents
                .copies
                .push(DataCopy::expected(cluster, origin));
        });
    }

    /// Records the complete list of copies that a member's executor has set aside on volume `id`.
    /// If a copy belongs to an unknown cluster, that cluster is assumed to have had `voters`
    /// voters.
    pub(crate) fn record_set_aside(
        &mut self,
        id: &ReservationId,
        kept: &[KeptData],
        voters: usize,
    ) {
        for cluster in kept.iter().map(|copy| copy.owner.cluster_id) {
            if self.replaced_cluster(cluster).is_some() {
                continue;
            }
            // After the persisted state was lost, a replaced cluster is known only from the
            // volumes. It goes to the front, since the rest of the list is in the order of this
            // scheduler's later restores.
            self.replaced
                .insert(0, ReplacedCluster::new(cluster, voters));
            let in_slots = self.volumes().filter(|volume| volume.owner == Owner::Slot);
            let origin = Origin {
                is_voter: true,
                ..Origin::default()
            };
            for other in in_slots.map(Volume::id).cloned().collect::<Vec<_>>() {
                self.expect_copy(&other, cluster, origin);
            }
        }
        self.change_volume(id, |volume| {
            volume.contents.merge(kept);
            volume.contents.listing = Listing::Known;
        });
        self.apply_successors();
    }

    /// Records a reader task's report of all copies on volume `id`, including the one in the active
    /// data directory.
    pub(crate) fn record_listing(&mut self, id: &ReservationId, kept: &[KeptData]) {
        self.change_volume(id, |volume| apply_listing(volume, kept));
        self.apply_successors();
    }

    fn replaced_mut(&mut self, cluster: ClusterId) -> Option<&mut ReplacedCluster> {
        self.replaced
            .iter_mut()
            .find(|replaced| replaced.cluster_id == cluster)
    }
}

fn apply_listing(volume: &mut Volume, kept: &[KeptData]) {
    let contents = &mut volume.contents;
    // A state that was converted from an older format has the backups of a saved volume, but not
    // which copy each was made from. The last copy was exported first, so match them in reverse
    // order.
    let lacks_copies = matches!(contents.listing, Listing::Listed(_))
        && contents.copies.iter().all(|copy| copy.found.is_none());
    if lacks_copies && contents.copies.len() == kept.len() {
        contents.copies.reverse();
        for (copy, kept) in contents.copies.iter_mut().zip(kept) {
            (copy.cluster_id, copy.found) = (kept.owner.cluster_id, Some(*kept));
        }
    }
    let is_listed =
        |kept: &KeptData| contents.copies.iter().any(|copy| copy.found == Some(*kept));
    match contents.listing {
        Listing::Requested => {
            // For a requested save, each copy gets a backup of its own, which is pinned as long as
            // the volume exists.
            contents.copies.clear();
            contents.merge(kept);
            contents.listing = Listing::Listed(Failures::default());
            // The report proves that the volume exists, even if an operator has declared its host
            // gone.
            volume.placement.stage = PlacementStage::Confirmed;
            return;
        }
        Listing::Listed(_) if kept.iter().all(is_listed) => return,
        Listing::Listed(_) if contents.is_being_saved() => {
            contents.listing = Listing::Requested
        }
        // The report has a copy that the completed save lacks. A member has used the volume since
        // that save, and the persisted state predates that use.
        Listing::Listed(_) => contents.listing = Listing::Unread,
        Listing::Known | Listing::Unread | Listing::Failed(_) => {}
    }

    let unsaved_clusters: Vec<ClusterId> = contents
        .copies
        .iter()
        .filter(|copy| copy.is_unsaved())
        .map(|copy| copy.cluster_id)
        .collect();
    let missing = contents.merge(kept);
    if volume.owner != Owner::Slot && contents.listing == Listing::Known {
        for copy in &mut contents.copies {
            if copy.custody == Custody::Unsaved
                && !unsaved_clusters.contains(&copy.cluster_id)
            {
                // The copy is superseded by the remaining voters, unless a safety backup has
                // replaced those voters before this first report.
                let mut unreported = missing.iter().filter(|other| other.found.is_none());
                let backup = unreported
                    .find(|other| other.cluster_id == copy.cluster_id)
                    .and_then(DataCopy::backup_id);
                copy.custody = Custody::Superseded(
                    backup.cloned().map_or(Successor::Voters, Successor::Backup),
                );
            }
        }
    }
    // Do not forget an unsaved copy that is missing from the report, since the disk may only be
    // unmounted.
    for copy in missing.into_iter().filter(DataCopy::is_unsaved) {
        match copy.found {
            Some(_) => volume.mark_unread(),
            None => volume.contents.copies.push(copy),
        }
    }
}

/// Methods that record which backup or cluster has the writes of a copy.
impl PersistedState {
    /// Returns the copy that is being uploaded as a backup, if any. The scheduler stores one backup
    /// at a time, so there is at most one.
    pub fn export(&self) -> Option<Export<'_>> {
        self.volumes().find_map(|volume| {
            volume.contents.copies.iter().find_map(|copy| {
                Some(Export {
                    volume,
                    copy: copy.found?,
                    upload: copy.upload()?,
                })
            })
        })
    }

    /// Returns the export in progress, if its upload URL has this secret.
    pub(crate) fn export_with_secret(&self, secret: &str) -> Option<Export<'_>> {
        self.export().filter(|it| it.upload.secret == secret)
    }

    /// Returns the IDs of the backups that have the writes of a copy on a volume, including copies
    /// that no executor has reported yet.
    pub fn backups_of_copies(&self) -> impl Iterator<Item = &String> {
        let copies = self.volumes().flat_map(|volume| &volume.contents.copies);
        let successors =
            self.replaced
                .iter()
                .filter_map(|replaced| match &replaced.successor {
                    Some((_, Successor::Backup(id))) => Some(id),
                    _ => None,
                });
        copies.filter_map(DataCopy::backup_id).chain(successors)
    }

    fn set_custody(&mut self, id: &ReservationId, kept: KeptData, custody: Custody) {
        self.change_volume(id, |volume| {
            for copy in volume
                .contents
                .copies
                .iter_mut()
                .filter(|copy| copy.found == Some(kept))
            {
                copy.custody = custody.clone();
            }
        });
    }

    pub(crate) fn begin_upload(
        &mut self,
        id: &ReservationId,
        kept: KeptData,
        upload: Upload,
    ) {
        self.set_custody(id, kept, Custody::Saving(upload));
    }

    /// Cancels the upload in progress, which an earlier scheduler process has started. This does
    /// not count as a failure.
    pub(crate) fn cancel_upload(&mut self) {
        if let Some(export) = self.export() {
            self.set_custody(&export.volume.id().clone(), export.copy, Custody::Unsaved);
        }
    }

    /// Records the result of the upload with this secret. The result of an upload that was already
    /// cancelled is ignored, since newer copies may have been found in the meantime.
    pub(crate) fn end_upload(
        &mut self,
        secret: &str,
        result: Result<VolumeBackup, &str>,
        at: Timestamp,
    ) {
        let Some(export) = self.export_with_secret(secret) else {
            return;
        };
        let (id, kept) = (export.volume.id().clone(), export.copy);
        let is_requested = matches!(export.volume.contents.listing, Listing::Listed(_));
        self.set_custody(
            &id,
            kept,
            result.clone().map_or(Custody::Unsaved, Custody::Saved),
        );
        match result {
            result if is_requested => self.change_volume(&id, |volume| {
                record_upload_attempt(volume, result.err(), at)
            }),
            Ok(backup) => {
                self.record_successor(&id, kept, Successor::Backup(backup.id));
                if let Some(replaced) = self.replaced_mut(kept.owner.cluster_id) {
                    replaced.failures = Failures::default();
                }
            }
            Err(why) => {
                self.record_failure(kept.owner.cluster_id, why, at);
                self.discard_expendable(kept.owner.cluster_id);
            }
        }
    }

    /// Records that an attempt to take the safety backup of a replaced cluster has failed, or could
    /// not begin.
    pub(crate) fn record_failure(
        &mut self,
        cluster: ClusterId,
        why: &str,
        at: Timestamp,
    ) {
        if let Some(replaced) = self.replaced_mut(cluster) {
            replaced.failures.record(why, at);
        }
    }

    /// Makes the safety backup of a replaced cluster stop waiting for volumes that their pods have
    /// left.
    ///
    /// No executor reads such a volume, so the backup is made from the other volumes. A skipped
    /// volume keeps its unsaved copy until an operator saves or discards it.
    pub(crate) fn skip_left_volumes(&mut self, cluster: ClusterId) {
        if let Some(replaced) = self.replaced_mut(cluster) {
            replaced.skips_left_volumes = true;
        }
    }

    /// Records that the cluster `successor` has formed from the data of member `source`, which
    /// supersedes that member's copy and older ones.
    pub(crate) fn record_reseed(
        &mut self,
        source: SupersededIdentity,
        successor: ClusterId,
    ) {
        // Record a reseed only once, since a later report may describe the copy on another disk.
        let is_unrecorded = |replaced: &&ReplacedCluster| {
            replaced.cluster_id == source.cluster_id && replaced.secured.is_none()
        };
        let Some(replaced) = self.replaced.iter().find(is_unrecorded) else {
            return;
        };
        let mut sources = self.copies_of(replaced).safety_backup_sources().into_iter();
        let Some((id, kept)) = sources.find_map(|(volume, copy)| {
            Some((
                volume.id().clone(),
                copy.found.filter(|kept| kept.owner == source)?,
            ))
        }) else {
            return;
        };
        self.set_custody(
            &id,
            kept,
            Custody::Superseded(Successor::Cluster(successor)),
        );
        self.record_successor(&id, kept, Successor::Cluster(successor));
        if let Some(replaced) = self.replaced_mut(source.cluster_id) {
            replaced.read_quorum = 0;
        }
    }

    /// Records that `successor`, a backup or a new cluster, was made from the copy `kept` of a
    /// replaced cluster. If `kept` is an intact voter's copy, the successor also supersedes all
    /// copies of that cluster that are no newer.
    fn record_successor(
        &mut self,
        id: &ReservationId,
        kept: KeptData,
        successor: Successor,
    ) {
        let mut copies = self
            .volume(id)
            .into_iter()
            .flat_map(|volume| &volume.contents.copies);
        // A copy that was found unexpectedly may be a corrupt member's, so it must not supersede
        // other copies.
        let is_trusted = !kept.lacks_wal
            && copies.any(|copy| {
                copy.found == Some(kept)
                    && copy.origin.is_voter
                    && !copy.origin.is_corrupt
            });
        let Some(replaced) = self.replaced_mut(kept.owner.cluster_id) else {
            return;
        };
        replaced.secured = later_position(replaced.secured, kept.log_end);
        let is_latest = replaced
            .successor
            .as_ref()
            .is_none_or(|(end, _)| rank(*end) <= rank(kept.log_end));
        if is_trusted && is_latest {
            replaced.successor = Some((kept.log_end, successor.clone()));
        }
        let best = replaced
            .successor
            .clone()
            .map_or(successor, |(_, best)| best);
        self.apply_successors();
        if matches!(best, Successor::Backup(_)) {
            self.supersede_former_voters(kept.owner.cluster_id, &best);
        }
    }

    /// Makes the volumes of voters that had left `cluster` before its stop depend on its safety
    /// `backup`.
    ///
    /// The remaining voters had those members' writes, and after the stop only the safety backup
    /// has them. Each such volume therefore gets a copy that relies on the backup, so that it is
    /// deleted only while the backup is proved to exist.
    fn supersede_former_voters(&mut self, cluster: ClusterId, backup: &Successor) {
        for volume in &mut self.left_volumes {
            let is_covered = volume.contents.listing == Listing::Known
                && volume.has_had_member_of(cluster)
                && !volume.is_given_up();
            if !is_covered {
                continue;
            }
            let custody = Custody::Superseded(backup.clone());
            let copies = &mut volume.contents.copies;
            if copies.iter().all(|copy| copy.cluster_id != cluster) {
                copies.push(DataCopy {
                    custody,
                    ..DataCopy::expected(cluster, Origin::default())
                });
                continue;
            }
            for copy in copies.iter_mut().filter(|copy| copy.cluster_id == cluster) {
                // An unreported copy with a backup was added by an earlier call of this method.
                // That backup may have been lost and taken again, so use the new one.
                let has_earlier_backup =
                    copy.found.is_none() && copy.backup_id().is_some();
                if has_earlier_backup
                    || copy.custody == Custody::Superseded(Successor::Voters)
                {
                    copy.custody = custody.clone();
                }
            }
        }
    }

    /// Undoes [`Self::supersede_former_voters`] for a backup that was deleted on purpose.
    ///
    /// A copy that no executor has reported does not pin its backup, so retention may delete the
    /// backup. The volume must not have to wait for an operator because of that.
    pub(crate) fn forget_unreported_copies(&mut self, backup: &str) {
        let custody = Custody::Superseded(Successor::Backup(backup.to_owned()));
        for volume in &mut self.left_volumes {
            let copies = &mut volume.contents.copies;
            copies.retain(|copy| copy.found.is_some() || copy.custody != custody);
        }
    }

    /// Marks each unsaved copy of a replaced cluster as superseded, if the cluster's successor has
    /// a log that is at least as recent.
    ///
    /// As in a Raft election, a log with a later last entry has all committed entries of the other
    /// log. A copy without its WAL is never superseded, since it may hold more than its position
    /// shows.
    fn apply_successors(&mut self) {
        for replaced in self.replaced.clone() {
            let Some((end, successor)) = replaced.successor else {
                continue;
            };
            let is_covered = |kept: KeptData| {
                kept.owner.cluster_id == replaced.cluster_id
                    && !kept.lacks_wal
                    && rank(kept.log_end) <= rank(end)
            };
            let volumes = self
                .volumes_mut()
                .filter(|volume| !matches!(volume.contents.listing, Listing::Listed(_)));
            for copy in volumes.flat_map(|volume| &mut volume.contents.copies) {
                if copy.custody == Custody::Unsaved && copy.found.is_some_and(is_covered)
                {
                    copy.custody = Custody::Superseded(successor.clone());
                }
            }
        }
    }

    /// Marks a copy as unsaved again, because the backup or cluster that had its writes is gone.
    pub(crate) fn record_lost_successor(&mut self, id: &ReservationId, kept: KeptData) {
        self.set_custody(id, kept, Custody::Unsaved);
        if let Some(replaced) = self.replaced_mut(kept.owner.cluster_id) {
            replaced.successor = None;
        }
    }

    /// Discards the set-aside copies on the slots' volumes whose writes were saved in `backup`.
    pub(crate) fn discard_set_aside(&mut self, backup: &str) {
        let in_slots = self
            .volumes_mut()
            .filter(|volume| volume.owner == Owner::Slot);
        for copy in in_slots.flat_map(|volume| &mut volume.contents.copies) {
            if copy.backup_id().is_some_and(|id| id == backup) {
                copy.custody = Custody::Discarded;
            }
        }
    }

    /// Discards the reported copies of a replaced cluster that are marked as expendable, once the
    /// safety backup has failed as many times in a row as there are volumes to try.
    fn discard_expendable(&mut self, cluster: ClusterId) {
        let replaced = self.replaced_cluster(cluster);
        let has_tried_all = |replaced: &&ReplacedCluster| {
            replaced.failures.in_a_row as usize >= self.copies_of(replaced).volume_count()
        };
        if let Some(replaced) = replaced.filter(has_tried_all).cloned() {
            self.discard(&replaced, |copy| {
                copy.origin.is_expendable && copy.found.is_some()
            });
        }
    }

    /// Discards all unsaved copies of replaced clusters that are known at this time, for the
    /// command `backup discard-kept-data`.
    pub(crate) fn discard_replaced(&mut self) {
        for replaced in self.unsaved_clusters().cloned().collect::<Vec<_>>() {
            self.discard(&replaced, |_| true);
            if let Some(replaced) = self.replaced_mut(replaced.cluster_id) {
                replaced.secured.get_or_insert_default();
            }
        }
    }

    fn discard(
        &mut self,
        replaced: &ReplacedCluster,
        is_discarded: impl Fn(&DataCopy) -> bool,
    ) {
        let mut secured = replaced.secured;
        let copies = self.copies_of(replaced);
        let discarded = copies.unsaved().filter(|(_, copy)| is_discarded(copy));
        for (id, found) in discarded
            .map(|(volume, copy)| (volume.id().clone(), copy.found))
            .collect::<Vec<_>>()
        {
            if let Some(kept) = found {
                self.set_custody(&id, kept, Custody::Discarded);
                secured = later_position(secured, kept.log_end);
            } else {
                // Only forget a copy that was never reported, so that it is still saved if it is
                // found later.
                self.change_volume(&id, |volume| {
                    volume.contents.copies.retain(|copy| {
                        copy.cluster_id != replaced.cluster_id || copy.found.is_some()
                    });
                });
            }
        }
        if let Some(replaced) = self.replaced_mut(replaced.cluster_id) {
            replaced.secured = secured;
        }
    }

    /// Removes and returns the replaced clusters that have no copy left which their safety backup
    /// must consider.
    pub(crate) fn forget_replaced(&mut self) -> Vec<ReplacedCluster> {
        let all = std::mem::take(&mut self.replaced).into_iter();
        let (forgotten, rest) =
            all.partition(|replaced| self.copies_of(replaced).volume_count() == 0);
        self.replaced = rest;
        forgotten
    }
}

fn later_position(end: Option<LogPosition>, other: LogPosition) -> Option<LogPosition> {
    end.into_iter().chain([other]).max_by_key(|end| rank(*end))
}

/// Records the outcome of an upload for a volume that an operator has asked to save, and fails the
/// save after `MAX_UPLOAD_ATTEMPTS` errors in a row.
fn record_upload_attempt(volume: &mut Volume, error: Option<&str>, at: Timestamp) {
    let Listing::Listed(failures) = &mut volume.contents.listing else {
        return;
    };
    let Some(why) = error else {
        *failures = Failures::default();
        return;
    };
    failures.record(why, at);
    if failures.in_a_row >= MAX_UPLOAD_ATTEMPTS {
        volume.fail_save(why);
    }
}
