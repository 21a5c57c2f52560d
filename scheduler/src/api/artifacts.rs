//! `/artifacts/<path of one launch>/<file>`: programs for Mesos' fetcher, and snapshots to and from executors.
//! Snapshots are encrypted, and so is what executors ask for ([`etcd_launch::sealed_snapshot`]).

use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use etcd_api::requests::artifacts::{FetchArtifact, UploadArtifact};
use etcd_launch::sealed_snapshot::{ARCHIVE_TYPE, PROOF_HEADER, STREAM_KEY_HEADER};
use etcd_planner::model::state::{Membership, RestoreSource, RestoreStage};
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;

use super::ApiState;
use super::refusal::Refusal;
use crate::adapters::artifacts::ARTIFACT_PATH;
use crate::api::Authorized;

use crate::controllers::backups::uploads::ExpectedUpload;
use crate::state::published::find_once_published;
use crate::state::task::spawn_detached;
use etcd_backup_service::Upload;

/// The backup that is being restored, if its snapshot is at this path. The path is valid until all
/// members that begin with it have started.
fn restored_at(state: &ApiState, path: &str) -> Option<String> {
    let published = state.published();
    let restore = published.state.restore()?;
    let source = match restore.stage {
        RestoreStage::Checking(_) if published.state.staging().is_some() => {
            state.restore_sources.candidate()?
        }
        _ => restore.source()?.clone(),
    };
    let RestoreSource::Backup {
        id, path: wanted, ..
    } = source
    else {
        return None;
    };
    let has_formed = published.state.cluster().is_formed();
    let mut pods = published.state.slots().values();
    let is_needed = published.state.staging().is_some() || pods.any(
        |pod| matches!(pod.membership(), Membership::InitialMember(enrolled) if !enrolled.started),
    );
    (wanted == path && (!has_formed || is_needed)).then_some(id)
}

/// The archive of the backup that is being restored or verified, encrypted for the executor that asks.
async fn backup(state: &ApiState, path: &str, file: &str) -> Option<Response> {
    let request = state.artifacts.key.decrypt_request(path, file)?;
    let path = format!("{ARTIFACT_PATH}{}", request.path);
    let find = || {
        restored_at(state, &path).or_else(|| Some(state.verification.served_at(&path)?.0))
    };
    find_once_published(&state.published, find).await?;
    let (id, tasks) = match restored_at(state, &path) {
        Some(id) => {
            let published = state.published();
            let launches = published
                .state
                .slots()
                .values()
                .filter_map(|it| it.running());
            (id, launches.map(|it| it.task_id.clone()).collect())
        }
        None => {
            let (id, task) = state.verification.served_at(&path)?;
            (id, vec![task])
        }
    };
    let key = request.recipient();
    if !state.artifacts.recipients.admit(&tasks, &key).await {
        tracing::warn!(
            id,
            "refused to send a backup: no task has announced the key of the request"
        );
        return None;
    }
    let opened = async {
        let manifest = state.backups.find_archive(&id).await?;
        let pieces = state.backups.read_archive(&manifest, 0).await?;
        Ok((manifest, pieces))
    };
    let (manifest, pieces) = match Box::pin(opened).await {
        Ok(found) => found,
        Err(why) => return Some(Refusal::Backup(why).into_response()),
    };
    tracing::info!(id = manifest.id, "sending a backup to an agent");
    let broadcaster = &state.artifacts.broadcaster;
    let (key, pieces) = broadcaster.subscribe(&request, tasks.len(), pieces).ok()?;
    let headers = [
        (header::CONTENT_TYPE.as_str(), ARCHIVE_TYPE),
        (STREAM_KEY_HEADER, &key),
    ];
    let proof = if state.backups.is_snapshot_checked(&manifest) {
        Some([(PROOF_HEADER, request.seal_proof().ok()?)])
    } else {
        None
    };
    Some((headers, proof, Body::from_stream(pieces)).into_response())
}

pub(crate) async fn fetch(
    Authorized(FetchArtifact { path, file }): Authorized<FetchArtifact>,
    State(state): State<ApiState>,
) -> Response {
    if let Some(response) = backup(&state, &path, &file).await {
        return response;
    }
    let Some(program) = state.artifacts.find(&path, &file, Instant::now()) else {
        // One answer for all cases, so that nobody can find valid paths by trying. The
        // path is a secret and is not logged.
        tracing::info!(file = ?file, "refused a fetch: its path is unknown or has expired");
        return Refusal::NoSuchProgram.into_response();
    };
    if !program.is_unchanged() {
        tracing::error!(
            program = %program.path().display(),
            "the binary was changed on disk after the scheduler started, and its \
             checksum no longer matches. Restart the scheduler."
        );
        return Refusal::ProgramChanged.into_response();
    }
    tracing::debug!(%file, bytes = program.bytes(), "sending a binary to an agent");
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, program.bytes().to_string()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    (headers, Body::from_stream(program.stream())).into_response()
}

/// Takes the database of a replaced cluster. The planner learns from the backups how that has ended, not from
/// the executor.
pub(crate) async fn receive(
    Authorized(UploadArtifact { path, file }): Authorized<UploadArtifact>,
    State(state): State<ApiState>,
    body: Body,
) -> Response {
    let Some(request) = state.artifacts.key.decrypt_request(&path, &file) else {
        return Refusal::NoSuchProgram.into_response();
    };
    let find = || ExpectedUpload::find(&state.published.borrow(), &request.path);
    let Some(expected) = find_once_published(&state.published, find).await else {
        return Refusal::NoSuchProgram.into_response();
    };
    let (sender, mut receiver) = mpsc::channel(1);
    let upload = Upload {
        data: stream::poll_fn(move |context| receiver.poll_recv(context)).boxed(),
        length: None,
    };
    let (backups, facts) = (Arc::clone(&state.backups), state.fact_sender.clone());
    let saving =
        spawn_detached(async move { expected.receive(upload, &backups, &facts).await });
    let (mut body, mut opening) = (
        body.into_data_stream(),
        state.artifacts.key.open_upload(&request),
    );
    while let Some(piece) = body.next().await {
        let piece = piece.map_err(|why| why.to_string());
        let piece = piece.and_then(|it| opening.open(&it).map_err(|why| why.to_string()));
        if sender.send(piece.map(Into::into)).await.is_err() {
            // The store's reason has to reach the planner before the executor reports a broken connection.
            let _ = saving.await;
            return StatusCode::SERVICE_UNAVAILABLE.into_response();
        }
    }
    if let Err(why) = opening.finish() {
        let _ = sender.send(Err(why.to_string())).await;
    }
    StatusCode::ACCEPTED.into_response()
}
