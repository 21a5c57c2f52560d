//! Snapshot test of the HTTP requests that each command line sends. Proxies and schedulers of other
//! releases depend on these requests, so they may only be extended.

use etcd_api::backups::{Backup, BackupState};

use crate::stand_in::{response, run, with_handler};
use crate::{JSON, reference, samples};

/// The expected requests. A line that starts with `$ ` is a command line, and the lines after it
/// are its requests. `DIR` stands for an empty directory.
const EXPECTED_REQUESTS: &str = include_str!("requests.txt");

/// Responds to the reads that commands make before their main request. Every other request gets a
/// 400, which ends the command.
fn reply(request: &str) -> String {
    let backup = Backup {
        id: "7".to_owned(),
        state: BackupState::Complete,
        ..Backup::default()
    };
    let target = request.strip_prefix("GET ").unwrap_or_default();
    let path = target.split([' ', '?']).next().unwrap_or_default();
    let body = match path.split('/').collect::<Vec<_>>()[..] {
        ["", "v1", "status"] => serde_json::json!(samples::status()),
        ["", "v1", "diagnostic"] => {
            serde_json::json!(etcd_api::diagnostic::Diagnostic::default())
        }
        ["", "v1", "backups", id] if id != "history" => serde_json::json!(backup),
        _ => return response("400 Bad Request", crate::TEXT, "no reply"),
    };
    response("200 OK", JSON, &body.to_string())
}

fn requests_of(line: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    let words = line.replace("DIR", directory.path().to_str().unwrap());
    let mut requests = String::new();
    let record = |request: &str| {
        let shown = request.replace(" HTTP/1.1", "");
        requests += &shown.replace(" | content-type: application/json |", "");
        requests.push('\n');
        reply(request).into_bytes()
    };
    with_handler(record, |url| run(&words, &[("ETCDFW_URL", &url)]));
    requests
}

#[test]
fn each_command_sends_its_recorded_requests() {
    let mut sent = String::new();
    for line in EXPECTED_REQUESTS
        .lines()
        .filter_map(|line| line.strip_prefix("$ "))
    {
        sent += &format!("$ {line}\n{}", requests_of(line));
    }
    expect_test::expect_file!["requests.txt"].assert_eq(&sent);
}

#[test]
fn each_command_that_sends_a_request_is_recorded() {
    // These commands are not recorded: they send a new key, a file or no request at all, or need
    // Cosmos or another cluster.
    let unrecorded = [
        "tls issue",
        "backup import",
        "update package-versions",
        "migrate",
        "completion",
        "manual",
    ];
    let recorded = EXPECTED_REQUESTS
        .replace("$ debug config", "$ config")
        .replace(" pods ", " pod ");
    for (command, _) in reference::commands() {
        assert!(
            recorded.contains(&format!("$ {command}")) || unrecorded.contains(&command),
            "add `{command}` to requests.txt"
        );
    }
}
