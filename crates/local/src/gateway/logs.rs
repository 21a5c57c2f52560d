//! `/system/v1/logs`: the end of a file in a task's sandbox.

use std::collections::BTreeMap;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::Value;

use super::Gateway;

/// Mesos gives no more of a file at once.
const LONGEST_READ: u64 = 64 * 1024;
const LINES_AT_MOST: u64 = 10_000;
const LINES_USUAL: u64 = 10;

/// Answers the last lines. `skip=-N` says how many.
pub(super) async fn of_task(
    State(gateway): State<Gateway>,
    Path((task, file)): Path<(String, String)>,
    Query(query): Query<BTreeMap<String, String>>,
) -> Response {
    let lines = query.get("skip").and_then(|skip| skip.parse::<i64>().ok());
    let lines = lines
        .map_or(LINES_USUAL, i64::unsigned_abs)
        .min(LINES_AT_MOST);
    let text = match of_scheduler(&gateway, &task) {
        Some(text) => Some(text),
        None => of_mesos_task(&gateway, &task, &file).await,
    };
    let Some(text) = text else {
        return (StatusCode::NOT_FOUND, "There is no such task or file.\n")
            .into_response();
    };
    let all: Vec<&str> = text.lines().collect();
    let from = all
        .len()
        .saturating_sub(usize::try_from(lines).unwrap_or_default());
    let shown: String = all[from..].iter().map(|line| format!("{line}\n")).collect();
    shown.into_response()
}

/// The scheduler has one log for all that it says.
fn of_scheduler(gateway: &Gateway, task: &str) -> Option<String> {
    let mut services = gateway.services.all().into_iter();
    let service = services.find(|service| service.task_id() == task)?;
    let log = std::fs::read(gateway.layout.scheduler_log(service.id())).ok()?;
    Some(String::from_utf8_lossy(&log).into_owned())
}

async fn of_mesos_task(gateway: &Gateway, id: &str, file: &str) -> Option<String> {
    let state = gateway.mesos_state().await?;
    let frameworks = state["frameworks"].as_array()?.iter();
    let tasks = frameworks.flat_map(|framework| framework["tasks"].as_array());
    let task = tasks.flatten().find(|task| task["id"] == *id)?;
    let agent = gateway.agent(task["slave_id"].as_str()?).await?;
    let state = gateway.ask(format!("http://{agent}/state")).await?;
    let executors = state["frameworks"].as_array()?.iter();
    let executors = executors.flat_map(|framework| framework["executors"].as_array());
    let executor = executors
        .flatten()
        .find(|executor| executor["id"] == task["executor_id"])?;
    let directory = executor["directory"].as_str()?;
    let read = async |query: String| {
        let path = format!("http://{agent}/files/read?path={directory}/{file}&{query}");
        gateway.ask(path).await
    };
    // An offset of -1 asks for the size.
    let size = read("offset=-1".to_owned()).await?["offset"].as_u64()?;
    let offset = size.saturating_sub(LONGEST_READ);
    let end = read(format!("offset={offset}&length={}", size - offset)).await?;
    end.get("data").and_then(Value::as_str).map(str::to_owned)
}
