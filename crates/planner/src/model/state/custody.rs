//! The transitions of the volumes' contents: which copies there are, and who has custody of each.
//!
//! Executors keep every copy until they are told to delete that very one. A copy counts as saved or superseded only by a
//! backup or a reseed that has its last entry. So a report that is wrong or late costs another backup, and no write.

use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{ClusterId, LogPosition, SupersededIdentity};

use super::contents::rank;
use super::{
    Custody, DataCopy, Failures, Listing, Origin, Owner, PersistedState, PlacementStage,
    ReplacedCluster, Successor, Upload, Volume, VolumeBackup,
};
use crate::model::offer::ReservationId;
use crate::model::time::Timestamp;

/// A save that an operator has requested fails after so many failed uploads in a row.
const UPLOAD_ATTEMPTS: u32 = 3;

/// The one copy that is being saved.
#[derive(Clone, Copy, Debug)]
pub struct Export<'a> {
    /// Its volume.
    pub volume: &'a Volume,
    /// What the executor has reported of it.
    pub copy: KeptData,
    /// The attempt.
    pub upload: &'a Upload,
}

/// What restores and executors' reports add to the table.
impl PersistedState {
    /// A restore stops a cluster, whose data is expected on these volumes.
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

    /// A cluster that was stopping goes on.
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
            // A reader may have seen it before its member wrote more.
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

    /// A member's executor has reported all that it has set aside. `voters` is the size of a cluster that is not known.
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
            // After the loss of the state, only the volumes know of it. The list is in the order of this scheduler's restores.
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

    /// A reader has reported all data on a volume, also that which is in place.
    pub(crate) fn record_listing(&mut self, id: &ReservationId, kept: &[KeptData]) {
        self.change_volume(id, |volume| list(volume, kept));
        self.apply_successors();
    }

    fn replaced_mut(&mut self, cluster: ClusterId) -> Option<&mut ReplacedCluster> {
        self.replaced
            .iter_mut()
            .find(|replaced| replaced.cluster_id == cluster)
    }
}

fn list(volume: &mut Volume, kept: &[KeptData]) {
    let contents = &mut volume.contents;
    // A converted state has the backups of a save without their copies. The last copy was exported first.
    let lacks_copies = matches!(contents.listing, Listing::Listed(_))
        && contents.copies.iter().all(|copy| copy.found.is_none());
    if lacks_copies && contents.copies.len() == kept.len() {
        contents.copies.reverse();
        for (copy, kept) in contents.copies.iter_mut().zip(kept) {
            (copy.cluster_id, copy.found) = (kept.owner.cluster_id, Some(*kept));
        }
    }
    let is_in_row =
        |kept: &KeptData| contents.copies.iter().any(|copy| copy.found == Some(*kept));
    match contents.listing {
        Listing::Requested => {
            // Each copy gets a backup of its own, which is pinned while the volume stays.
            contents.copies.clear();
            contents.merge(kept);
            contents.listing = Listing::Listed(Failures::default());
            // An operator may have declared its host gone.
            volume.placement.stage = PlacementStage::Confirmed;
            return;
        }
        Listing::Listed(_) if kept.iter().all(is_in_row) => return,
        Listing::Listed(_) if contents.is_being_saved() => {
            contents.listing = Listing::Requested
        }
        // A member has used the volume since its save, and the state is older than that.
        Listing::Listed(_) => contents.listing = Listing::Unread,
        Listing::Known | Listing::Unread | Listing::Failed(_) => {}
    }

    let awaited: Vec<ClusterId> = contents
        .copies
        .iter()
        .filter(|copy| copy.is_unsaved())
        .map(|copy| copy.cluster_id)
        .collect();
    let missing = contents.merge(kept);
    if volume.owner != Owner::Slot && contents.listing == Listing::Known {
        for copy in &mut contents.copies {
            if copy.custody == Custody::Unsaved && !awaited.contains(&copy.cluster_id) {
                // A safety backup may have taken the place of the voters before this first report.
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
    // The disk may only be unmounted.
    for copy in missing.into_iter().filter(DataCopy::is_unsaved) {
        match copy.found {
            Some(_) => volume.mark_unread(),
            None => volume.contents.copies.push(copy),
        }
    }
}

/// The changes of custody.
impl PersistedState {
    /// The scheduler stores one backup at a time, so at most one copy is being saved.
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

    /// The current export, if its upload has this secret.
    pub(crate) fn export_with(&self, secret: &str) -> Option<Export<'_>> {
        self.export().filter(|it| it.upload.secret == secret)
    }

    /// The backups on which the custody of a copy relies, or will once it is reported.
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

    /// The upload was for an earlier scheduler, which is no failure.
    pub(crate) fn cancel_upload(&mut self) {
        if let Some(export) = self.export() {
            self.set_custody(&export.volume.id().clone(), export.copy, Custody::Unsaved);
        }
    }

    /// The upload with this secret has ended. One that was given up saves nothing: newer copies may have turned up.
    pub(crate) fn end_upload(
        &mut self,
        secret: &str,
        result: Result<VolumeBackup, &str>,
        at: Timestamp,
    ) {
        let Some(export) = self.export_with(secret) else {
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
            result if is_requested => {
                self.change_volume(&id, |volume| count_attempt(volume, result.err(), at))
            }
            Ok(backup) => {
                self.secure(&id, kept, Successor::Backup(backup.id));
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

    /// An attempt to save a replaced cluster has failed, or could not begin.
    pub(crate) fn record_failure(
        &mut self,
        cluster: ClusterId,
        why: &str,
        at: Timestamp,
    ) {
        if let Some(replaced) = self.replaced_mut(cluster) {
            replaced.failures.note(why, at);
        }
    }

    /// No executor reads a volume that its pod has left, so the safety backup is made of what the others have. Such a
    /// volume keeps its unsaved copy until an operator saves or discards it.
    pub(crate) fn skip_left_volumes(&mut self, cluster: ClusterId) {
        if let Some(replaced) = self.replaced_mut(cluster) {
            replaced.skips_left_volumes = true;
        }
    }

    /// The cluster `successor` has formed from this member's copy.
    pub(crate) fn record_reseed(
        &mut self,
        source: SupersededIdentity,
        successor: ClusterId,
    ) {
        // Only once: a later report may be of another disk.
        let is_first = |replaced: &&ReplacedCluster| {
            replaced.cluster_id == source.cluster_id && replaced.secured.is_none()
        };
        let Some(replaced) = self.replaced.iter().find(is_first) else {
            return;
        };
        let mut sources = self.copies_of(replaced).sources().into_iter();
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
        self.secure(&id, kept, Successor::Cluster(successor));
        if let Some(replaced) = self.replaced_mut(source.cluster_id) {
            replaced.read_quorum = 0;
        }
    }

    /// `successor` has been made from a copy of a replaced cluster, and supersedes the copies that are no newer.
    fn secure(&mut self, id: &ReservationId, kept: KeptData, successor: Successor) {
        let mut copies = self
            .volume(id)
            .into_iter()
            .flat_map(|volume| &volume.contents.copies);
        // A copy that has turned up unexpectedly may be a corrupt member's.
        let is_trusted = !kept.lacks_wal
            && copies.any(|copy| {
                copy.found == Some(kept)
                    && copy.origin.is_voter
                    && !copy.origin.is_corrupt
            });
        let Some(replaced) = self.replaced_mut(kept.owner.cluster_id) else {
            return;
        };
        replaced.secured = later(replaced.secured, kept.log_end);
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

    /// The voters had the writes of those that left the cluster before its stop, and now only its safety backup has them.
    /// So the volumes of those former voters get a copy that relies on this backup, and need its proof like any other.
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
                // A copy without a position has got its backup here, and that may have been lost and made again.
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

    /// Undoes [`Self::supersede_former_voters`] for a backup that was deleted on purpose. A copy that no executor has
    /// reported does not pin its backup, so its volume must not wait for an operator once the retention has deleted that.
    pub(crate) fn forget_unreported_copies(&mut self, backup: &str) {
        let custody = Custody::Superseded(Successor::Backup(backup.to_owned()));
        for volume in &mut self.left_volumes {
            let copies = &mut volume.contents.copies;
            copies.retain(|copy| copy.found.is_some() || copy.custody != custody);
        }
    }

    /// As in a Raft election, a log with a later last entry has all that was committed of another. A copy without its WAL
    /// may have more than it shows.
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

    /// The backup or the cluster that had the writes of this copy is gone, so it has to be saved again.
    pub(crate) fn record_lost_successor(&mut self, id: &ReservationId, kept: KeptData) {
        self.set_custody(id, kept, Custody::Unsaved);
        if let Some(replaced) = self.replaced_mut(kept.owner.cluster_id) {
            replaced.successor = None;
        }
    }

    /// Gives up the copies on the slots' volumes whose custody relies on this backup.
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

    /// Gives up the expendable copies of a cluster, once each volume has had its turn to be saved.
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

    /// `backup discard-kept-data`: an operator gives up the copies of replaced clusters that are known now.
    pub(crate) fn discard_replaced(&mut self) {
        for replaced in self.unsaved().cloned().collect::<Vec<_>>() {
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
                secured = later(secured, kept.log_end);
            } else {
                // If it turns up after all, it is saved.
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

    /// Forgets the replaced clusters of which no copy counts any more, and returns them.
    pub(crate) fn forget_replaced(&mut self) -> Vec<ReplacedCluster> {
        let all = std::mem::take(&mut self.replaced).into_iter();
        let (forgotten, rest) =
            all.partition(|replaced| self.copies_of(replaced).volume_count() == 0);
        self.replaced = rest;
        forgotten
    }
}

fn later(end: Option<LogPosition>, other: LogPosition) -> Option<LogPosition> {
    end.into_iter().chain([other]).max_by_key(|end| rank(*end))
}

/// Counts an upload of a save that an operator has requested.
fn count_attempt(volume: &mut Volume, error: Option<&str>, at: Timestamp) {
    let Listing::Listed(failures) = &mut volume.contents.listing else {
        return;
    };
    let Some(why) = error else {
        *failures = Failures::default();
        return;
    };
    failures.note(why, at);
    if failures.in_a_row >= UPLOAD_ATTEMPTS {
        volume.fail_save(why);
    }
}
