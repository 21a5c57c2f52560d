//! `/v1/pod/{pod}/logs`: the log of a pod's etcd or executor, read from its agent.

use std::time::Duration;

use axum::extract::State;
use etcd_api::logs::Log;
use etcd_api::requests::pods::GetPodLog;

use super::pods::known_pod;
use super::refusal::Answer;
use super::{ApiState, Authorized, answer};
use crate::adapters::mesos::log_lines::LogWriter;
use crate::adapters::mesos::logs::{LogError, LogReader, LogStart};

/// The number of log lines that are returned if the request does not specify one.
const DEFAULT_LINES: usize = 100;

/// The number of log lines that the web UI shows for a pod.
const WEB_UI_LINES: usize = 20;
const WEB_UI_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn show(
    Authorized(request): Authorized<GetPodLog>,
    State(state): State<ApiState>,
) -> Answer {
    let published = state.published();
    let pod = known_pod(&published, &request.pod)?;
    let start = match request.after {
        Some(cursor) => LogStart::After(cursor.parse()?),
        None => LogStart::Last(request.lines.map_or(DEFAULT_LINES, |lines| {
            lines.try_into().unwrap_or(usize::MAX)
        })),
    };
    let writer = match request.executor {
        true => LogWriter::Executor,
        false => LogWriter::Etcd,
    };
    let master = state.master.get().ok_or(LogError::AgentsNotListed)?;
    let reader = LogReader {
        master,
        published: &published,
        pod,
        writer,
    };
    let part = reader.read(start).await?;
    Ok(answer::ok(&Log {
        pod: pod.to_string(),
        host: part.host.0,
        lines: part.lines,
        next: part.next.to_string(),
        more: part.has_more,
        restarted: part.restarted,
    }))
}

/// Returns the last lines of a pod's etcd log for the web UI, or a message that explains why they
/// are unavailable.
pub(crate) async fn last_lines_for_web_ui(
    state: &ApiState,
    pod: &str,
) -> Result<Vec<String>, String> {
    let published = state.published();
    let pod = known_pod(&published, pod).ok();
    let Some((pod, master)) = pod.zip(state.master.get()) else {
        return Err(LogError::AgentsNotListed.to_string());
    };
    let reader = LogReader {
        master,
        published: &published,
        pod,
        writer: LogWriter::Etcd,
    };
    match tokio::time::timeout(WEB_UI_TIMEOUT, reader.last_lines(WEB_UI_LINES)).await {
        Ok(lines) => lines.map_err(|why| why.to_string()),
        Err(_) => Err(reader.timeout_error(WEB_UI_TIMEOUT).to_string()),
    }
}
