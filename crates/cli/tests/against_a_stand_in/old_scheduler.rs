//! The CLI sends no mutating request to a scheduler older than 2.0.0, but can still upgrade its
//! DC/OS package.

use serde_json::json;

use crate::stand_in::{Ended, StandIn, response, run, with_handler, with_release};
use crate::{JSON, TEXT, samples};

/// Responds as the scheduler and Cosmos would. Marathon denies access to the scheduler's app.
fn reply(request: &str) -> Vec<u8> {
    let target = request.split(' ').nth(1).unwrap();
    let path = target.split('?').next().unwrap();
    let body = match path.trim_start_matches("/service/etcd") {
        "/v1/status" => json!(samples::status()),
        "/v1/configurations/target/options" => json!({"options": {}}),
        "/v1/configurations/target" => json!({
            "target_id": "a", "previous_id": "a", "dry_run": true, "changes": [], "restarts_members": false,
            "order": [], "warnings": ["no backups"], "replaced": [], "restart_rounds": 0, "waits_for": [],
        }),
        "/cosmos/service/describe" => {
            json!({"package": {"version": "1.7.0"}, "userProvidedOptions": {}})
        }
        "/service/marathon/v2/apps/etcd" => {
            return response("403 Forbidden", TEXT, "").into_bytes();
        }
        _ => json!({"message": "done"}),
    };
    response("200 OK", JSON, &body.to_string()).into_bytes()
}

/// Runs a command against a mock scheduler of the given version. Returns the result, and the
/// requests that were not read-only.
fn run_against(
    version: &str,
    url_variable: &str,
    command_line: &str,
) -> (Ended, Vec<String>) {
    let mut mutating_requests = Vec::new();
    let handler = |request: &str| {
        if !request.starts_with("GET ")
            && !request.starts_with("POST /cosmos/service/describe")
        {
            mutating_requests.push(request.to_owned());
        }
        reply(request)
    };
    let outcome = with_release(version, handler, |url| {
        run(
            command_line,
            &[(url_variable, &url), ("DCOS_ACS_TOKEN", "jwt")],
        )
    });
    (outcome, mutating_requests)
}

#[test]
fn commands_uploads_and_dry_runs_are_refused_with_both_versions() {
    let snapshot = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&snapshot, "data").unwrap();
    let import = format!("backup import {}", snapshot.path().display());
    for url_variable in ["ETCDFW_URL", "DCOS_URL"] {
        for command_line in [
            "pod restart etcd-0",
            "pod replace etcd-0 --dry-run",
            "pod replace etcd-0 --cancel",
            "update start --set node.count=5",
            "restore b1 --prefix /a --dry-run",
            &import,
        ] {
            let (outcome, mutating_requests) =
                run_against("1.7.0", url_variable, command_line);
            assert_eq!(
                (outcome.code, mutating_requests),
                (76, Vec::new()),
                "{command_line}: {}",
                outcome.error
            );
            for version in ["1.7.0", env!("CARGO_PKG_VERSION")] {
                assert!(
                    outcome.error.contains(&format!("is release {version}")),
                    "{}",
                    outcome.error
                );
            }
        }
    }
}

#[test]
fn only_a_version_from_2_0_0_on_gets_a_command() {
    for (version, code, sent) in [
        ("1.10.0", 76, 0),
        ("", 76, 0),
        ("2.0.0", 0, 1),
        ("10.0.0", 0, 1),
    ] {
        let (outcome, mutating_requests) =
            run_against(version, "ETCDFW_URL", "plan stop deploy");
        assert_eq!(
            (outcome.code, mutating_requests.len()),
            (code, sent),
            "{version}: {}",
            outcome.error
        );
    }
}

#[test]
fn the_package_can_be_described_and_upgraded() {
    for command_line in ["status", "describe", "update package-versions"] {
        let (outcome, _) = run_against("1.7.0", "DCOS_URL", command_line);
        assert_eq!(outcome.code, 0, "{command_line}: {}", outcome.error);
    }
    for options in ["", "--set node.count=5"] {
        let command_line = format!("update start --package-version=2.0.0 {options}");
        let (outcome, mutating_requests) =
            run_against("1.7.0", "DCOS_URL", &command_line);
        assert_eq!(outcome.code, 0, "{command_line}: {}", outcome.error);
        let [preview, update] = mutating_requests.as_slice() else {
            panic!("{mutating_requests:?}");
        };
        assert!(preview.contains("dry_run=true"), "{preview}");
        assert!(
            update.starts_with("POST /cosmos/service/update"),
            "{update}"
        );
    }
}

#[test]
fn the_release_of_the_active_scheduler_counts() {
    let standby =
        |_: &str| response("503 Service Unavailable", TEXT, "standby").into_bytes();
    let outcome = with_handler(standby, |standby| {
        with_release("1.7.0", reply, |active| {
            run(
                "plan stop deploy",
                &[("ETCDFW_URL", &format!("{standby},{active}"))],
            )
        })
    });
    assert_eq!(outcome.code, 76, "{}", outcome.error);
}

#[test]
fn a_run_checks_the_release_once() {
    let state = r#"{"id": "7", "saved_at_ms": 7, "masters": [], "has_cas": true, "changes": [], "warnings": []}"#;
    let answer = response("200 OK", JSON, state);
    let scheduler = StandIn::answering(&[&answer, &answer]);
    let outcome = run(
        "state restore --yes --verbose",
        &[("ETCDFW_URL", &scheduler.url())],
    );
    let count = |method: &str| {
        outcome
            .error
            .lines()
            .filter(|line| line.starts_with(method))
            .count()
    };
    assert_eq!((count("GET "), count("POST ")), (1, 2), "{}", outcome.error);
}
