//! Finds out which file the Mesos fetcher failed to download for a launch.
//!
//! The task status reports only that the fetcher has failed. The fetcher's log in the sandbox has
//! the URL and the cause, and the URL identifies the option that is wrong. The log can only be read
//! after the status has arrived, so the result is used to describe the pod's next failure.

use std::collections::BTreeMap;

use etcd_config::{HIDDEN, hide_url_secrets};
use etcd_launch::SlotName;
use etcd_planner::Target;
use etcd_planner::model::offer::TaskId;
use etcd_planner::model::state::TargetId;
use mesos_v1::OperatorClient;
use tokio::sync::watch;

use super::log_lines::LogWriter;
use super::logs::LogReader;
use crate::state::published::PublishedReceiver;

/// The text that Mesos puts into the task status (`FetcherProcess::run`), and in front of the URL
/// in the fetcher's log (`main` of `launcher/fetcher.cpp`).
pub(crate) const FETCH_FAILED_MESSAGE: &str = "Failed to fetch";

/// How many lines at the end of the log are searched. The error is the fetcher's last output, but
/// the agent may append a few lines.
const SEARCHED_LINE_COUNT: usize = 10;

/// For each pod, the target (configuration) of its last launch whose fetch failed, and a
/// description of the error.
pub(crate) type FetchErrors = BTreeMap<SlotName, (TargetId, String)>;

/// Reads the fetcher's log of each launch whose fetch has failed, and publishes the cause in
/// `errors`. Runs until the event loop ends.
pub(crate) async fn watch_fetches(
    master: &OperatorClient,
    mut published: PublishedReceiver,
    errors: &watch::Sender<FetchErrors>,
) {
    let mut examined: BTreeMap<SlotName, TaskId> = BTreeMap::new();
    while published.changed().await.is_ok() {
        let published = published.borrow_and_update().clone();
        for (pod, slot) in published.state.slots().iter() {
            let Some(launch) = slot.launch() else {
                continue;
            };
            let end = launch.end.as_ref();
            let has_fetch_failed =
                end.is_some_and(|end| end.why.contains(FETCH_FAILED_MESSAGE));
            if !has_fetch_failed {
                continue;
            }
            let last_examined = examined.insert(pod, launch.task_id.clone());
            if last_examined.as_ref() == Some(&launch.task_id) {
                continue;
            }
            let reader = LogReader {
                master,
                published: &published,
                pod,
                writer: LogWriter::Executor,
            };
            let lines = reader
                .last_lines(SEARCHED_LINE_COUNT)
                .await
                .unwrap_or_default();
            let error = describe(&lines, &published.target);
            errors.send_modify(|errors| {
                errors.remove(&pod);
                errors.extend(error.map(|error| (pod, (launch.target.clone(), error))));
            });
        }
    }
}

/// Finds the fetcher's error in the log, and describes it with the option that supplied the URL.
/// Passwords, signatures and secret paths have already been redacted from `lines`.
fn describe(lines: &[String], target: &Target) -> Option<String> {
    let start = format!("{FETCH_FAILED_MESSAGE} '");
    let (url, cause) = lines
        .iter()
        .rev()
        .find_map(|line| line.split_once(&start)?.1.split_once("': "))?;
    let binaries = &target.program;
    let executor = binaries.executor.as_ref();
    let sources = [
        (
            "etcd.uri",
            binaries.archive.as_ref().map(|archive| &archive.uri),
        ),
        (
            "scheduler.executor_uri",
            executor.and_then(|executor| executor.uri.as_ref()),
        ),
        ("backup.restore_from", target.snapshot_to_fetch()),
    ];
    let option = sources
        .into_iter()
        .find(|(_, uri)| uri.is_some_and(|uri| hide_url_secrets(uri) == url))
        .map(|(option, _)| option);
    let option = match option {
        Some(option) => option,
        None if url == HIDDEN => "backup.restore_from",
        None => "scheduler.advertise_url",
    };
    Some(format!(
        "{FETCH_FAILED_MESSAGE} {url}, of the option {option}: {cause}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[test]
    fn the_url_in_the_fetchers_log_names_the_option() {
        let mut target = samples::target();
        target.restore_from = Some("https://example.org/etcd.db?signature=1".into());
        for (url, option) in [
            (HIDDEN, "backup.restore_from"),
            (
                "http://10.0.0.1:8080/artifacts/etcd",
                "scheduler.advertise_url",
            ),
        ] {
            let lines = [
                format!("I0104 10:00:00.1 7 fetcher.cpp:459] Fetching URI '{url}'"),
                format!(
                    "E0104 10:00:00.2 7 fetcher.cpp:613] EXIT with status 1: Failed to fetch '{url}': no route"
                ),
            ];
            let expected =
                format!("Failed to fetch {url}, of the option {option}: no route");
            assert_eq!(describe(&lines, &target), Some(expected));
            assert_eq!(describe(&lines[..1], &target), None);
        }
    }
}
