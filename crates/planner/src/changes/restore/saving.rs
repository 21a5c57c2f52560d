//! Saves the data that a restore has replaced.
//!
//! Stopped members acknowledge nothing, so their volumes have every acknowledged write. Executors keep
//! that data and report where each WAL ends. The executor with the newest one uploads it, and so on until the
//! [ledger](ReplacedData::step) covers all copies.

mod upload;

pub(crate) use upload::job;

use crate::model::state::MembersPhase;
use etcd_launch::volume_jobs::{JobState, KeptData, Release};
use etcd_launch::{ClusterId, SlotName, SupersededIdentity};

use self::upload::{
    begin_upload, follow_upload, may_upload, set_former_volumes_apart, state,
};
use super::preview;
use crate::copies;
use crate::health::readings::Readings;
use crate::health::{links, quorum};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::offer::ReservationId;
use crate::model::state::{
    Clearance, DataCopy, Fate, LedgerInput, Lifecycle, PersistedState, PlacementStage,
    ReplacedData, Restore, RestoreSource, Slot, VolumeFault,
};
use crate::turn::draft::Draft;
use crate::words::WaitingReason;

/// Members that wait for the space of the old data give up after this many failed attempts to save it.
const ATTEMPTS_WHILE_DOWN: u32 = 3;

/// The data that a restore or its rollback would replace now. A cluster that is
/// still forming may serve clients already, unseen by the scheduler.
pub(crate) fn of_current_cluster(
    draft: &Draft<'_>,
    restore: &Restore,
) -> Option<ReplacedData> {
    let (model, state) = (draft.model, &draft.state);
    let cluster_id = state.cluster().reported_id()?;
    let replaced_by = match restore.source()? {
        _ if !state.cluster().is_formed() => None,
        RestoreSource::Backup { id, .. } => Some(id.clone()),
        RestoreSource::Reseed(_) | RestoreSource::Rollback(_) => None,
    };
    let mut data = ReplacedData::new(
        cluster_id,
        quorum::voters(state).len(),
        copies(model, state, &model.state.fenced(), replaced_by.is_some()),
    );
    // The operator has given up what `status` could rank, and not what turns up later.
    for copy in data.copies.iter_mut().filter(|_| restore.without_saving) {
        let end = pod_with(state, &copy.reservation_id)
            .and_then(|pod| copies::last_entry(model, pod));
        copy.is_expendable = end.is_some() || copy.reached == u64::MAX;
    }
    Some(ReplacedData {
        replaced_by,
        ..data
    })
}

/// The volumes that may have the current cluster's data.
pub(super) fn copies(
    model: &Assessment<'_>,
    state: &PersistedState,
    fenced: &[SlotName],
    is_for_backup: bool,
) -> Vec<DataCopy> {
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
            Some(DataCopy {
                is_voter: slot.votes(),
                reached,
                is_corrupt: model.readings(pod).is_some_and(Readings::is_corrupt),
                ..DataCopy::unreported(state.reservation_of(pod)?)
            })
        });
    copies.collect()
}

/// Enters the cluster that stops into the ledger, with each volume that may have its data.
pub(crate) fn record_stop(
    draft: &mut Draft<'_>,
    mut data: ReplacedData,
    restore: &Restore,
) {
    let (model, state) = (draft.model, &mut draft.state);
    // A retained volume of this cluster may have an entry of its own, and is unread again from now on.
    state
        .replaced_mut()
        .retain(|entry| entry.cluster_id != data.cluster_id);
    let of_members = state
        .slots()
        .values()
        .filter(|slot| slot.membership().member_id().is_some())
        .filter_map(|slot| slot.placement());
    // A removed member has nothing that the others lack, as long as enough of them are left.
    let is_complete = preview::safety_backup(model, &model.state.fenced())
        == preview::SafetyBackup::Complete;
    // Each voter has all that a superseded volume has, so one intact copy that is to be saved is enough.
    let is_intact =
        |copy: &DataCopy| copy.is_voter && !copy.is_corrupt && copy.reached != u64::MAX;
    let saves_voter = !restore.without_saving && data.copies.iter().any(is_intact);
    let former = state.abandoned().iter().filter(|former| {
        let is_member = state
            .slots()
            .names()
            .filter_map(|pod| state.ids_of(pod))
            .any(|ids| former.superseded.contains(&ids));
        let was_empty = state.fault_of_volume(&former.placement.reservation_id)
            == Some(VolumeFault::Missing);
        was_empty
            || match former.fate {
                Fate::Keep => is_member || !is_complete,
                // An operator can release it at any time, also after the others were lost unsaved.
                Fate::KeepForOperator => true,
                Fate::Superseded => !saves_voter && former.has_data_of(data.cluster_id),
                Fate::GiveBack => false,
            }
    });
    let unread: Vec<ReservationId> = of_members
        .chain(former.map(|former| &former.placement))
        .map(|placement| placement.reservation_id.clone())
        .filter(|id| data.copies.iter().all(|copy| copy.reservation_id != *id))
        .collect();
    for volume in &unread {
        state.step_entry(&mut data, LedgerInput::Unread(volume));
    }
    if !data.copies.is_empty() {
        state.replaced_mut().push(data);
    }
}

/// Why the data could not be saved after a stop: too many of its volumes get no new member that reads them.
pub(super) fn obstacle(model: &Assessment<'_>, fenced: &[SlotName]) -> Option<String> {
    let state = &model.state;
    let data = ReplacedData::new(
        state.cluster().reported_id()?,
        quorum::voters(state).len(),
        copies(model, state, fenced, true),
    );
    let pods = data
        .copies
        .iter()
        .filter_map(|it| pod_with(state, &it.reservation_id));
    let (read, unread): (Vec<SlotName>, Vec<SlotName>) = pods.partition(|pod| {
        !pod.is_leaving()
            && model.target.wants(*pod)
            && !state.slots()[*pod].is_held_paused()
    });
    let pod = unread
        .iter()
        .find(|pod| state.volume_fault(**pod).is_none())
        .filter(|_| read.len() < data.copies_to_read())?;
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

fn pod_with(state: &PersistedState, id: &ReservationId) -> Option<SlotName> {
    state
        .slots()
        .names()
        .find(|pod| state.reservation_of(*pod) == Some(id))
}

/// Takes in which data a volume keeps.
pub(super) fn note_kept(model: &mut Model, pod: SlotName, kept: &[KeptData]) {
    let state = &mut model.state;
    // A member that is being stopped has not set its own data aside.
    let is_stopping = state.cluster().phase() == MembersPhase::Stopping;
    let Some(id) = state.reservation_of(pod).filter(|_| !is_stopping).cloned() else {
        return;
    };
    state.clear_unread(&id, Clearance::Reported);
    // After the loss of the state store, only the volumes know of it.
    for cluster_id in kept.iter().map(|it| it.owner.cluster_id) {
        if state
            .replaced()
            .iter()
            .all(|it| it.cluster_id != cluster_id)
        {
            let volumes = state
                .slots()
                .names()
                .filter_map(|pod| state.reservation_of(pod));
            let data = ReplacedData::new(
                cluster_id,
                model.target.members.into(),
                volumes.map(DataCopy::unreported).collect(),
            );
            // The entries are in the order in which this scheduler has replaced their clusters.
            state.replaced_mut().insert(0, data);
        }
    }
    state.step_entries(|_| true, LedgerInput::Reported(&id, kept));
}

/// Takes in how an upload has ended. One that was given up releases nothing: newer copies may have turned up.
pub(crate) fn note_received(
    model: &mut Model,
    cluster_id: ClusterId,
    secret: &str,
    result: Result<(), String>,
) {
    let is_its = |data: &ReplacedData| data.cluster_id == cluster_id;
    let Some(position) = model.state.replaced().iter().position(is_its) else {
        return;
    };
    let (before, at) = (model.state.replaced()[position].releases.len(), model.clock);
    let input = match &result {
        Ok(()) => LedgerInput::Saved(secret),
        Err(why) => LedgerInput::NotSaved { secret, why, at },
    };
    model.state.step_entries(is_its, input);
    let data = &model.state.replaced()[position];
    // The copy of a fenced member turns up only after the source's position is forgotten.
    let mut former = model
        .state
        .restore()
        .into_iter()
        .flat_map(|restore| &restore.rollback_sources);
    let has_turned_up = data.replaced_by.is_none()
        && former.any(|source| source.identity.cluster_id == cluster_id);
    let end = |release: &Release| match release {
        Release::Through(_, end) | Release::Copy(KeptData { log_end: end, .. }) => {
            (end.term, end.index)
        }
    };
    let (earlier, added) = data.releases.split_at(before);
    let is_newer = added.iter().map(end).max() > earlier.iter().map(end).max();
    let is_saved = result.is_ok() && is_newer;
    // Whoever restores a cluster that is down wants its newest data, and no rollback.
    if let Some(restore) = model.state.restore()
        && is_saved
        && (data.is_reseeded()
            || has_turned_up
            || restore.rollback_sources.len() < data.read_quorum)
    {
        model.state.cluster_mut().note_newer_data_saved(at);
    }
}

/// `backup discard-kept-data`.
pub(crate) fn discard(state: &mut PersistedState) {
    state.step_entries(|data| !data.is_released, LedgerInput::Discarded);
}

/// The member whose data the cluster has formed from, until that restore is complete.
fn reseeded_from(state: &PersistedState) -> Option<SupersededIdentity> {
    let source = state.restore()?.member()?;
    (state.lifecycle() == Lifecycle::Joining).then_some(source.identity)
}

/// Lets a reseed release the copies that are no newer than its source.
pub(crate) fn record_reseed(state: &mut PersistedState) {
    let Some(source) = reseeded_from(state) else {
        return;
    };
    state.step_entries(
        |data| data.cluster_id == source.cluster_id,
        LedgerInput::Reseeded(source.member_id),
    );
}

/// The next step for all replaced data.
pub(crate) fn go_on(draft: &mut Draft<'_>) {
    forget_deleted(&mut draft.state);
    // One upload at a time, the newest data first.
    let uploads = draft
        .state
        .replaced()
        .iter()
        .position(|it| it.upload.is_some());
    let mut all = std::mem::take(draft.state.replaced_mut());
    if let Some(at) = uploads {
        follow_upload(draft, &mut all[at]);
    } else if may_upload(draft) {
        for data in all.iter_mut().filter(|data| data.is_released) {
            set_former_volumes_apart(draft, data);
        }
        for data in all.iter_mut().rev().filter(|it| !it.is_released) {
            begin_upload(draft, data);
            if data.upload.is_some() {
                break;
            }
        }
    }
    *draft.state.replaced_mut() = all;
    let is_deleted = draft.state.unsaved().next().is_none();
    if let Some(restore) = draft.state.restore()
        && restore.deletes_old
        && is_deleted
        && matches!(restore.source(), Some(RestoreSource::Backup { .. }))
    {
        draft.state.cluster_mut().set_rollback_sources(Vec::new());
    }
}

/// The last members' copies of this cluster are lost unsaved, so its former voters may have all that is left.
fn protect_former_volumes(state: &mut PersistedState, cluster: ClusterId) {
    let volumes: Vec<ReservationId> = state
        .abandoned()
        .iter()
        .filter(|former| former.fate != Fate::GiveBack && former.has_data_of(cluster))
        .map(|former| former.placement.reservation_id.clone())
        .collect();
    for volume in &volumes {
        state.mark_unread(volume);
    }
}

/// Forgets copies whose volume is gone, and data without copies.
fn forget_deleted(state: &mut PersistedState) {
    let mut all = std::mem::take(state.replaced_mut());
    for data in &mut all {
        for copy in data.copies.clone() {
            let current = state.slots().values().filter_map(|it| it.placement());
            let exists = current
                .chain(state.abandoned().iter().map(|it| &it.placement))
                .any(|it| {
                    it.reservation_id == copy.reservation_id
                        && it.stage != PlacementStage::GivenUp
                });
            if !exists {
                state.step_entry(data, LedgerInput::Lost(&copy.reservation_id));
            }
        }
    }
    // Until the next cluster has formed, an entry also tells which cluster was the last one.
    let is_formed = state.cluster().is_formed();
    for data in all.extract_if(.., |it| it.copies.is_empty() && is_formed) {
        if !data.is_released {
            protect_former_volumes(state, data.cluster_id);
        }
        let was_known =
            data.cluster_id != ClusterId::UNKNOWN && data.replaced_by.is_some();
        let was_to_be_saved = state.restore().is_some_and(|it| !it.without_saving);
        if was_to_be_saved && was_known && !data.is_released {
            let why = "the data from before the restore was not saved, and no volume has it any more";
            state.cluster_mut().note_error(why);
        }
    }
    *state.replaced_mut() = all;
}

/// Whether initial members may be unable to start before the old data is deleted.
fn waits_for_space(state: &PersistedState) -> bool {
    let mut members = state
        .slots()
        .values()
        .filter_map(|it| it.membership().enrolled());
    state.restore().is_some_and(|it| it.deletes_old)
        && matches!(state.restore_source(), Some(RestoreSource::Backup { .. }))
        && members.any(|it| !it.started)
}

/// Why initial members that wait for space will not get it.
pub(crate) fn why_no_space(state: &PersistedState) -> Option<String> {
    let data = state.unsaved().last().filter(|_| waits_for_space(state))?;
    // Expendable copies are discarded once each has had its turn.
    let failures = data.failures.in_a_row;
    let awaits_discard = data.uncovered().any(|copy| copy.is_expendable)
        && (failures as usize) < data.copies.len();
    let why = data
        .failures
        .last
        .as_ref()
        .filter(|_| failures >= ATTEMPTS_WHILE_DOWN && !awaits_discard)?;
    Some(format!(
        "the current data cannot be saved before it is deleted: {why}"
    ))
}

/// The released data that a pod's volume still keeps.
pub(super) fn released(
    state: &PersistedState,
    pod: SlotName,
) -> impl Iterator<Item = &ReplacedData> {
    let volume = state.reservation_of(pod);
    state
        .replaced()
        .iter()
        .filter(move |data| volume.is_some_and(|volume| data.is_released_on(volume)))
}

/// Whether a pod's executor has yet to say which unsaved data its volume has.
pub(super) fn awaits_report(state: &PersistedState, pod: SlotName) -> bool {
    let mut copies = state.replaced().iter().flat_map(|it| &it.copies);
    state
        .reservation_of(pod)
        .is_some_and(|id| state.is_unread(id))
        || copies.any(|it| {
            it.found.is_none() && Some(&it.reservation_id) == state.reservation_of(pod)
        })
}

/// The pod whose step of the plan stands for the first attempt to save the data, and how far that is.
/// After a failure the data counts as kept, and the plan does not wait for further attempts.
pub(super) fn first_attempt(model: &Model) -> Option<(SlotName, WaitingReason)> {
    let persisted = &model.state;
    let data = to_be_saved(persisted)
        .filter(|it| it.failures.in_a_row == 0)
        .last()?;
    let upload = data.upload.as_ref();
    let uploader = upload.and_then(|it| Some((pod_with(persisted, &it.from)?, it)));
    let progress = match uploader.map(|(pod, upload)| (pod, state(model, upload))) {
        None => "it is kept on the volumes until the members have reported it".to_owned(),
        Some((pod, Some(JobState::Transferring { percent }))) => {
            format!("{pod} has sent {percent}%")
        }
        Some((_, Some(JobState::Done))) => "storing and verifying the backup".to_owned(),
        Some((pod, _)) => format!("{pod} applies the WAL"),
    };
    let pod = uploader
        .map(|(pod, _)| pod.current())
        .filter(|pod| model.target.wants(*pod));
    let reason = waits!(
        SavingReplacedData,
        "saving the data from before the restore: {progress}"
    );
    Some((pod.unwrap_or(SlotName::of(0)), reason))
}

/// Unsaved data, but for that from which a reseed is just starting.
pub(super) fn to_be_saved(state: &PersistedState) -> impl Iterator<Item = &ReplacedData> {
    let on_volumes = state.unsaved().filter(|data| !data.copies.is_empty());
    on_volumes.filter(|data| {
        !is_source(state, data)
            || !data.releases.is_empty()
            || data.failures.last.is_some()
    })
}

/// Whether the current restore begins with a copy of this data.
pub(crate) fn is_source(state: &PersistedState, data: &ReplacedData) -> bool {
    let source = state.restore().and_then(Restore::member);
    source.is_some_and(|source| source.identity.cluster_id == data.cluster_id)
}
