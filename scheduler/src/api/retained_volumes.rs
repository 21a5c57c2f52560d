//! The routes behind `backup create --retained`, which save a pod's retained volumes as backups and
//! report the result.

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use etcd_api::requests::agents::{ListRetainedVolumes, SaveRetainedVolumes};
use etcd_api::{Message, retained_volumes as api};
use etcd_conditions::Pod;
use etcd_planner::changes::volumes::save::{SaveError, SaveState};
use etcd_planner::status::volumes::Row;

use super::refusal::{Answer, Refusal, Refused};
use super::{ApiState, Authorized, answer, asking};
use crate::state::commands::{Actor, Command, CommandRefusal, Mode};

pub(super) async fn save(
    Authorized(SaveRetainedVolumes { pod, dry_run }): Authorized<SaveRetainedVolumes>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    // The pod may have been removed from the service, so only the syntax of its name is checked.
    let Pod(pod) = Pod::try_from(pod).map_err(Refused::bad_request)?;
    state.confirm_saved_volumes().await;
    let mode = if dry_run { Mode::DryRun } else { Mode::Run };
    let accepted =
        asking::send_without_probes(&state, actor, Command::SaveVolumes { pod }, mode)
            .await
            .map_err(refuse_save)?;
    let message = accepted.remarks.unwrap_or_default();
    Ok(answer::with_operation(
        answer::result(&Message { message }, dry_run),
        accepted.operation,
    ))
}

/// Converts the planner's refusal of a save into a plain-text error response.
fn refuse_save(refusal: Refusal) -> Refused {
    let error = match refusal {
        Refusal::Command(CommandRefusal::Save(error)) => error,
        Refusal::Command(CommandRefusal::Uninstalled) => SaveError::Uninstalling,
        other => return other.into(),
    };
    let status = match error {
        SaveError::NoVolume(_) => StatusCode::NOT_FOUND,
        _ => StatusCode::CONFLICT,
    };
    Refused::in_words(status, CommandRefusal::Save(error).to_string())
}

pub(super) async fn list(
    Authorized(ListRetainedVolumes { pod }): Authorized<ListRetainedVolumes>,
    State(state): State<ApiState>,
) -> Answer {
    let Pod(pod) = Pod::try_from(pod).map_err(Refused::bad_request)?;
    let current_volumes = || state.published.borrow().volumes.clone();
    // Listing the backup store is skipped while a save is in progress: the client is only polling
    // then, and does not act on the response yet.
    if !current_volumes()
        .iter()
        .any(|volume| volume.state.is_in_progress())
    {
        state.confirm_saved_volumes().await;
    }
    let volumes = current_volumes();
    let pod_volumes = volumes
        .iter()
        .filter(|row| row.slot.is_none() && row.volume.pod().slot() == pod);
    let list = api::RetainedVolumes {
        volumes: pod_volumes.map(describe).collect(),
    };
    // The client may rely on these backups, so first persist the backup service's state, which tells
    // the next scheduler where they are.
    state.backups.persist().await;
    Ok(answer::ok(&list))
}

fn describe(row: &Row) -> api::RetainedVolume {
    let state = match &row.state {
        SaveState::Unread => api::VolumeState::Unread,
        SaveState::Reading => api::VolumeState::Reading,
        SaveState::Empty => api::VolumeState::Empty,
        SaveState::Saving => api::VolumeState::Saving,
        SaveState::Saved(_) => api::VolumeState::Saved,
        SaveState::Failed(_) | SaveState::BackupLost(_) => api::VolumeState::Failed,
        SaveState::Released => api::VolumeState::Released,
    };
    let mut backups = Vec::new();
    if let SaveState::Saved(saved) = &row.state {
        backups.extend(saved.iter().map(|backup| api::VolumeBackup {
            id: backup.id.clone(),
            is_database_only: backup.is_database_only,
        }));
    }
    api::RetainedVolume {
        host: row.volume.placement().hostname.0.clone(),
        reservation_id: row.volume.id().0.clone(),
        state,
        detail: row.detail.clone(),
        backups,
    }
}
