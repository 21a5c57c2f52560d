//! Begins the exports of retained volumes, and notices when they or their readers have failed.

use etcd_launch::volume_jobs::{Export, JobState};

use super::{enter, find, is_agent_listed, known_volumes, step};
use crate::copies::{READ_WITHIN, READER_ATTEMPTS};
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::inventory::Reader;
use crate::model::offer::ReservationId;
use crate::model::retained::{Input, VolumeBackup, VolumeState};
use crate::model::state::{Clearance, LedgerInput};
use crate::turn::draft::Draft;

/// The export that the reader of this volume has to do. The scheduler completes its URL.
pub(crate) fn job(draft: &mut Draft<'_>, volume: &ReservationId) -> Option<Export> {
    let VolumeState::Saving(saving) = draft.model.inventory.retained.get(volume)? else {
        return None;
    };
    if saving.export.is_some() {
        return saving.export.clone();
    }
    if saving.failures.retry_at > Some(draft.now()) || is_store_busy(draft) {
        return None;
    }
    // The data in place is listed last, and is the newest.
    let copy = *saving.pending.last()?;
    Some(Export {
        id: draft.now().0.to_string(),
        url: draft.names.next(),
        owner: copy.owner,
        copy: Some(copy),
    })
}

/// The scheduler stores one backup at a time, and would let a second upload time out.
fn is_store_busy(draft: &Draft<'_>) -> bool {
    let mut retained = draft.model.inventory.retained.values();
    let asks_for_export = |effect: &Effect| matches!(effect, Effect::AskVolume { request, .. } if request.export.is_some());
    retained.any(|state| state.export().is_some())
        || draft
            .state
            .replaced()
            .iter()
            .any(|data| data.upload.is_some())
        || draft.effects.iter().any(asks_for_export)
}

/// Notes the export that the reader of a volume has been asked for.
pub(crate) fn record_issued(model: &mut Model, volume: &ReservationId, export: &Export) {
    step(model, volume, Input::ExportBegan(export));
}

/// Takes in how an upload has ended.
pub(crate) fn record_upload(
    model: &mut Model,
    secret: &str,
    result: Result<VolumeBackup, String>,
) {
    for volume in known_volumes(model) {
        let (result, at) = (result.clone(), model.clock);
        step(model, &volume, Input::ExportEnded { secret, result, at });
    }
}

/// Forgets the volumes that are no longer retained, and ends the exports and saves that cannot succeed.
pub(crate) fn record_pass(model: &mut Model) {
    take_retained_volumes_out_of_ledger(model);
    for volume in known_volumes(model) {
        if find(model, &volume).is_none() || model.state.uninstall().is_some() {
            enter(model, &volume, VolumeState::Unread);
            continue;
        }
        if let Some(cause) = reader_failure(model, &volume) {
            step(model, &volume, Input::ReaderFailed(&cause));
        }
        if let Some((secret, cause)) = export_failure(model, &volume) {
            record_upload(model, &secret, Err(cause));
        }
        // A later restore marks every retained volume as unread, which changes nothing about a backup.
        if matches!(model.inventory.retained[&volume], VolumeState::Saved(_)) {
            model.state.clear_unread(&volume, Clearance::Saved);
        } else if model.state.is_unread(&volume) {
            step(model, &volume, Input::Doubted);
        }
    }
}

/// The ledger notes a save without the backup's ID, so nothing pins that backup. A retained volume needs one of its own.
fn take_retained_volumes_out_of_ledger(model: &mut Model) {
    let state = &mut model.state;
    let retained = state.kept_for_operator();
    let in_ledger: Vec<ReservationId> = retained
        .map(|former| former.placement.reservation_id.clone())
        .filter(|volume| {
            state
                .replaced()
                .iter()
                .any(|entry| entry.is_released_on(volume))
        })
        .collect();
    for volume in &in_ledger {
        state.step_entries(
            |entry| entry.is_released_on(volume),
            LedgerInput::Lost(volume),
        );
        state.mark_unread(volume);
    }
}

/// Why further attempts to get a reader need an operator first.
fn reader_failure(model: &Model, volume: &ReservationId) -> Option<String> {
    if !is_agent_listed(model, find(model, volume)?) {
        return Some("Mesos has lost its agent".to_owned());
    }
    let reader = model.inventory.readers.get(volume)?;
    if reader.failures.in_a_row >= READER_ATTEMPTS {
        return reader.failures.last.clone();
    }
    let waits_since = reader
        .wanted_since
        .max(reader.failures.retry_at.unwrap_or_default());
    if reader.task.is_none() && model.clock.since(waits_since) >= READ_WITHIN {
        return Some(
            "the agent does not offer the volume with its CPUs and memory".to_owned(),
        );
    }
    None
}

/// The secret of an export that has failed on the agent, and the cause.
fn export_failure(model: &Model, volume: &ReservationId) -> Option<(String, String)> {
    let export = model.inventory.retained.get(volume)?.export()?;
    let reader = model.inventory.readers.get(volume)?;
    let cause = match export_state(reader, export) {
        Some(JobState::Failed(cause) | JobState::NoCapacity(cause)) => cause.clone(),
        _ if reader.task.as_ref().is_some_and(|task| task.is_running) => return None,
        _ => {
            let end = reader.failures.last.as_deref().unwrap_or("it was stopped");
            format!("the task that exported it has ended: {end}")
        }
    };
    Some((export.url.clone(), cause))
}

/// What the reader has last said of an export.
pub(super) fn export_state<'r>(
    reader: &'r Reader,
    export: &Export,
) -> Option<&'r JobState> {
    let job = reader.report.as_ref()?.export.as_ref()?;
    (job.id == export.id).then_some(&job.state)
}
