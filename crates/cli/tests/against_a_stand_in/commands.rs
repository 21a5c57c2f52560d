//! Tests of commands that change the service: they retry while the scheduler is starting, and with
//! `--wait` they wait until their work is done.

use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use crate::stand_in::{StandIn, response, run};
use crate::{JSON, PLAN, TEXT};

#[test]
fn a_plan_command_that_changes_nothing() {
    let refused = response("208 Already Reported", TEXT, "Command has already been");
    let plan = PLAN.replace("STATUS", "COMPLETE");
    let stand_in = StandIn::answering(&[refused, response("200 OK", JSON, &plan)]);
    let command_line = format!("plan pause deploy agents --url {}", stand_in.url());
    let outcome = run(&command_line, &[]);
    let expected = "Cannot execute command. The phase has completed\n";
    assert!(outcome.error.ends_with(expected), "{}", outcome.error);
    assert_eq!(outcome.code, 1);
    assert_eq!(stand_in.asked()[1], "GET /v1/plans/deploy HTTP/1.1");
}

#[test]
fn a_snapshot_that_is_not_there_is_named() {
    let stand_in = StandIn::answering(&[""; 0]);
    let outcome = run(
        &format!("backup import no.db --url {}", stand_in.url()),
        &[],
    );
    assert!(
        outcome.error.contains("cannot read no.db: "),
        "{}",
        outcome.error
    );
    assert_eq!(outcome.code, 64);
}

/// A command is retried only if it has not reached the scheduler, which might otherwise have
/// executed it already.
#[test]
fn a_command_waits_for_a_scheduler_that_starts() {
    let accepted = response("200 OK", JSON, r#"{"pod": "etcd-0", "tasks": []}"#);
    let unavailable = response("502 Bad Gateway", "text/html", "<html>");
    let stand_in = StandIn::answering(&[&unavailable, &accepted]);
    let command_line = "pod restart etcd-0 --url";
    let outcome = run(&format!("{command_line} {}", stand_in.url()), &[]);
    let retry_notices = outcome.error.matches("Trying again for up to 10 s").count();
    assert_eq!((outcome.code, retry_notices), (0, 1), "{}", outcome.error);
    assert_eq!(stand_in.asked().len(), 2);

    // A restore is not retried after a 502: it may have reached the scheduler, and data must not be
    // replaced twice.
    let stand_in = StandIn::answering(&[&unavailable]);
    let outcome = run(&format!("plan start restore --url {}", stand_in.url()), &[]);
    assert!(!outcome.error.contains("Trying again"), "{}", outcome.error);
    assert_ne!(outcome.code, 0);
    assert!(stand_in.asked()[0].starts_with("POST "));

    // A refused connection is retried: the mock scheduler starts to listen only after the CLI's
    // first attempt.
    let free = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = free.local_addr().unwrap().to_string();
    drop(free);
    let later = thread::spawn({
        let address = address.clone();
        move || {
            thread::sleep(Duration::from_millis(300));
            StandIn::at(&address, &[accepted]).asked()
        }
    });
    let outcome = run(&format!("{command_line} http://{address} --json"), &[]);
    assert_eq!((outcome.code, outcome.error.as_str()), (0, ""));
    assert_eq!(later.join().unwrap().len(), 1);

    let outcome = run(
        &format!("{command_line} http://{address} --timeout 0.1"),
        &[],
    );
    assert!(
        outcome.error.contains("for up to 0.1 s"),
        "{}",
        outcome.error
    );
    assert_eq!(outcome.code, 69);
}

/// Returns a status response in which `plan` has one step, of which `complete` are done. `since_ms`
/// is when the scheduler connected to Mesos.
pub(crate) fn status_response(plan: &str, complete: u32, since_ms: u32) -> String {
    let body = format!(
        r#"{{"service": "etcd", "version": "1", "at_ms": 0,
        "mesos": {{"state": "connected", "since_ms": {since_ms}}},
        "cluster": {{"state": "formed"}}, "warnings": [],
        "conditions": [], "verdict": "healthy", "tolerated_failures": 1, "pods": [{{"name": "etcd-0",
        "role": "voter", "healthy": true, "leader": true, "probed_at_ms": 0, "alarms": [],
        "member_id": "a0", "task_id": "a0", "failures": {{"in_a_row": 0}}}}], "plans": [{{"name": "{plan}",
        "operation": "b", "status": "STARTING", "complete_steps": {complete}, "total_steps": 1}}]}}"#
    );
    response("200 OK", JSON, &body)
}

/// Returns the scheduler's response to an accepted change of options, and a file with these
/// options.
pub(crate) fn options_change_fixture() -> (String, tempfile::NamedTempFile) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, r#"{"etcd": {"heartbeat_interval": 200}}"#).unwrap();
    let changed = r#"{"target_id": "b", "previous_id": "a", "dry_run": false, "changes": [
        {"option": "etcd.heartbeat_interval", "from": 100, "to": 200, "class": "x",
         "meaning": "x"}], "restarts_members": false, "order": [], "warnings": []}"#;
    (response("200 OK", JSON, changed), file)
}

pub(crate) fn complete_plan_response(errors: &str) -> String {
    let plan = PLAN.replace("STATUS", "COMPLETE");
    let plan = plan.replace(r#""errors": []"#, &format!(r#""errors": [{errors}]"#));
    response("200 OK", JSON, &plan)
}

/// Adds the header to `reply` which reports that the command has started operation 7.
pub(crate) fn with_operation_header(reply: &str) -> String {
    reply.replacen("\r\n", "\r\noperation-id: 7\r\n", 1)
}

/// Returns a response that describes operation 7 in `state`. `fields` is appended to its JSON
/// object.
pub(crate) fn operation_response(state: &str, fields: &str) -> String {
    let body = format!(
        r#"{{"id": "7", "request": "", "author": "", "started_at_ms": 1, "state": "{state}"{fields}}}"#
    );
    response("200 OK", JSON, &body)
}

#[test]
fn a_command_stays_until_its_operation_has_succeeded() {
    let accepted = with_operation_header(&response(
        "200 OK",
        JSON,
        r#"{"pod":"etcd-0","tasks":[]}"#,
    ));
    // A complete plan does not end the wait, and neither does a restart of the scheduler.
    let done = status_response("recovery", 1, 1).replace("STARTING", "COMPLETE");
    let [running, succeeded] =
        ["running", "succeeded"].map(|state| operation_response(state, ""));
    let unavailable = response("503 Service Unavailable", TEXT, "");
    let answers = [
        &accepted,
        &running,
        &done,
        &unavailable,
        &running,
        &done,
        &succeeded,
        &done,
    ];
    let stand_in = StandIn::answering(&answers);
    let command_line = format!("pod replace etcd-0 --wait --url {}", stand_in.url());
    let outcome = run(&command_line, &[]);
    assert_eq!(outcome.code, 0, "{}", outcome.error);
    assert!(outcome.out.starts_with("{\n  \"pod\": "), "{}", outcome.out);
    let lines: Vec<&str> = outcome.error.lines().collect();
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert!(lines[0].ends_with("scheduler: reconnecting"), "{lines:?}");
    assert!(lines[1].starts_with("Plan recovery is complete. 1 of 1 voters"));
    let requests = stand_in.asked();
    assert_eq!(requests.len(), answers.len());
    assert!(
        requests[1].starts_with("GET /v1/operations/7 "),
        "{requests:?}"
    );

    let stand_in = StandIn::answering(&[&accepted, &running, &done]);
    let command_line = "pod restart etcd-0 --wait --json --timeout 1 --url";
    let outcome = run(&format!("{command_line} {}", stand_in.url()), &[]);
    let error: serde_json::Value = serde_json::from_str(&outcome.error).unwrap();
    assert_eq!((outcome.code, &error["code"]), (75, &"gave_up".into()));
}

/// If the scheduler already has the options, the CLI asks for the operation that is rolling them
/// out, and waits for that.
#[test]
fn an_update_without_changes_follows_the_first_deployment() {
    let (unchanged, file) = options_change_fixture();
    let formed = status_response("update", 1, 1);
    let deploying =
        operation_response("running", r#", "progress": {"stage": "deploying"}"#);
    let answers = [
        &unchanged,
        &deploying,
        &deploying,
        &formed,
        &operation_response("succeeded", ""),
        &formed,
    ];
    let stand_in = StandIn::answering(&answers);
    let (options, url) = (file.path().display(), stand_in.url());
    let outcome = run(
        &format!("update start --options {options} --wait --url {url}"),
        &[],
    );
    assert_eq!(outcome.code, 0, "{}", outcome.error);
    assert!(
        outcome.error.contains("waiting for the members to serve"),
        "{}",
        outcome.error
    );
    let requests = stand_in.asked();
    assert_eq!(requests.len(), answers.len());
    assert!(
        requests[1].starts_with("POST /v1/configurations/target/operation "),
        "{requests:?}"
    );
}

#[test]
fn an_update_ends_at_the_pause_of_a_tls_switch() {
    let (changed, file) = options_change_fixture();
    let paused = operation_response(
        "running",
        r#", "progress": {"stage": "awaiting_clients", "waiting": "use https"}"#,
    );
    let stand_in = StandIn::answering(&[
        &with_operation_header(&changed),
        &paused,
        &status_response("update", 1, 1),
    ]);
    let (options, url) = (file.path().display(), stand_in.url());
    let outcome = run(
        &format!("update start --options {options} --wait --url {url}"),
        &[],
    );
    assert_eq!(
        (outcome.code, outcome.error.as_str()),
        (1, "dcos-etcd: paused: use https\n")
    );
}

fn conflict_response(code: &str, why: &str) -> String {
    let body = format!(r#"{{"code": "{code}", "message": "{why}"}}"#);
    response("409 Conflict", JSON, &body)
}

/// Scripts delete the host as soon as `agent drain --wait` exits with 0, so it must not succeed
/// earlier.
#[test]
fn a_drain_that_is_waited_for_ends_when_the_host_may_be_deleted() {
    let answer = r#"{"host":"10.0.0.3","message":"10.0.0.3 may be deleted"}"#;
    let deletable = response("200 OK", JSON, answer);
    let [other_pod_moves, moves] =
        ["etcd-0 moves", "etcd-2 moves"].map(|it| conflict_response("not_yet", it));
    let [no_quorum, stays] =
        ["no quorum", "etcd-2 is there"].map(|it| conflict_response("not_now", it));
    let [drain, may_delete] = ["POST /v1/agents/h/drain", "GET /v1/agents/h/may-delete"];
    let check = |answers: &[&String],
                 code: i32,
                 expected_requests: &[&str],
                 expected_text: &str| {
        let stand_in = StandIn::answering(answers);
        let outcome = run(
            &format!("agent drain h --wait --url {}", stand_in.url()),
            &[],
        );
        assert_eq!(outcome.code, code, "{}", outcome.error);
        assert!(
            (outcome.out + &outcome.error).contains(expected_text),
            "{expected_text}"
        );
        let actual = stand_in.asked();
        assert_eq!(actual.len(), expected_requests.len(), "{actual:?}");
        for (actual, expected) in actual.iter().zip(expected_requests) {
            assert!(actual.starts_with(expected), "{actual}");
        }
    };
    // At first the drain is refused, because a pod is still moving off another host. The CLI
    // retries it.
    let (get_status, busy) = ("GET /v1/status", status_response("recovery", 0, 1));
    let expected_requests = [
        drain, drain, may_delete, get_status, may_delete, get_status, may_delete,
    ];
    let answers = [
        &other_pod_moves,
        &deletable,
        &moves,
        &busy,
        &moves,
        &busy,
        &deletable,
    ];
    check(&answers, 0, &expected_requests, "10.0.0.3 may be deleted");
    // The drain is refused, but the host has no pod, so it may be deleted.
    check(
        &[&stays, &deletable],
        0,
        &[drain, may_delete],
        "may be deleted",
    );
    // The pod stays on the host, because no other agent has capacity for it.
    check(
        &[&deletable, &moves, &busy, &stays],
        1,
        &[drain, may_delete, get_status, may_delete],
        "etcd-2 is there",
    );
    check(
        &[&no_quorum, &stays],
        1,
        &[drain, may_delete],
        "etcd-2 is there\n- no quorum",
    );
}

#[test]
fn a_host_may_be_deleted_if_the_scheduler_says_so() {
    for (answer, code) in [
        (
            response("200 OK", JSON, r#"{"host":"h","message":"yes"}"#),
            0,
        ),
        (conflict_response("not_yet", "etcd-2 moves"), 1),
        (conflict_response("not_now", "etcd-2 is there"), 1),
        (response("404 Not Found", TEXT, ""), 76),
        (response("503 Service Unavailable", TEXT, ""), 69),
    ] {
        let stand_in = StandIn::answering(&[&answer]);
        let outcome = run(&format!("agent may-delete h --url {}", stand_in.url()), &[]);
        assert_eq!(outcome.code, code, "{answer}");
    }
}

/// Schedulers built on the DC/OS SDK had a state cache, and existing scripts may still run the
/// command that refreshes it.
#[test]
fn no_cache_is_asked_for() {
    for command_line in ["debug state refresh_cache", "debug state refresh-cache"] {
        assert!(
            run(command_line, &[]).out.contains("has no cache"),
            "{command_line}"
        );
    }
}

#[test]
fn backup_create_waits_for_a_takeover_and_reports_the_interruption() {
    let running = r#"{"id": "b1", "state": "running", "by": "alice", "begun_at_ms": 1,
        "copied_bytes": 0, "database_bytes": 0}"#;
    let standing_by = response(
        "503 Service Unavailable",
        TEXT,
        "This scheduler is standing by.",
    );
    let unknown = r#"{"code": "not_found", "message": "there is no complete backup b1"}"#;
    let stand_in = StandIn::answering(&[
        &standing_by,
        &conflict_response("busy", "backup b0 is in progress"),
        &response("202 Accepted", JSON, running),
        "",
        &standing_by,
        &response("404 Not Found", JSON, unknown),
    ]);
    let outcome = run("backup create", &[("ETCDFW_URL", &stand_in.url())]);
    assert_eq!(outcome.code, 1, "{}", outcome.error);
    assert!(
        outcome.error.contains("backup b1 was interrupted"),
        "{}",
        outcome.error
    );
}

/// The manual runs `state restore` right after the scheduler's start, when the scheduler is still a
/// standby that waits for its lock.
#[test]
fn the_dry_run_of_state_restore_waits_for_the_lock() {
    let standing_by = response(
        "503 Service Unavailable",
        TEXT,
        "This scheduler is standing by.",
    );
    let stand_in = StandIn::answering(&[
        &standing_by,
        &conflict_response("not_now", "there is no copy"),
    ]);
    let outcome = run("state restore --yes", &[("ETCDFW_URL", &stand_in.url())]);
    assert!(
        outcome.error.contains("there is no copy"),
        "{}",
        outcome.error
    );
}

#[test]
fn backup_create_joins_the_schedulers_own_verification() {
    let backup = |more: &str| {
        let fields = r#""id": "b1", "state": "complete", "by": "alice", "begun_at_ms": 1, "copied_bytes": 0, "database_bytes": 0"#;
        response("200 OK", JSON, &format!("{{{fields}{more}}}"))
    };
    let stand_in = StandIn::answering(&[
        &backup(""),
        &backup(""),
        &conflict_response("busy", "backup b1 is being verified"),
        &backup(r#", "is_being_verified": true"#),
        &backup(r#", "verified": {"at_ms": 2}"#),
    ]);
    let outcome = run("backup create --verify", &[("ETCDFW_URL", &stand_in.url())]);
    assert_eq!(outcome.code, 0, "{}", outcome.error);
    let requests = stand_in.asked();
    assert!(
        requests[3..]
            .iter()
            .all(|request| request.starts_with("GET ")),
        "{requests:?}"
    );
}
