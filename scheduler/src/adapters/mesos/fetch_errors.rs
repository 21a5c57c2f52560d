//! Finds out which file Mesos' fetcher could not get for a launch.
//!
//! The task's status says only that the fetcher has failed. Its log in the sandbox has the URL and the cause, and the
//! URL tells the option. The log is read after the status, so the result describes the pod's next failure.

use std::collections::BTreeMap;

use etcd_config::{HIDDEN, hide_url_secrets};
use etcd_launch::SlotName;
use etcd_planner::Target;
use etcd_planner::model::offer::TaskId;
use etcd_planner::model::state::TargetId;
use mesos_v1::OperatorClient;
use tokio::sync::watch;

use super::log_lines::Writer;
use super::logs::Reader;
use crate::state::published::PublishedReceiver;

/// In the status (`FetcherProcess::run`), and before the URL in the log (`main` of `launcher/fetcher.cpp`).
pub(crate) const FETCH_FAILED: &str = "Failed to fetch";

/// The fetcher exits with its error, and the agent may add a few lines.
const LAST_LINES: usize = 10;

/// For each pod, what its last failed fetch was about, and under which options.
pub(crate) type FetchErrors = BTreeMap<SlotName, (TargetId, String)>;

/// Runs until the event loop ends.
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
            if !end.is_some_and(|end| end.why.contains(FETCH_FAILED))
                || examined.insert(pod, launch.task_id.clone()).as_ref()
                    == Some(&launch.task_id)
            {
                continue;
            }
            let reader = Reader {
                master,
                published: &published,
                pod,
                writer: Writer::Executor,
            };
            let lines = reader.last_lines(LAST_LINES).await.unwrap_or_default();
            let error = describe(&lines, &published.target);
            errors.send_modify(|errors| {
                errors.remove(&pod);
                errors.extend(error.map(|error| (pod, (launch.target.clone(), error))));
            });
        }
    }
}

/// The lines have no passwords, signatures and secret paths.
fn describe(lines: &[String], target: &Target) -> Option<String> {
    let start = format!("{FETCH_FAILED} '");
    let (url, cause) = lines
        .iter()
        .rev()
        .find_map(|line| line.split_once(&start)?.1.split_once("': "))?;
    let program = &target.program;
    let executor = program.executor.as_ref();
    let sources = [
        (
            "etcd.uri",
            program.archive.as_ref().map(|archive| &archive.uri),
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
        "{FETCH_FAILED} {url}, of the option {option}: {cause}"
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
