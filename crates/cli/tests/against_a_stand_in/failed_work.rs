//! Checks that every command that waits exits with an error and prints the cause if its work fails,
//! or is never reported as done.

#[path = "failed_work/replies.rs"]
mod replies;
#[path = "failed_work/rows.rs"]
mod rows;

use crate::reference;
use crate::stand_in::{response, run, with_handler};

/// A test case: a command, the scheduler's responses, and the cause that the error message must
/// contain.
struct FailureCase {
    command: &'static str,
    /// The command's arguments. `FILE` is replaced by the path of a new file, and `SNAPSHOT` by
    /// that of an existing file.
    arguments: String,
    cause: &'static str,
    is_on_dcos: bool,
    /// The responses for each route (method and path), in order. The last response of a route is
    /// repeated.
    routes: Vec<(String, Vec<String>)>,
}

impl FailureCase {
    fn new(command: &'static str, arguments: &str, cause: &'static str) -> Self {
        FailureCase {
            command,
            arguments: arguments.to_owned(),
            cause,
            is_on_dcos: false,
            routes: Vec::new(),
        }
    }

    /// Sets the responses of a route, overriding any that were set before.
    fn with_replies(mut self, route: &str, replies: impl Into<Vec<String>>) -> Self {
        self.routes.insert(0, (route.to_owned(), replies.into()));
        self
    }

    fn reply(&mut self, request: &str) -> Option<String> {
        let request = request.replace("/service/etcd/", "/");
        let (_, replies) = self.routes.iter_mut().find(|(route, _)| {
            let rest = request.strip_prefix(route.as_str());
            rest.is_some_and(|rest| rest.starts_with([' ', '?']))
        })?;
        Some(if replies.len() > 1 {
            replies.remove(0)
        } else {
            replies[0].clone()
        })
    }

    /// Runs the command. Returns a description of the result unless the command has failed as
    /// expected.
    fn run_and_find_mismatch(mut self) -> Option<String> {
        let directory = tempfile::tempdir().unwrap();
        let [file, snapshot] =
            ["new.db", "old.db"].map(|name| directory.path().join(name));
        std::fs::write(&snapshot, "data").unwrap();
        let command = format!("{} {}", self.command, self.arguments);
        let words = command
            .replace("FILE", file.to_str().unwrap())
            .replace("SNAPSHOT", snapshot.to_str().unwrap());
        let url_variable = if self.is_on_dcos {
            "DCOS_URL"
        } else {
            "ETCDFW_URL"
        };
        let mut unexpected = Vec::new();
        let outcome = with_handler(
            |request| {
                let reply = self.reply(request).unwrap_or_else(|| {
                    unexpected.push(request.to_owned());
                    response("400 Bad Request", crate::TEXT, "the row has no reply")
                });
                reply.into_bytes()
            },
            |url| run(&words, &[(url_variable, &url), ("DCOS_ACS_TOKEN", "jwt")]),
        );
        let has_failed_as_expected = outcome.code != 0
            && outcome.error.contains(self.cause)
            && unexpected.is_empty();
        (!has_failed_as_expected).then(|| {
            format!(
                "`{command}` has to fail with {:?}. Exit code {}, unexpected requests {unexpected:?}, stderr:\n{}",
                self.cause, outcome.code, outcome.error
            )
        })
    }
}

#[test]
fn each_waiting_command_fails_with_the_cause() {
    // Run the cases in parallel, since the commands mostly sleep between requests. Starting all at
    // once would starve the other tests.
    const MAX_CONCURRENT_CASES: usize = 8;
    let (mut rows, mut mismatches) = (rows::all_cases().into_iter(), Vec::new());
    while rows.len() > 0 {
        let batch = rows.by_ref().take(MAX_CONCURRENT_CASES);
        let runs: Vec<_> = batch
            .map(|row| std::thread::spawn(|| row.run_and_find_mismatch()))
            .collect();
        mismatches.extend(runs.into_iter().filter_map(|run| run.join().unwrap()));
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

/// The commands that need no test case, because they exit as soon as they have a response, or
/// follow a stream until they are interrupted.
const NON_WAITING_COMMANDS: &str = "status, health, doctor, plan list, plan status, plan pause, \
    plan force-complete, pod list, pod status, pod info, agent list, \
    agent may-delete, volume list, operation list, update history, member list, endpoints, tls status, tls authority, tls issue, tls export-ca, events, \
    logs, backup list, backup show, backup accept, backup pin, backup unpin, backup delete, backup discard-kept-data, partial-restore status, \
    partial-restore stop, config list, config show, config target, config target_id, config diff, describe, \
    update package-versions, update status, update pause, update force-complete, \
    state ignore, state kept, diagnostic, \
    debug state framework_id, debug state properties, debug state property, debug state refresh_cache, \
    debug dismiss-migration, debug offers, debug plans, debug reservations, debug task_statuses, version, completion, manual";

#[test]
fn each_waiting_command_has_a_row() {
    let lists_wait = |line: &str| {
        line.starts_with("| `--wait` |")
            || line.starts_with("Shared flags:") && line.contains("`--wait`")
    };
    let rows = rows::all_cases();
    for (command, help) in reference::commands() {
        let mut command_cases = rows.iter().filter(|row| row.command == command);
        let is_covered = if help.lines().any(lists_wait) {
            command_cases.any(|row| row.arguments.contains("--wait"))
        } else {
            command_cases.next().is_some()
                || NON_WAITING_COMMANDS
                    .split(", ")
                    .any(|words| words == command)
        };
        assert!(
            is_covered,
            "`{command}` needs a row if it waits, and otherwise belongs in NOT_WAITING"
        );
    }
}
