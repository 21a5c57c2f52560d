//! Tests of commands that go through DC/OS. One mock server responds for Admin Router, Cosmos,
//! Marathon and the scheduler.

use serde_json::json;

use crate::commands::{
    complete_plan_response, operation_response, options_change_fixture, status_response,
};
use crate::stand_in::{Ended, StandIn, response, run};
use crate::{JSON, TEXT};

const OLD_APP_VERSION: &str = "2027-01-02T10:00:00.000Z";
const CURRENT_APP_VERSION: &str = "2027-01-02T11:00:00.000Z";

/// Returns Marathon's response for the scheduler's app, with one running task of the given app
/// version.
fn app(version: &str, is_healthy: bool) -> String {
    let app = json!({"app": {
        "instances": 1, "versionInfo": {"lastConfigChangeAt": CURRENT_APP_VERSION}, "healthChecks": [{}],
        "tasks": [{"state": "TASK_RUNNING", "version": version}], "tasksHealthy": u8::from(is_healthy),
    }});
    ok(&app.to_string())
}

fn ok(body: &str) -> String {
    response("200 OK", JSON, body)
}

fn no_route() -> String {
    response("404 Not Found", TEXT, "404 Not Found: service not found.")
}

fn cosmos_description() -> String {
    ok(r#"{"package": {"version": "1"}, "userProvidedOptions": {"node": {"count": 5}}}"#)
}

/// Runs the CLI against a mock DC/OS that gives `answers` in order, and asserts that all were
/// requested. Returns the result and the requests.
fn run_through_dcos(command_line: &str, answers: &[&String]) -> (Ended, Vec<String>) {
    let stand_in = StandIn::answering(answers);
    let url = stand_in.url();
    let outcome = run(
        command_line,
        &[("DCOS_URL", url.as_str()), ("DCOS_ACS_TOKEN", "jwt")],
    );
    let requests = stand_in.asked();
    assert_eq!(
        requests.len(),
        answers.len(),
        "{requests:#?} {}",
        outcome.error
    );
    (outcome, requests)
}

#[test]
fn an_update_waits_for_the_health_check_and_then_for_the_new_scheduler() {
    let (changed, file) = options_change_fixture();
    let (starting, healthy, outdated) = (
        app(CURRENT_APP_VERSION, false),
        app(CURRENT_APP_VERSION, true),
        app(OLD_APP_VERSION, true),
    );
    let [busy, done] = [0, 1].map(|complete| status_response("update", complete, 9));
    let (options, accepted) = (ok(r#"{"options": {}}"#), ok("{}"));
    let command_line = format!("update start --options {} --wait", file.path().display());
    let (outcome, requests) = run_through_dcos(
        &command_line,
        &[
            &starting,
            &healthy,
            &cosmos_description(),
            &options,
            &changed,
            &accepted,
            &accepted,
            &outdated,
            &starting,
            &no_route(),
            &starting,
            &busy,
            &operation_response("running", ""),
            &operation_response("succeeded", ""),
            &done,
        ],
    );
    assert_eq!(outcome.code, 0, "{}", outcome.error);
    assert!(
        requests[5]
            .contains("/configurations/b/announcement?options=etcd.heartbeat_interval ")
            && requests[6].starts_with("POST /cosmos/service/update"),
        "{requests:#?}"
    );
    assert!(
        outcome.out.contains("DC/OS restarts the scheduler"),
        "{}",
        outcome.out
    );
    let waits = "scheduler: reconnecting";
    assert_eq!(outcome.error.matches(waits).count(), 1, "{}", outcome.error);
}

/// The old scheduler reports its own, earlier update as complete, so the CLI must wait for a
/// scheduler with another Mesos connection time. The test also checks that a single 503 does not
/// suppress the preview.
#[test]
fn without_marathon_the_new_scheduler_is_told_by_its_connection() {
    let (changed, file) = options_change_fixture();
    let forbidden = response("403 Forbidden", TEXT, "");
    let unavailable = response("503 Service Unavailable", TEXT, "");
    let [old, new] = [5, 9].map(|since_ms| status_response("update", 1, since_ms));
    let command_line = format!("update start --options {} --wait", file.path().display());
    let (outcome, _) = run_through_dcos(
        &command_line,
        &[
            &forbidden,
            &cosmos_description(),
            &unavailable,
            &changed,
            &old,
            &forbidden,
            &ok("{}"),
            &old,
            &old,
            &new,
            &no_route(),
            &forbidden,
            &cosmos_description(),
            &new,
            &operation_response("running", ""),
            &operation_response("succeeded", ""),
            &new,
        ],
    );
    assert_eq!(outcome.code, 0, "{}", outcome.error);
    assert!(
        outcome.out.contains("etcd.heartbeat_interval"),
        "{}",
        outcome.out
    );
}

/// On DC/OS the options are stored in Cosmos, so `update cancel` has to send the previous options
/// through Cosmos.
#[test]
fn a_step_back_through_dcos() {
    let (changed, _) = options_change_fixture();
    let (options, accepted) = (ok(r#"{"options": {}}"#), ok("{}"));
    let (outcome, requests) = run_through_dcos(
        "update cancel",
        &[
            &app(CURRENT_APP_VERSION, true),
            &changed,
            &cosmos_description(),
            &options,
            &changed,
            &accepted,
            &accepted,
        ],
    );
    assert_eq!(outcome.code, 0, "{}", outcome.error);
    assert!(outcome.out.contains("Update started"), "{}", outcome.out);
    let before = "target?previous=true&dry_run=true ";
    assert!(requests[1].contains(before), "{}", requests[1]);
    let whole = r#"{"etcd":{"heartbeat_interval":200},"node":{"count":5}}"#;
    assert!(requests[4].ends_with(whole), "{}", requests[4]);
    let sent = r#""options":{"etcd":{"heartbeat_interval":200}}"#;
    assert!(requests[6].contains(sent), "{}", requests[6]);
}

#[test]
fn cosmos_is_skipped_only_if_the_scheduler_has_refused_nothing() {
    let unchanged = ok(
        r#"{"target_id": "a", "previous_id": "a", "dry_run": true, "changes": [],
        "restarts_members": false, "order": [], "warnings": []}"#,
    );
    let with_conditions = |conditions: Vec<etcd_conditions::Condition>| {
        let response = status_response("update", 1, 1);
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        let mut status: serde_json::Value = serde_json::from_str(body).unwrap();
        status["conditions"] = json!(conditions);
        ok(&status.to_string())
    };
    let refused = etcd_conditions::Condition::of_service(
        etcd_conditions::Code::OptionsRefused,
        "why",
    );
    let (healthy, options) = (app(CURRENT_APP_VERSION, true), ok(r#"{"options": {}}"#));
    let preview = [&healthy, &cosmos_description(), &options, &unchanged];
    for (rest, calls_cosmos) in [
        (vec![&with_conditions(Vec::new())], false),
        (vec![&with_conditions(vec![refused]), &ok("{}")], true),
    ] {
        let (outcome, requests) = run_through_dcos(
            "update start --set node.count=5",
            &[&preview[..], &rest].concat(),
        );
        assert_eq!(outcome.code, 0, "{}", outcome.error);
        assert!(
            outcome.out.starts_with("Nothing changes"),
            "{}",
            outcome.out
        );
        let is_update =
            |request: &String| request.starts_with("POST /cosmos/service/update");
        assert_eq!(requests.iter().any(is_update), calls_cosmos);
    }
}

#[test]
fn an_update_that_the_scheduler_has_not_received_is_not_complete() {
    let outdated = app(OLD_APP_VERSION, true);
    for (command_line, answer, expected) in [
        ("update status", complete_plan_response(""), "(PENDING)"),
        (
            "plan status deploy --json",
            complete_plan_response(""),
            r#""status": "PENDING""#,
        ),
        (
            "status",
            status_response("update", 1, 1),
            "has not received",
        ),
        (
            "status --json",
            status_response("update", 1, 1),
            "has not received",
        ),
    ] {
        let (outcome, _) = run_through_dcos(command_line, &[&answer, &outdated]);
        assert!(
            outcome.out.contains(expected),
            "{command_line}: {}",
            outcome.out
        );
        assert!(
            outcome
                .out
                .contains("`dcos marathon app restart --force /etcd`"),
            "{}",
            outcome.out
        );
    }
}

#[test]
fn a_command_waits_for_the_route_of_an_app_that_marathon_has() {
    let unchecked = response(
        "503 Service Unavailable",
        JSON,
        r#"{"code": "not_checked", "message": "not yet"}"#,
    );
    let accepted = ok(r#"{"pod": "etcd-0", "tasks": []}"#);
    let (outcome, _) = run_through_dcos(
        "pod restart etcd-0",
        &[
            &no_route(),
            &app(CURRENT_APP_VERSION, false),
            &unchecked,
            &accepted,
        ],
    );
    assert_eq!(outcome.code, 0, "{}", outcome.error);
    assert!(
        outcome.error.contains("Trying again for up to 90 s"),
        "{}",
        outcome.error
    );
}

#[test]
fn a_replacement_of_unreadable_options_goes_to_the_scheduler_first() {
    let (changed, file) = options_change_fixture();
    let (_, body) = changed.split_once("\r\n\r\n").unwrap();
    let changed = ok(&body.replacen('{', r#"{"replaces_unreadable": true,"#, 1));
    let answers = [
        &app(CURRENT_APP_VERSION, true),
        &cosmos_description(),
        &changed,
        &changed,
        &ok("{}"),
        &ok("{}"),
    ];
    let command_line =
        format!("update start --replace --options {}", file.path().display());
    let (outcome, requests) = run_through_dcos(&command_line, &answers);
    assert_eq!(outcome.code, 0, "{}", outcome.error);
    assert!(
        requests[3].contains("target?replace=true "),
        "{requests:#?}"
    );
    assert!(
        requests[5].starts_with("POST /cosmos/service/update"),
        "{requests:#?}"
    );
    let (outcome, _) =
        run_through_dcos(&format!("{command_line} --dry-run"), &answers[..3]);
    assert_eq!(outcome.code, 0, "{}", outcome.error);
}

#[test]
fn an_upgrade_can_set_an_option_that_only_the_next_version_knows() {
    let config =
        json!({"properties": {"node": {"properties": {"count": {"default": 3}}}}});
    let described = json!({
        "package": {"version": "1", "config": config}, "userProvidedOptions": {"node": {"count": 5}},
    });
    let (changed, _) = options_change_fixture();
    let (outcome, requests) = run_through_dcos(
        "update start --package-version=2 --set etcd.reclaim_history=false",
        &[
            &app(CURRENT_APP_VERSION, true),
            &ok(&described.to_string()),
            &ok(r#"{"options": {}}"#),
            &changed,
            &ok("{}"),
            &ok("{}"),
        ],
    );
    assert_eq!(outcome.code, 0, "{}", outcome.error);
    assert!(
        outcome.out.contains("etcd.reclaim_history"),
        "{}",
        outcome.out
    );
    let (preview, update) = (&requests[3], &requests[5]);
    assert!(
        preview.contains("count") && !preview.contains("reclaim_history"),
        "{preview}"
    );
    assert!(update.contains(r#""reclaim_history":false"#), "{update}");
}

#[test]
fn an_upgrade_from_2_0_0_can_keep_the_minor_version_of_etcd() {
    let described = ok(
        &json!({"package": {"version": "2.0.0"}, "userProvidedOptions": {}}).to_string(),
    );
    let (app, (changed, _), accepted) = (
        app(CURRENT_APP_VERSION, true),
        options_change_fixture(),
        ok("{}"),
    );
    let options = ok(r#"{"options": {}}"#);
    let command_line = "update start --package-version=2.1.0 --set etcd.version=3.6";
    let (outcome, requests) = run_through_dcos(
        command_line,
        &[&app, &described, &options, &changed, &accepted, &accepted],
    );
    assert_eq!(outcome.code, 0, "{}", outcome.error);
    assert!(
        !requests[3].contains("3.6") && requests[5].contains(r#""version":"3.6""#),
        "{requests:#?}"
    );

    let (outcome, _) =
        run_through_dcos(&format!("{command_line}.17"), &[&app, &described]);
    assert!(
        outcome.code != 0 && outcome.error.contains("Use 3.6 to keep"),
        "{}",
        outcome.error
    );
}
