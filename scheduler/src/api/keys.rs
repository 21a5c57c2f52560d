//! The routes for the keys in backups and in the cluster: listing, diff, history, usage, and the
//! restore of a prefix.
//!
//! Reading a large database takes a while. So these responses are streamed as JSON lines, with a
//! line each second that reports what the request is waiting for. The work is cancelled when the
//! client disconnects.

use std::io;
use std::pin::pin;

use std::time::Duration;

use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use etcd_api::keys::{KeyLine, NDJSON_MEDIA_TYPE, NOW, PartialRestore, PrefixOrder};
use etcd_api::requests::keys::{
    DiffBackup, GetBackupKey, GetKeyHistory, GetUsage, ListBackupKeys,
};
use etcd_api::requests::restores::{GetPartialRestore, RestoreKeys, StopPartialRestore};
use etcd_keys::ReadFilter;
use etcd_keys::key_listing::{self, LineSink};
use futures_util::stream;
use tokio::sync::mpsc;
use tracing::info;

use super::refusal::{Answer, Refused};
use super::routes::Routes;
use super::snapshot::NO_BUFFERING;
use super::{ApiState, Authorized, answer};
use crate::state::commands::Actor;
use crate::state::task::spawn_detached;
use etcd_backup_service::Job;
use etcd_backup_service::{BackupError, KeyspaceError, spawn_thread};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Output lines are buffered until they reach this number of bytes, and then sent together.
const SEND_BUFFER_BYTES: usize = 64 << 10;

pub(crate) fn routes() -> Routes {
    Routes::new()
        .add(list_keys)
        .add(get_key)
        .add(diff)
        .add(history)
        .add(usage)
        .add(restore)
        .add(show_prefix_restore)
        .add(stop_prefix_restore)
}

/// Sends the JSON lines of a streamed response to the client.
#[derive(Clone)]
struct LineSender {
    sender: mpsc::Sender<Vec<u8>>,
    job: Job,
}

fn append_json_line(text: &mut Vec<u8>, line: &KeyLine) {
    // Serializing plain data into a `Vec` cannot fail.
    let _ = serde_json::to_writer(&mut *text, line);
    text.push(b'\n');
}

impl LineSender {
    async fn send(&self, line: KeyLine) {
        let mut text = Vec::new();
        append_json_line(&mut text, &line);
        // Sending fails only if the client has disconnected.
        let _ = self.sender.send(text).await;
    }

    /// Runs `produce` on a separate thread, and sends each line that it produces, as fast as the
    /// client reads them.
    async fn send_all(
        self,
        produce: impl FnOnce(LineSink<'_>) -> io::Result<()> + Send + 'static,
    ) -> Result<(), KeyspaceError> {
        spawn_thread(move || {
            let send = |text| self.sender.blocking_send(text).map_err(io::Error::other);
            let mut text = Vec::new();
            produce(&mut |line| {
                append_json_line(&mut text, &line);
                match text.len() < SEND_BUFFER_BYTES {
                    true => Ok(()),
                    false => send(std::mem::take(&mut text)),
                }
            })?;
            Ok(send(text)?)
        })
        .await
    }

    /// Sends a line each second that reports what the job is waiting for. Returns when the client
    /// disconnects.
    async fn send_progress(&self) {
        while tokio::time::timeout(PROGRESS_INTERVAL, self.sender.closed())
            .await
            .is_err()
        {
            self.send(KeyLine::Waiting(self.job.step())).await;
        }
    }
}

/// Returns a response that starts immediately and streams the lines that `work` sends. The last
/// line reports the success or the error of `work`.
fn stream_lines<Work>(work: impl FnOnce(LineSender) -> Work) -> Response
where
    Work: Future<Output = Result<(), KeyspaceError>> + Send + 'static,
{
    let (sender, mut receiver) = mpsc::channel(1);
    let job = Job::default();
    let lines = LineSender { sender, job };
    let work = Box::pin(work(lines.clone()));
    spawn_detached(async move {
        let last = tokio::select! {
            ended = work => match ended {
                Ok(()) => KeyLine::End {},
                Err(why) => KeyLine::Failed(why.to_string()),
            },
            () = lines.send_progress() => return,
        };
        lines.send(last).await;
    });
    let body = stream::poll_fn(move |context| {
        receiver.poll_recv(context).map(|it| it.map(io::Result::Ok))
    });
    let headers = [
        (header::CONTENT_TYPE, NDJSON_MEDIA_TYPE),
        (header::CACHE_CONTROL, "no-store"),
        (NO_BUFFERING, "no"),
    ];
    (headers, Body::from_stream(body)).into_response()
}

/// Resolves `id`, which may be `latest`, to the ID of a complete backup.
async fn resolve_complete_backup(
    state: &ApiState,
    id: &str,
) -> Result<String, BackupError> {
    let backup = state.backups.show(id).await?;
    if backup.content.is_none() {
        return Err(BackupError::Unknown(id.to_owned()));
    }
    Ok(backup.id)
}

async fn list_keys(
    Authorized(request): Authorized<ListBackupKeys>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    let filter = ReadFilter::for_prefix_or_key(
        &request.prefix.unwrap_or_default(),
        None,
        request.values,
    );
    list_or_diff(state, actor, &request.id, None, filter, request.limit).await
}

async fn get_key(
    Authorized(request): Authorized<GetBackupKey>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    let filter = ReadFilter::for_prefix_or_key("", Some(&request.key), false);
    list_or_diff(state, actor, &request.id, None, filter, None).await
}

async fn diff(
    Authorized(request): Authorized<DiffBackup>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    let filter = ReadFilter::for_prefix_or_key(
        &request.prefix.unwrap_or_default(),
        None,
        request.values,
    );
    list_or_diff(
        state,
        actor,
        &request.id,
        Some(&request.other),
        filter,
        request.limit,
    )
    .await
}

/// Lists the keys of a backup, or their differences from `other`.
async fn list_or_diff(
    state: ApiState,
    actor: Actor,
    id: &str,
    other: Option<&str>,
    filter: ReadFilter,
    limit: Option<u64>,
) -> Answer {
    let id = resolve_complete_backup(&state, id).await?;
    let other = match other {
        Some(other) if other != NOW => {
            Some(resolve_complete_backup(&state, other).await?)
        }
        other => other.map(str::to_owned),
    };
    let limit = limit.unwrap_or(u64::MAX);
    info!(by = %actor, id, other, with_values = filter.keeps_values, "showing keys");
    Ok(stream_lines(async move |lines| {
        let (backups, job) = (&state.backups, &lines.job);
        let first = backups.backup_keys(&id, &filter, job).await?;
        let second = match other.as_deref() {
            None => None,
            Some(NOW) => Some(backups.current_keys(&filter, job).await?),
            Some(id) => Some(backups.backup_keys(id, &filter, job).await?),
        };
        let sending = lines.send_all(move |emit| match second {
            None => key_listing::list_keys(&first, limit, emit),
            Some(second) => key_listing::diff(&first, &second, limit, emit),
        });
        sending.await
    }))
}

async fn history(
    Authorized(request): Authorized<GetKeyHistory>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    if !request.prefix && request.key.is_empty() {
        return Err(Refused::bad_request("key must be given"));
    }
    let filter = ReadFilter {
        is_exact: !request.prefix,
        ..ReadFilter::for_prefix_or_key(&request.key, None, request.values)
    };
    let since_ms = request.since_ms.unwrap_or_default();
    let mut remaining = request.limit;
    info!(by = %actor, with_values = filter.keeps_values, "showing the history of keys");
    Ok(stream_lines(async move |lines| {
        let (sender, mut receiver) = mpsc::channel(1);
        let read = state
            .backups
            .key_history(&filter, since_ms, &lines.job, sender);
        let send = async {
            while remaining > 0
                && let Some(line) = receiver.recv().await
            {
                remaining -= u64::from(matches!(line, KeyLine::History(_)));
                lines.send(line).await;
            }
        };
        // Once the limit is reached, the read is cancelled, so that older segments of the
        // continuous backup are not read.
        let mut send = pin!(send);
        let read = tokio::select! {
            biased;
            read = read => read,
            () = &mut send => return Ok(()),
        };
        send.await;
        Ok(read?)
    }))
}

async fn usage(
    Authorized(request): Authorized<GetUsage>,
    State(state): State<ApiState>,
) -> Answer {
    state.require_not_stopped()?;
    let depth = request
        .depth
        .try_into()
        .map_err(|_| Refused::bad_request("depth is too large"))?;
    Ok(stream_lines(async move |lines| {
        let usage = state.backups.usage(
            request.prefix.as_deref().unwrap_or_default(),
            depth,
            &lines.job,
        );
        lines.send(KeyLine::Usage(usage.await?)).await;
        Ok(())
    }))
}

async fn restore(
    Authorized(request): Authorized<RestoreKeys>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    state.require_not_stopped()?;
    // An empty prefix is refused, so that an unset variable in a script cannot restore all keys.
    let prefixes = &request.prefix;
    if prefixes.iter().any(String::is_empty) || prefixes.is_empty() != request.all_keys {
        return Err(Refused::bad_request(
            "prefix must be given, or else all_keys=true",
        ));
    }
    if request.only_missing && request.delete_new {
        return Err(Refused::bad_request("only_missing excludes delete_new"));
    }
    if request.with_leased && request.skip_leased {
        return Err(Refused::bad_request("with_leased excludes skip_leased"));
    }
    // The prefixes are stored and displayed, so control characters in them are escaped.
    let mut prefixes = prefixes
        .iter()
        .map(|prefix| etcd_keys::text::escape_bytes(&etcd_keys::text::unescape(prefix)));
    let revision = match request.revision.map(i64::try_from) {
        Some(Ok(revision @ 1..)) => revision,
        None if request.dry_run => 0,
        _ => return Err(Refused::bad_request("revision must be that of a dry run")),
    };
    let cluster_id = request.cluster_id.clone();
    let with_leased = request.includes_leased_keys();
    let order = PrefixOrder {
        backup: resolve_complete_backup(&state, &request.backup).await?,
        prefix: prefixes.next().unwrap_or_default(),
        more_prefixes: prefixes.collect(),
        only_missing: request.only_missing,
        with_leased,
        skip_leased: request.skip_leased,
        overwrite_leased: request.overwrite_leased,
        delete_new: request.delete_new,
        drop_ended_leases: with_leased && request.drop_ended_leases,
        cluster_id: cluster_id.unwrap_or_else(|| state.published().cluster_id()),
        revision,
    };
    if request.dry_run {
        return Ok(stream_lines(async move |lines| {
            let preview = state
                .backups
                .preview_prefix_restore(order, &lines.job)
                .await?;
            lines.send(KeyLine::Preview(preview)).await;
            Ok(())
        }));
    }
    // Run in a detached task, so that a restore that has been stored also starts if the client
    // disconnects.
    let started_restore = spawn_detached(async move {
        let started_restore = state
            .backups
            .begin_prefix_restore(order, &actor.to_string())
            .await?;
        let request = format!("restore keys of backup {}", started_restore.order.backup);
        let response = answer::json(StatusCode::ACCEPTED, &started_restore);
        Ok(super::jobs::track_prefix_restore(
            &state,
            actor,
            request,
            started_restore.begun_at_ms,
            response,
        )
        .await)
    });
    started_restore.await.map_err(|_| BackupError::Crashed)?
}

fn newest_prefix_restore(state: &ApiState) -> Result<PartialRestore, KeyspaceError> {
    state
        .backups
        .facts()
        .prefix_restore
        .ok_or(KeyspaceError::NoRestore)
}

async fn show_prefix_restore(
    _: Authorized<GetPartialRestore>,
    State(state): State<ApiState>,
) -> Answer {
    Ok(answer::ok(&newest_prefix_restore(&state)?))
}

async fn stop_prefix_restore(
    Authorized(StopPartialRestore { dry_run }): Authorized<StopPartialRestore>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    if dry_run {
        return Ok(answer::result(&newest_prefix_restore(&state)?, true));
    }
    let stopped = state
        .backups
        .stop_prefix_restore(&actor.to_string())
        .await?;
    let request = "stop the partial restore".to_owned();
    Ok(super::jobs::record_completed(&state, actor, request, answer::ok(&stopped)).await)
}
