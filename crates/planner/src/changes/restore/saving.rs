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
use crate::model::backup_proof::{BackupCheck, SLOW_LISTING};
use crate::model::offer::ReservationId;
use crate::model::state::{
    Lifecycle, Origin, PersistedState, PlacementStage, ReplacedCluster, Restore,
    RestoreSource, Slot, SwitchStep, Volume, VolumeFault,
};
use crate::model::time::Timestamp;
use crate::places::release_guard::{self, Backups, Hold, Subject, Voters};
use crate::turn::draft::Draft;
use crate::waiting::{SaveProgress, WaitingReason};

/// Members that wait for the space of the old data give up after this many failed attempts to save it.
const ATTEMPTS_WHILE_DOWN: u32 = 3;

/// Members that wait for the space of the old data give up once its safety backup has lacked a proof for this long.
const UNPROVED_WHILE_DOWN: Duration = Duration::from_secs(120);

/// A cluster that a restore is about to stop, and the volumes on which its data is expected.
pub(crate) struct CurrentCluster {
    replaced: ReplacedCluster,
    pub(crate) copies: Vec<(ReservationId, Origin)>,
}

/// The data that a restore or its rollback would replace now. A cluster that is
/// still forming may serve clients already, unseen by the scheduler.
pub(crate) fn of_current_cluster(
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
    let mut copies = copies(model, state, &model.state.fenced(), replaced_by.is_some());
    // The operator has given up what `status` could rank, and not what turns up later.
    for (volume, origin) in copies.iter_mut().filter(|_| restore.without_saving) {
        let end = state
            .slot_with(volume)
            .and_then(|pod| copies::last_entry(model, pod));
        origin.is_expendable = end.is_some() || origin.reached == u64::MAX;
    }
    let replaced = ReplacedCluster {
        replaced_by,
        ..ReplacedCluster::new(cluster_id, quorum::voters(state).len())
    };
    Some(CurrentCluster { replaced, copies })
}

/// The volumes that may have the current cluster's data.
pub(super) fn copies(
    model: &Assessment<'_>,
    state: &PersistedState,
    fenced: &[SlotName],
    is_for_backup: bool,
) -> Vec<(ReservationId, Origin)> {
    let has_data = |(pod, slot): &(SlotName, &Slot)| {
        let serves = model.is_seen_serving(*pod);
        let is_gone = slot.notes().host_gone || fenced.contains(pod);
        let is_empty = is_for_backup
            && model.seen(*pod).disk_room.is_some_and(|it| it.has_no_log)
            || state.volume_fault(*pod) == Some(VolumeFault::Missing);
        // A learner may be being promoted, or have the last copy.
        let is_started = slot.membership().enrolled().is_some_and(|it| it.started);
        // An initial member may have served and ended while no scheduler listened.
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
                _ => slot.reached().map_or(0, |it| it.index),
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

/// Enters the cluster that stops into the table. A volume that may have its data, and will not report it, is unread.
pub(crate) fn record_stop(
    draft: &mut Draft<'_>,
    current: CurrentCluster,
    restore: &Restore,
) {
    let (model, state) = (draft.model, &mut draft.state);
    let CurrentCluster { replaced, copies } = current;
    let of_members = state
        .slots()
        .values()
        .filter(|slot| slot.membership().member_id().is_some());
    // A removed member has nothing that the others lack, as long as enough of them are left.
    let is_complete = preview::safety_backup(model, &model.state.fenced())
        == preview::SafetyBackup::Complete;
    // Each voter has all that a superseded volume has, so one intact copy that is to be saved is enough.
    let is_intact = |origin: &Origin| {
        origin.is_voter && !origin.is_corrupt && origin.reached != u64::MAX
    };
    let saves_voter =
        !restore.without_saving && copies.iter().any(|(_, origin)| is_intact(origin));
    let may_have_more = |volume: &&Volume| {
        // An operator can release it at any time, also after the others were lost unsaved.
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
    let unread: Vec<ReservationId> = of_members
        .filter_map(Slot::volume)
        .chain(state.left_volumes().iter().filter(may_have_more))
        .map(|volume| volume.id().clone())
        .filter(|id| copies.iter().all(|(expected, _)| expected != id))
        .collect();
    for id in &unread {
        state.change_volume(id, Volume::mark_unread);
    }
    state.record_stop(replaced, &copies);
}

/// Why the data could not be saved after a stop: too many of its volumes get no new member that reads them.
pub(super) fn obstacle(model: &Assessment<'_>, fenced: &[SlotName]) -> Option<String> {
    let state = &model.state;
    let replaced =
        ReplacedCluster::new(state.cluster().reported_id()?, quorum::voters(state).len());
    let copies = copies(model, state, fenced, true);
    let to_read = replaced.read_quorum
        + copies.iter().filter(|(_, origin)| !origin.is_voter).count();
    let pods = copies
        .iter()
        .filter_map(|(volume, _)| state.slot_with(volume));
    let (read, unread): (Vec<SlotName>, Vec<SlotName>) = pods.partition(|pod| {
        !pod.is_leaving()
            && model.target.wants(*pod)
            && !state.slots()[*pod].is_held_paused()
    });
    let pod = unread
        .iter()
        .find(|pod| state.volume_fault(**pod).is_none())
        .filter(|_| read.len() < to_read)?;
    Some(format!(
        "the current data cannot be saved: {pod} is paused or leaving, and may have the newest writes. \
         Nothing has changed. Resume the pod or let it leave first. If the cluster is down and that data \
         is not needed, add --without-saving-present-data"
    ))
}

/// Fencing says that hosts are off, and not that all data may be given up.
pub(super) fn why_all_is_fenced(
    state: &PersistedState,
    fenced: &[SlotName],
) -> Option<String> {
    let with_data = state
        .slots()
        .iter()
        .filter(|(_, it)| it.votes() && !it.notes().host_gone);
    let pods: Vec<SlotName> = with_data.map(|(pod, _)| pod).collect();
    (!pods.is_empty() && pods.iter().all(|it| fenced.contains(it))).then(|| {
        "the current data cannot be saved: all members that have it are fenced. Nothing has changed. To \
         restore without a copy of it, add --without-saving-present-data"
            .to_owned()
    })
}

/// Whether this copy has later entries than the data that the current cluster began with. Whoever restores a cluster that
/// is down wants its newest data, and no rollback.
pub(crate) fn has_newer_data(state: &PersistedState, copy: KeptData) -> bool {
    let cluster = copy.owner.cluster_id;
    let replaced = state.replaced_cluster(cluster);
    let (Some(replaced), Some(restore)) = (replaced, state.restore()) else {
        return false;
    };
    // The copy of a fenced member turns up only after the source's position is forgotten.
    let has_turned_up =
        replaced.replaced_by.is_none() && restore.can_roll_back_to(cluster);
    let is_newer = replaced.secured.is_none_or(|end| {
        (copy.log_end.term, copy.log_end.index) > (end.term, end.index)
    });
    is_newer
        && (replaced.is_reseeded()
            || has_turned_up
            || restore.rollback_sources.len() < replaced.read_quorum)
}

/// Lets the cluster that a reseed has formed supersede the copies that are no newer than its source.
pub(crate) fn record_reseed(state: &mut PersistedState) {
    if state.lifecycle() == Lifecycle::Joining
        && let Some(source) = state.restore().and_then(Restore::member)
        && let Some(successor) = state.known_cluster()
    {
        state.record_reseed(source.identity, successor);
    }
}

/// Forgets the replaced clusters whose data the slots no longer have, and rules out a rollback to data that is deleted.
pub(crate) fn forget_deleted(draft: &mut Draft<'_>) {
    let (model, now) = (draft.model, draft.now());
    let state = &mut draft.state;
    // Until the next cluster has formed, the list also tells which cluster was the last one.
    if state.cluster().is_formed() {
        for replaced in state.forget_replaced() {
            if replaced.secured.is_none()
                && !is_on_left_volume(state, replaced.cluster_id)
            {
                record_loss(state, &replaced);
            }
        }
    }
    // The rollback ends in the pass that first permits a deletion, so the state has that before an executor is told.
    let may_be_deleted = deletes_old_data(state)
        && state.unsaved().next().is_none()
        && unproved_backup(model, state, now).is_none();
    if may_be_deleted {
        state.cluster_mut().set_rollback_sources(Vec::new());
    }
    if let Some(deadline) = proof_deadline(model).filter(|deadline| *deadline > now) {
        draft.wake_at(deadline);
    }
}

/// The safety backup for whose proof `--delete-old-data` waits. `None` once the executors may delete any of the data to
/// which the restore could roll back.
fn unproved_backup<'a>(
    model: &Model,
    state: &'a PersistedState,
    now: Timestamp,
) -> Option<&'a String> {
    if !deletes_old_data(state) || state.cluster().is_formed() {
        return None;
    }
    let restore = state.restore()?;
    let (backups, voters) = (Backups::of(model, now), Voters::of(state, false));
    let mut unproved = None;
    for volume in state.slots().values().filter_map(Slot::volume) {
        for copy in &volume.contents().copies {
            if !restore.can_roll_back_to(copy.cluster_id) {
                continue;
            }
            match release_guard::permit(Subject::Copy(volume, copy), &backups, &voters) {
                Ok(_) => return None,
                Err(Hold::Spare) => {}
                Err(_) => unproved = unproved.or(copy.backup_id()),
            }
        }
    }
    unproved
}

/// Notes since when the initial members have waited for the proof of a safety backup.
pub(crate) fn record_pass(model: &mut Model) {
    let now = model.clock;
    let is_waiting = model.state.lifecycle()
        == Lifecycle::Switching(SwitchStep::Starting)
        && unproved_backup(model, &model.state, now).is_some();
    let since = &mut model.inventory.awaits_proof_since;
    *since = is_waiting.then_some(since.unwrap_or(now));
}

fn proof_deadline(model: &Model) -> Option<Timestamp> {
    let since = model.inventory.awaits_proof_since?;
    Some(since.plus(UNPROVED_WHILE_DOWN))
}

/// Whether one of the members that the restore has stopped has left its copy behind.
fn is_on_left_volume(state: &PersistedState, cluster: ClusterId) -> bool {
    let left = state
        .left_volumes()
        .iter()
        .filter(|volume| volume.placement().stage != PlacementStage::GivenUp);
    let mut copies = left.flat_map(|volume| &volume.contents().copies);
    copies.any(|copy| copy.cluster_id == cluster && copy.is_awaited())
}

/// The last members' copies of this cluster are lost unsaved, so its former voters may have all that is left.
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

/// Whether a backup is being restored, and may take the space of the data that it replaces.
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

/// Why initial members that wait for space will not get it.
pub(crate) fn why_no_space(draft: &Draft<'_>) -> Option<String> {
    if !waits_for_space(&draft.state) {
        return None;
    }
    why_unsaved(&draft.state).or_else(|| why_unproved(draft))
}

/// Why the safety backup has no proof, once the members have waited too long for one.
fn why_unproved(draft: &Draft<'_>) -> Option<String> {
    if draft.now() < proof_deadline(draft.model)? {
        return None;
    }
    let id = unproved_backup(draft.model, &draft.state, draft.now())?;
    let known = &draft.model.inventory.known_backups;
    let why = match known.check(id).and_then(BackupCheck::defect) {
        Some(why) => why.to_owned(),
        None => format!(
            "listing the backup store takes more than {} s",
            SLOW_LISTING.as_secs()
        ),
    };
    Some(format!(
        "the current data cannot be deleted, because its safety backup {id} could not be confirmed for {} s: {why}",
        UNPROVED_WHILE_DOWN.as_secs()
    ))
}

/// Why the old data has no safety backup, once enough attempts have failed.
fn why_unsaved(state: &PersistedState) -> Option<String> {
    let data = state.unsaved().last()?;
    // Expendable copies are discarded once each has had its turn.
    let failures = data.failures.in_a_row;
    let copies = state.copies_of(data);
    let awaits_discard = copies.unsaved().any(|(_, copy)| copy.origin.is_expendable)
        && (failures as usize) < copies.volume_count();
    let why = data
        .failures
        .last
        .as_ref()
        .filter(|_| failures >= ATTEMPTS_WHILE_DOWN && !awaits_discard)?;
    Some(format!(
        "the current data cannot be saved before it is deleted: {why}"
    ))
}

/// Whether the executor on a volume has yet to say which data it has set aside.
pub(super) fn awaits_report(state: &PersistedState, volume: &Volume) -> bool {
    let is_replaced = |cluster| state.replaced_cluster(cluster).is_some();
    let mut copies = volume.contents().copies.iter();
    volume.contents().is_unread()
        || copies.any(|copy| copy.found.is_none() || !is_replaced(copy.cluster_id))
}

/// The pod whose step of the plan stands for the first attempt to save the data, and how far that is.
/// After a failure the data counts as kept, and the plan does not wait for further attempts.
pub(super) fn first_attempt(model: &Model) -> Option<(SlotName, WaitingReason)> {
    let persisted = &model.state;
    let data = to_be_saved(persisted)
        .filter(|it| it.failures.in_a_row == 0)
        .last()?;
    let export = persisted
        .export()
        .filter(|export| export.copy.owner.cluster_id == data.cluster_id);
    let uploader = export
        .and_then(|export| Some((persisted.slot_with(export.volume.id())?, export)));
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

/// Unsaved data, but for that from which a reseed is just starting.
pub(crate) fn to_be_saved(
    state: &PersistedState,
) -> impl Iterator<Item = &ReplacedCluster> {
    let on_volumes = state
        .unsaved()
        .filter(|data| state.copies_of(data).volume_count() > 0);
    on_volumes.filter(|data| {
        !is_source(state, data) || data.secured.is_some() || data.failures.last.is_some()
    })
}

/// Whether the current restore begins with a copy of this data.
pub(crate) fn is_source(state: &PersistedState, data: &ReplacedCluster) -> bool {
    let source = state.restore().and_then(Restore::member);
    source.is_some_and(|source| source.identity.cluster_id == data.cluster_id)
}
