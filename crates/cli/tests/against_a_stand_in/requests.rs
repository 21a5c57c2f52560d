//! The HTTP requests of each command line. Schedulers of other releases and proxies see them, so they change only by
//! addition.

use etcd_api::backups::{Backup, BackupState};

use crate::stand_in::{response, run, with_handler};
use crate::{JSON, reference, samples};

/// Each command line follows `$ `, and its requests follow it. `DIR` is an empty directory.
const RECORDED: &str = include_str!("requests.txt");

/// Answers the reads with which commands prepare their request, and refuses all else, which ends the command.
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
    for line in RECORDED.lines().filter_map(|line| line.strip_prefix("$ ")) {
        sent += &format!("$ {line}\n{}", requests_of(line));
    }
    expect_test::expect_file!["requests.txt"].assert_eq(&sent);
}

#[test]
fn each_command_that_sends_a_request_is_recorded() {
    // These send a new key or a file, or need Cosmos or another cluster.
    let unrecorded = [
        "tls issue",
        "backup import",
        "update package-versions",
        "migrate",
        "completion",
        "manual",
    ];
    let recorded = RECORDED
        .replace("$ debug config", "$ config")
        .replace(" pods ", " pod ");
    for (command, _) in reference::commands() {
        assert!(
            recorded.contains(&format!("$ {command}")) || unrecorded.contains(&command),
            "add `{command}` to requests.txt"
        );
    }
}
