//! The exporter: makes executors upload unsaved copies of the data as backups, one at a time.
//!
//! Data that a restore has set aside is saved automatically, by the executor of the slot that has
//! the volume. A volume that its pod has left is saved by a reader task, and only when an operator
//! asks, because no member can start from that data afterwards.

use std::time::Duration;

use etcd_launch::SlotName;
use etcd_launch::volume_jobs::{self, JobState, KeptData};

use super::save;
use crate::changes::restore::{jobs, saving};
use crate::model::Model;
use crate::model::offer::ReservationId;
use crate::model::state::{
    DataCopy, Export, Listing, MembersPhase, Owner, PersistedState, ReplacedCluster,
    Upload, Volume, VolumeBackup,
};
use crate::reconcile::draft::Draft;

/// How long the exporter waits for executors' reports, which normally arrive within seconds of a
/// launch. After that, it works with the copies that are known.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

/// Monitors the current upload, or starts the next one if there is none.
pub(crate) fn advance(draft: &mut Draft<'_>) {
    if draft.state.export().is_some() {
        return monitor_upload(draft);
    }
    if let Some((volume, copy)) =
        next_replaced_copy(draft).or_else(|| next_requested_copy(draft))
    {
        let upload = Upload {
            secret: draft.names.next(),
            since: draft.now(),
        };
        draft.state.begin_upload(&volume, copy, upload);
    }
}

/// Returns the upload job for the executor on this volume, if there is one. Its `url` holds only
/// the secret, which the scheduler expands to a full URL.
pub(crate) fn job(
    state: &PersistedState,
    volume: &ReservationId,
) -> Option<volume_jobs::Export> {
    let export = state
        .export()
        .filter(|export| export.volume.id() == volume)?;
    Some(volume_jobs::Export {
        id: job_id(export.upload),
        url: export.upload.secret.clone(),
        owner: export.copy.owner,
        copy: Some(export.copy),
    })
}

fn job_id(upload: &Upload) -> String {
    upload.since.0.to_string()
}

/// Returns the state of an upload as its executor last reported it.
pub(crate) fn progress<'m>(model: &'m Model, export: Export<'_>) -> Option<&'m JobState> {
    let job = match model.state.slot_with_reservation(export.volume.id()) {
        Some(pod) => jobs::latest_report(model, pod)?.export.as_ref()?,
        None => model
            .inventory
            .readers
            .get(export.volume.id())?
            .export
            .as_ref()?,
    };
    (job.id == job_id(export.upload)).then_some(&job.state)
}

/// Records whether the scheduler could store an uploaded copy as a backup.
pub(crate) fn record_result(
    model: &mut Model,
    secret: &str,
    result: Result<VolumeBackup, String>,
) {
    let Some(export) = model.state.export_with_secret(secret) else {
        return;
    };
    let has_newer_data = *export.volume.owner() == Owner::Slot
        && saving::has_newer_data(&model.state, export.copy);
    if let Ok(backup) = &result {
        model.inventory.known_backups.record_upload(&backup.id);
        if has_newer_data {
            model.state.cluster_mut().note_newer_data_saved(model.clock);
        }
    }
    let result = result.as_ref().cloned().map_err(String::as_str);
    model.state.end_upload(secret, result, model.clock);
}

fn monitor_upload(draft: &mut Draft<'_>) {
    let Some(export) = draft.state.export() else {
        return;
    };
    // The upload began before this scheduler subscribed, so its URL points to an earlier scheduler.
    if draft
        .model
        .session()
        .is_some_and(|session| session.since > export.upload.since)
    {
        return draft.state.cancel_upload();
    }
    if let Some(why) = upload_failure(draft, export) {
        let (secret, now) = (export.upload.secret.clone(), draft.now());
        draft.state.end_upload(&secret, Err(&why), now);
    }
}

/// Returns why the upload has failed on the executor's side, or `None` if it may still succeed.
fn upload_failure(draft: &Draft<'_>, export: Export<'_>) -> Option<String> {
    let error = match progress(draft.model, export) {
        Some(JobState::Failed(why) | JobState::NoCapacity(why)) => Some(why.clone()),
        _ => None,
    };
    if let Some(pod) = running_pod(draft, export.volume) {
        let is_silent =
            jobs::silence_duration(draft, pod, export.upload.since) >= REPORT_TIMEOUT;
        return match error {
            Some(why) => Some(format!("{pod}: {why}")),
            None => is_silent.then(|| format!("the executor of {pod} does not answer")),
        };
    }
    let reader = draft.model.inventory.readers.get(export.volume.id());
    let reader = match reader {
        Some(reader) if export.volume.contents().is_being_saved() => reader,
        _ => {
            return Some(
                "the task that uploaded it has ended or is unreachable".to_owned(),
            );
        }
    };
    if error.is_some() || reader.is_running() {
        return error;
    }
    let end = reader.failures.last.as_deref().unwrap_or("it was stopped");
    Some(format!("the task that exported it has ended: {end}"))
}

/// The slot whose executor can read this volume now.
fn running_pod(draft: &Draft<'_>, volume: &Volume) -> Option<SlotName> {
    let pod = draft.state.slot_with_reservation(volume.id())?;
    let launch = draft.slot(pod).running()?;
    (!launch.paused && draft.is_reachable(pod)).then_some(pod)
}

/// Returns the next copy to upload from a retained volume that an operator has asked to save.
fn next_requested_copy(draft: &Draft<'_>) -> Option<(ReservationId, KeptData)> {
    draft.state.left_volumes().iter().find_map(|volume| {
        let Listing::Listed(failures) = &volume.contents().listing else {
            return None;
        };
        let reader = draft.model.inventory.readers.get(volume.id())?;
        if !reader.is_running() || failures.retry_at > Some(draft.now()) {
            return None;
        }
        // Take the last unsaved copy first: the volume's live data directory is listed last, and is
        // the newest.
        let copy = volume
            .contents()
            .copies
            .iter()
            .rfind(|copy| copy.is_unsaved())?;
        Some((volume.id().clone(), copy.found?))
    })
}

/// Returns the next copy to upload among those that restores have set aside, starting with the most
/// recently replaced cluster.
fn next_replaced_copy(draft: &mut Draft<'_>) -> Option<(ReservationId, KeptData)> {
    if draft.state.replaced_clusters().is_empty() || !may_save_replaced(draft) {
        return None;
    }
    reopen_copies_without_successor(draft);
    let unsaved: Vec<ReplacedCluster> = draft.state.unsaved_clusters().cloned().collect();
    unsaved
        .iter()
        .rev()
        .find_map(|replaced| next_copy_of_cluster(draft, replaced))
}

/// Whether the data that a restore has replaced may be uploaded now. An upload would slow the start
/// of the new members, so it is postponed unless they need the old data's disk space.
fn may_save_replaced(draft: &Draft<'_>) -> bool {
    let state = &draft.state;
    match state.cluster().phase() {
        MembersPhase::Formed => {
            let age = state
                .cluster()
                .since()
                .map(|since| draft.now().since(since));
            state.staging().is_none()
                && (!state.is_restoring() || age >= Some(REPORT_TIMEOUT))
        }
        MembersPhase::Forming => saving::waits_for_space(state),
        MembersPhase::Absent | MembersPhase::Stopping => false,
    }
}

/// Marks a copy as unsaved again if the backup or cluster that had its writes was lost before the
/// executor deleted the copy.
fn reopen_copies_without_successor(draft: &mut Draft<'_>) {
    let mut lost = Vec::new();
    for volume in draft
        .state
        .volumes()
        .filter(|volume| running_pod(draft, volume).is_some())
    {
        for copy in &volume.contents().copies {
            if save::has_lost_successor(draft.model, copy) {
                lost.extend(copy.found.map(|kept| (volume.id().clone(), kept)));
            }
        }
    }
    for (volume, kept) in lost {
        draft.state.record_lost_successor(&volume, kept);
    }
}

fn next_copy_of_cluster(
    draft: &mut Draft<'_>,
    replaced: &ReplacedCluster,
) -> Option<(ReservationId, KeptData)> {
    let now = draft.now();
    if let Some(at) = replaced.failures.retry_at.filter(|at| *at > now) {
        draft.wake_at(at);
        return None;
    }
    let copies = draft.state.copies_of(replaced);
    let expects_more_reports = may_get_more_reports(draft);
    let is_readable = |volume: &Volume| running_pod(draft, volume).is_some();
    if expects_more_reports
        && copies
            .iter()
            .any(|(volume, copy)| copy.found.is_none() && is_readable(volume))
    {
        return None;
    }

    let mut sources = copies.safety_backup_sources();
    // The first safety backup must come from a complete copy, because operators will assume that it
    // has all acknowledged writes.
    sources.retain(|(volume, copy)| {
        is_readable(volume) && (replaced.secured.is_some() || copies.is_complete(copy))
    });
    let is_intact = |(_, copy): &(&Volume, &DataCopy)| !copy.origin.is_corrupt;
    if sources.iter().any(is_intact) {
        sources.retain(is_intact);
    }
    // Rotate through the copies after each failure, since the copy itself may have been the cause.
    if let Some(position) =
        (replaced.failures.in_a_row as usize).checked_rem(sources.len())
    {
        let (volume, copy) = sources[position];
        return Some((volume.id().clone(), copy.found?));
    }

    if expects_more_reports {
        return None;
    }
    if copies
        .iter()
        .any(|(volume, _)| *volume.owner() != Owner::Slot)
    {
        draft.state.skip_left_volumes(replaced.cluster_id);
        draft.wake_in(Duration::from_secs(1));
    } else {
        draft.state.record_failure(
            replaced.cluster_id,
            "no running pod is known to have all of it",
            now,
        );
    }
    None
}

/// Whether executors may still report further copies. The wait restarts when a member joins late,
/// because it may report a copy that was unknown, and only then are the other executors asked.
fn may_get_more_reports(draft: &Draft<'_>) -> bool {
    let slots = draft.state.slots().values();
    let steady = slots
        .filter(|slot| slot.failures().in_a_row == 0 && slot.update_attempt().is_none());
    let joined =
        steady.filter_map(|slot| slot.running().filter(|launch| !launch.follows_stop));
    let since = [
        draft.state.cluster().since(),
        draft.model.session().map(|session| session.since),
        joined.map(|launch| launch.issued).max(),
    ];
    let since = since.into_iter().flatten().max();
    since.is_none_or(|since| draft.now().since(since) < REPORT_TIMEOUT)
}
