//! Saves the data that a restore has replaced.
//!
//! Stopped members acknowledge nothing, so their volumes have every acknowledged write. Executors keep
//! that data and report where each WAL ends. The [exporter](crate::changes::volumes::export) then saves the newest copy.

use std::time::Duration;

use etcd_launch::volume_jobs::{JobState, KeptData};
use etcd_launch::{ClusterId, SlotName};

use super::preview;
use crate::changes::volumes::export;
use crate::copies;
use crate::health::readings::Readings;
use crate::health::{links, quorum};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::backup_proof::{BackupCheck, SLOW_LISTING_THRESHOLD};
use crate::model::offer::ReservationId;
use crate::model::state::{
    Lifecycle, Origin, PersistedState, PlacementStage, ReplacedCluster, Restore,
    RestoreSource, Slot, SwitchStep, Volume, VolumeFault,
};
use crate::model::time::Timestamp;
use crate::placement::release_guard::{self, Backups, ReleaseBlocker, Subject, Voters};
use crate::reconcile::draft::Draft;
use crate::waiting::{SaveProgress, WaitingReason};

/// A restore whose new members need the old data's disk space gives up after this many failed
/// attempts to save the old data.
const MAX_SAVE_ATTEMPTS: u32 = 3;

/// A restore whose new members need the old data's disk space gives up if the safety backup cannot
/// be confirmed in the backup store for this long.
const BACKUP_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(120);

/// A cluster that a restore is about to stop, and the volumes on which its data is expected.
pub(crate) struct CurrentCluster {
    replaced: ReplacedCluster,
    pub(crate) copies: Vec<(ReservationId, Origin)>,
}

/// Returns the cluster that a restore or its rollback would replace now, and the volumes with its
/// data. A cluster that is still forming counts too, because it may already serve clients without
/// the scheduler having seen that.
pub(crate) fn cluster_to_replace(
    draft: &Draft<'_>,
    restore: &Restore,
) -> Option<CurrentCluster> {
    let (model, state) = (draft.model, &draft.state);
    let cluster_id = state.cluster().reported_id()?;
    let replaced_by = match restore.source()? {
        _ if !state.cluster().is_formed() => None,
        RestoreSource::Backup { id, .. } => Some(id.clone()),
        RestoreSource::Reseed(_) | RestoreSource::Rollback(_) => None,
    };
    let mut copies = current_data_copies(
        model,
        state,
        &model.state.fenced_slots(),
        replaced_by.is_some(),
    );
    // `--without-saving-present-data` gives up only the copies whose last entry or damage `status`
    // could show to the operator. A copy that is discovered later must still be saved.
    if restore.without_saving {
        for (volume, origin) in &mut copies {
            let end = state
                .slot_with_reservation(volume)
                .and_then(|pod| copies::last_entry(model, pod));
            origin.is_expendable = end.is_some() || origin.reached == u64::MAX;
        }
    }
    let replaced = ReplacedCluster {
        replaced_by,
        ..ReplacedCluster::new(cluster_id, quorum::voters(state).len())
    };
    Some(CurrentCluster { replaced, copies })
}

/// The volumes that may have the current cluster's data.
pub(super) fn current_data_copies(
    model: &Assessment<'_>,
    state: &PersistedState,
    fenced: &[SlotName],
    is_for_backup: bool,
) -> Vec<(ReservationId, Origin)> {
    let has_data = |(pod, slot): &(SlotName, &Slot)| {
        let serves = model.is_seen_serving(*pod);
        let is_gone = slot.reservation_flags().host_gone || fenced.contains(pod);
        let is_empty = is_for_backup
            && model
                .seen(*pod)
                .disk_space_report
                .is_some_and(|it| it.has_no_log)
            || state.volume_fault(*pod) == Some(VolumeFault::Missing);
        // Started learners count too: a learner's promotion may be in flight, or it may have the
        // last copy of the data.
        let is_started = slot.membership().enrolled().is_some_and(|it| it.started);
        // A launched initial member counts too: it may have served clients and exited while no
        // scheduler was running.
        let is_member = is_started
            || slot.votes() && (state.cluster().is_formed() || slot.launch().is_some());
        is_member && (serves || !is_gone && !is_empty)
    };
    let copies = state
        .slots()
        .iter()
        .filter(has_data)
        .filter_map(|(pod, slot)| {
            // A damaged copy never counts as complete, wherever its WAL ends.
            let reached = match state.volume_fault(pod) {
                Some(VolumeFault::Damaged) => u64::MAX,
                _ if links::is_data_deleted(model, pod) => u64::MAX,
                _ => slot.wal_high_water_mark().map_or(0, |it| it.index),
            };
            let origin = Origin {
                is_voter: slot.votes(),
                reached,
                is_corrupt: model.readings(pod).is_some_and(Readings::is_corrupt),
                is_expendable: false,
            };
            Some((state.reservation_of(pod)?.clone(), origin))
        });
    copies.collect()
}

/// Records in the table of volumes that a restore stops the current cluster. A volume that may hold
/// this cluster's data, but from which no report is expected, is marked as unread so that it is not
/// deleted.
pub(crate) fn record_stop(
    draft: &mut Draft<'_>,
    current: CurrentCluster,
    restore: &Restore,
) {
    let (model, state) = (draft.model, &mut draft.state);
    let CurrentCluster { replaced, copies } = current;
    let member_slots = state
        .slots()
        .values()
        .filter(|slot| slot.membership().member_id().is_some());
    // The volume of a replaced member has no writes that the other voters lack, provided that
    // enough of their volumes are intact for a complete safety backup.
    let is_complete = preview::predict_safety_backup(model, &model.state.fenced_slots())
        == preview::SafetyBackup::Complete;
    // Each voter has all the writes on a former member's volume, so it is enough if one intact
    // voter's copy will be saved.
    let is_intact = |origin: &Origin| {
        origin.is_voter && !origin.is_corrupt && origin.reached != u64::MAX
    };
    let saves_voter =
        !restore.without_saving && copies.iter().any(|(_, origin)| is_intact(origin));
    let may_have_unsaved_writes = |volume: &&Volume| {
        // A volume that waits for an operator is always marked, because the operator can release it
        // at any time, even after the other copies were lost without a backup.
        if volume.awaits_operator() || volume.fault() == Some(VolumeFault::Missing) {
            return true;
        }
        if volume.awaits_replacement() {
            let mut members = state.slots().names().filter_map(|pod| state.ids_of(pod));
            return !is_complete
                || members
                    .any(|ids| volume.former_members().any(|former| *former == ids));
        }
        !volume.is_given_up()
            && !saves_voter
            && volume.has_had_member_of(replaced.cluster_id)
    };
    let unread: Vec<ReservationId> = member_slots
        .filter_map(Slot::volume)
        .chain(state.left_volumes().iter().filter(may_have_unsaved_writes))
        .map(|volume| volume.id().clone())
        .filter(|id| copies.iter().all(|(expected, _)| expected != id))
        .collect();
    for id in &unread {
        state.change_volume(id, Volume::mark_unread);
    }
    state.record_stop(replaced, &copies);
}

/// Returns why the current data could not be saved after the members stop: too many of its volumes
/// belong to paused or leaving pods, where no new executor would run to read them.
pub(super) fn obstacle(model: &Assessment<'_>, fenced: &[SlotName]) -> Option<String> {
    let state = &model.state;
    let replaced =
        ReplacedCluster::new(state.cluster().reported_id()?, quorum::voters(state).len());
    let copies = current_data_copies(model, state, fenced, true);
    let required_copies = replaced.read_quorum
        + copies.iter().filter(|(_, origin)| !origin.is_voter).count();
    let pods = copies
        .iter()
        .filter_map(|(volume, _)| state.slot_with_reservation(volume));
    let (readable, unreadable): (Vec<SlotName>, Vec<SlotName>) = pods.partition(|pod| {
        !pod.is_leaving()
            && model.target.wants(*pod)
            && !state.slots()[*pod].stays_paused_in_restore()
    });
    if readable.len() >= required_copies {
        return None;
    }
    let pod = unreadable
        .iter()
        .find(|pod| state.volume_fault(**pod).is_none())?;
    Some(format!(
        "the current data cannot be saved: {pod} is paused or leaving, and may have the newest writes. \
         Nothing has changed. Resume the pod or let it leave first. If the cluster is down and that data \
         is not needed, add --without-saving-present-data"
    ))
}

/// Returns a refusal message if all voters with data are fenced. `--fenced` only states that hosts
/// are off, and is no consent to losing all current data.
pub(super) fn all_fenced_refusal(
    state: &PersistedState,
    fenced: &[SlotName],
) -> Option<String> {
    let with_data = state
        .slots()
        .iter()
        .filter(|(_, it)| it.votes() && !it.reservation_flags().host_gone);
    let pods: Vec<SlotName> = with_data.map(|(pod, _)| pod).collect();
    (!pods.is_empty() && pods.iter().all(|it| fenced.contains(it))).then(|| {
        "the current data cannot be saved: all members that have it are fenced. Nothing has changed. To \
         restore without a copy of it, add --without-saving-present-data"
            .to_owned()
    })
}

/// Whether this copy has later Raft entries than the data that the current cluster started from. An
/// operator who recovers a cluster that is down wants its newest data, and does not intend to go
/// back in time.
pub(crate) fn has_newer_data(state: &PersistedState, copy: KeptData) -> bool {
    let cluster = copy.owner.cluster_id;
    let replaced = state.replaced_cluster(cluster);
    let (Some(replaced), Some(restore)) = (replaced, state.restore()) else {
        return false;
    };
    // A fenced member's copy is only reported after the scheduler has forgotten the Raft position
    // of the data that the cluster started from.
    let was_reported_late =
        replaced.replaced_by.is_none() && restore.can_roll_back_to(cluster);
    let is_newer = replaced.secured.is_none_or(|end| {
        (copy.log_end.term, copy.log_end.index) > (end.term, end.index)
    });
    is_newer
        && (replaced.is_reseeded()
            || was_reported_late
            || restore.rollback_sources.len() < replaced.read_quorum)
}

/// Once a reseeded cluster has formed, records that it supersedes the copies that are no newer than
/// the reseed's source.
pub(crate) fn record_reseed(state: &mut PersistedState) {
    if state.lifecycle() == Lifecycle::Joining
        && let Some(source) = state.restore().and_then(Restore::member)
        && let Some(successor) = state.formed_cluster_id()
    {
        state.record_reseed(source.identity, successor);
    }
}

/// Forgets the replaced clusters of which no slot has a copy any more, and disables the rollback
/// once the old data may be deleted.
pub(crate) fn forget_deleted(draft: &mut Draft<'_>) {
    let (model, now) = (draft.model, draft.now());
    let state = &mut draft.state;
    // Keep the list of replaced clusters until the next cluster has formed, because until then it
    // also records which cluster was the last one.
    if state.cluster().is_formed() {
        for replaced in state.forget_replaced() {
            if replaced.secured.is_none()
                && !is_on_former_volume(state, replaced.cluster_id)
            {
                record_loss(state, &replaced);
            }
        }
    }
    // Disable the rollback in the same pass that first permits deleting the old data. That is then
    // persisted before any executor is asked to delete, so no rollback can start from deleted data.
    let may_be_deleted = deletes_old_data(state)
        && state.unsaved_clusters().next().is_none()
        && unconfirmed_backup(model, state, now).is_none();
    if may_be_deleted {
        state.cluster_mut().set_rollback_sources(Vec::new());
    }
    if let Some(deadline) =
        confirmation_deadline(model).filter(|deadline| *deadline > now)
    {
        draft.wake_at(deadline);
    }
}

/// Returns the ID of the safety backup that must be confirmed in the backup store before
/// `--delete-old-data` can delete the old data. Returns `None` once the executors may delete any
/// copy to which the restore could roll back.
fn unconfirmed_backup<'a>(
    model: &Model,
    state: &'a PersistedState,
    now: Timestamp,
) -> Option<&'a String> {
    if !deletes_old_data(state) || state.cluster().is_formed() {
        return None;
    }
    let restore = state.restore()?;
    let (backups, voters) = (Backups::from_model(model, now), Voters::of(state, false));
    let mut unconfirmed_id = None;
    for volume in state.slots().values().filter_map(Slot::volume) {
        for copy in &volume.contents().copies {
            if !restore.can_roll_back_to(copy.cluster_id) {
                continue;
            }
            match release_guard::permit(Subject::Copy(volume, copy), &backups, &voters) {
                Ok(_) => return None,
                Err(ReleaseBlocker::Spare) => {}
                Err(_) => unconfirmed_id = unconfirmed_id.or(copy.backup_id()),
            }
        }
    }
    unconfirmed_id
}

/// Tracks since when the restored cluster's initial members have been waiting for the safety backup
/// to be confirmed in the backup store.
pub(crate) fn record_pass(model: &mut Model) {
    let now = model.clock;
    let is_waiting = model.state.lifecycle()
        == Lifecycle::Switching(SwitchStep::Starting)
        && unconfirmed_backup(model, &model.state, now).is_some();
    let since = &mut model.inventory.awaits_proof_since;
    *since = is_waiting.then_some(since.unwrap_or(now));
}

fn confirmation_deadline(model: &Model) -> Option<Timestamp> {
    let since = model.inventory.awaits_proof_since?;
    Some(since.plus(BACKUP_CONFIRMATION_TIMEOUT))
}

/// Whether a member that the restore stopped has left a copy of this cluster's data on a volume
/// that its pod no longer uses.
fn is_on_former_volume(state: &PersistedState, cluster: ClusterId) -> bool {
    let left = state
        .left_volumes()
        .iter()
        .filter(|volume| volume.placement().stage != PlacementStage::GivenUp);
    let mut copies = left.flat_map(|volume| &volume.contents().copies);
    copies.any(|copy| copy.cluster_id == cluster && copy.is_needed_for_safety_backup())
}

/// Records that the last members' copies of a replaced cluster were lost without a backup. The
/// volumes of its earlier members may hold all the data that is left, so they are marked as unread
/// to keep them.
fn record_loss(state: &mut PersistedState, replaced: &ReplacedCluster) {
    for volume in state.left_volumes_mut() {
        if !volume.is_given_up() && volume.has_had_member_of(replaced.cluster_id) {
            volume.mark_unread();
        }
    }
    let was_known =
        replaced.cluster_id != ClusterId::UNKNOWN && replaced.replaced_by.is_some();
    if was_known
        && state
            .restore()
            .is_some_and(|restore| !restore.without_saving)
    {
        let why = "the data from before the restore was not saved, and no volume has it any more";
        state.cluster_mut().note_error(why);
    }
}

/// Whether a backup is being restored with `--delete-old-data`, which lets the restore free the
/// disk space of the data that it replaces.
fn deletes_old_data(state: &PersistedState) -> bool {
    state.restore().is_some_and(|restore| restore.deletes_old)
        && matches!(state.restore_source(), Some(RestoreSource::Backup { .. }))
}

/// Whether initial members may be unable to start before the old data is deleted.
pub(crate) fn waits_for_space(state: &PersistedState) -> bool {
    let mut members = state
        .slots()
        .values()
        .filter_map(|it| it.membership().enrolled());
    deletes_old_data(state) && members.any(|it| !it.started)
}

/// Returns why the old data cannot be deleted, if the restore's initial members are waiting for its
/// disk space and should give up.
pub(crate) fn why_no_space(draft: &Draft<'_>) -> Option<String> {
    if !waits_for_space(&draft.state) {
        return None;
    }
    why_unsaved(&draft.state).or_else(|| why_unconfirmed(draft))
}

/// Returns why the safety backup could not be confirmed in the backup store, once the new members
/// have waited too long for that.
fn why_unconfirmed(draft: &Draft<'_>) -> Option<String> {
    if draft.now() < confirmation_deadline(draft.model)? {
        return None;
    }
    let id = unconfirmed_backup(draft.model, &draft.state, draft.now())?;
    let known_backups = &draft.model.inventory.known_backups;
    let why = match known_backups.check(id).and_then(BackupCheck::defect) {
        Some(why) => why.to_owned(),
        None => format!(
            "listing the backup store takes more than {} s",
            SLOW_LISTING_THRESHOLD.as_secs()
        ),
    };
    Some(format!(
        "the current data cannot be deleted, because its safety backup {id} could not be confirmed for {} s: {why}",
        BACKUP_CONFIRMATION_TIMEOUT.as_secs()
    ))
}

/// Returns why the old data could not be saved in a safety backup, once enough attempts have
/// failed.
fn why_unsaved(state: &PersistedState) -> Option<String> {
    let replaced = state.unsaved_clusters().last()?;
    // Do not give up yet if copies are expendable (`--without-saving-present-data`): they are
    // discarded once an upload of each copy has been tried.
    let failures = replaced.failures.in_a_row;
    let copies = state.copies_of(replaced);
    let awaits_discard = copies.unsaved().any(|(_, copy)| copy.origin.is_expendable)
        && (failures as usize) < copies.volume_count();
    if failures < MAX_SAVE_ATTEMPTS || awaits_discard {
        return None;
    }
    let why = replaced.failures.last.as_ref()?;
    Some(format!(
        "the current data cannot be saved before it is deleted: {why}"
    ))
}

/// Whether the executor on a volume has yet to report which data it has set aside.
pub(super) fn awaits_report(state: &PersistedState, volume: &Volume) -> bool {
    let is_replaced = |cluster| state.replaced_cluster(cluster).is_some();
    let mut copies = volume.contents().copies.iter();
    volume.contents().is_unread()
        || copies.any(|copy| copy.found.is_none() || !is_replaced(copy.cluster_id))
}

/// Returns the progress of the first attempt to save the replaced data, and the pod whose step in
/// the `restore` plan shows that progress. After a failed attempt, the data stays on the volumes,
/// and the plan does not wait for further attempts.
pub(super) fn first_save_progress(model: &Model) -> Option<(SlotName, WaitingReason)> {
    let persisted = &model.state;
    let replaced = clusters_to_save(persisted)
        .filter(|it| it.failures.in_a_row == 0)
        .last()?;
    let export = persisted
        .export()
        .filter(|export| export.copy.owner.cluster_id == replaced.cluster_id);
    let uploader = export.and_then(|export| {
        Some((persisted.slot_with_reservation(export.volume.id())?, export))
    });
    let progress = match uploader
        .map(|(pod, export)| (pod, export::progress(model, export)))
    {
        None => SaveProgress::AwaitingReports,
        Some((pod, Some(JobState::Transferring { percent }))) => SaveProgress::Sending {
            pod,
            percent: *percent,
        },
        Some((_, Some(JobState::Done))) => SaveProgress::Storing,
        Some((pod, _)) => SaveProgress::ApplyingWal { pod },
    };
    let pod = uploader
        .map(|(pod, _)| pod.current())
        .filter(|pod| model.target.wants(*pod));
    let reason = WaitingReason::SavingReplacedData { progress };
    Some((pod.unwrap_or(SlotName::of(0)), reason))
}

/// Returns the replaced clusters whose data is on volumes and has no backup yet, except for the
/// cluster from which a reseed is just starting.
pub(crate) fn clusters_to_save(
    state: &PersistedState,
) -> impl Iterator<Item = &ReplacedCluster> {
    let on_volumes = state
        .unsaved_clusters()
        .filter(|data| state.copies_of(data).volume_count() > 0);
    on_volumes.filter(|data| {
        !is_source(state, data) || data.secured.is_some() || data.failures.last.is_some()
    })
}

/// Whether the current reseed or rollback starts from a copy of this replaced cluster's data.
pub(crate) fn is_source(state: &PersistedState, replaced: &ReplacedCluster) -> bool {
    let source = state.restore().and_then(Restore::member);
    source.is_some_and(|source| source.identity.cluster_id == replaced.cluster_id)
}
