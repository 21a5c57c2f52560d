//! `plan watch` ends when there is nothing to wait for, and not earlier. `status --watch` prints changes.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[expect(dead_code, reason = "other tests need the rest")]
mod stand_in;

use stand_in::{StandIn, response, run};

const JSON: &str = "application/json";

fn plan(status: &str, waiting: &str) -> String {
    let body = format!(
        r#"{{"phases": [], "errors": [], "strategy": "serial", "status": "{status}",
            "waiting": {waiting}}}"#
    );
    response("202 Accepted", JSON, &body)
}

#[test]
fn a_plan_that_nobody_has_started_is_not_waited_for() {
    let idle = plan(
        "WAITING",
        "\"not started. Start it with `plan start restore`\"",
    );
    // A command may show a moment after its answer.
    let begun = plan("IN_PROGRESS", "null");
    let status = response(
        "200 OK",
        JSON,
        r#"{"service": "etcd", "version": "", "at_ms": 0, "mesos": {"state": "connected"},
            "cluster": {"state": "formed"}, "pods": [], "warnings": [],
            "conditions": [], "verdict": "healthy", "tolerated_failures": 1,
            "plans": [{"name": "restore", "status": "WAITING", "complete_steps": 0, "total_steps": 0,
                       "waiting": {"code": "not_started", "text": ""}}]}"#,
    );
    let stand_in =
        StandIn::answering(&[&idle, &status, &begun, &idle, &status, &idle, &status]);
    let ended = run(&format!("plan watch restore --url {}", stand_in.url()), &[]);
    assert_eq!(ended.code, 75, "{}", ended.error);
    let expected = "plan restore was not started";
    assert!(ended.error.contains(expected), "{}", ended.error);
    assert_eq!(stand_in.asked().len(), 7);
}

#[test]
fn a_scheduler_that_restarts_is_waited_for() {
    let away = response("502 Bad Gateway", "text/plain", "it does not answer");
    let complete = plan("COMPLETE", "null");
    let stand_in = StandIn::answering(&[&away, &away, &complete, &complete]);
    let ended = run(&format!("plan watch restore --url {}", stand_in.url()), &[]);
    assert_eq!(ended.code, 0, "{}", ended.error);
    let told = ended.error.matches("Waiting up to 120s for the scheduler");
    assert_eq!(told.count(), 1, "{}", ended.error);
}

#[test]
fn a_timeout_gets_a_hint_at_the_flag_that_limits_the_watch() {
    for (flags, has_hint) in [
        ("--timeout 15s", true),
        ("--timeout 15s --for 60", false),
        ("", false),
    ] {
        let complete = plan("COMPLETE", "null");
        let stand_in = StandIn::answering(&[&complete, &complete]);
        let ended = run(
            &format!("plan watch update {flags} --url {}", stand_in.url()),
            &[],
        );
        assert_eq!(ended.code, 0, "{}", ended.error);
        assert_eq!(ended.error.contains("use --for"), has_hint, "{flags}");
    }
}

fn status(at_ms: u64, plan_status: &str, complete_steps: u8) -> String {
    let body = format!(
        r#"{{"service": "etcd", "version": "", "at_ms": {at_ms}, "mesos": {{"state": "connected"}},
            "cluster": {{"state": "formed"}}, "pods": [], "warnings": [],
            "conditions": [], "verdict": "healthy", "tolerated_failures": 1, "later": 1,
            "plans": [{{"name": "update", "status": "{plan_status}", "complete_steps": {complete_steps},
                        "total_steps": 3}}]}}"#
    );
    response("200 OK", JSON, &body)
}

#[test]
fn a_pipe_gets_the_status_again_only_after_a_change() {
    let watch = |flags: &str| {
        let stand_in = StandIn::answering(&[
            status(1, "IN_PROGRESS", 0),
            status(2, "IN_PROGRESS", 0),
            status(3, "IN_PROGRESS", 1),
            // Ends the test.
            response("401 Unauthorized", "text/plain", ""),
        ]);
        let ended = run(
            &format!("status --watch {flags} --url {}", stand_in.url()),
            &[],
        );
        assert_eq!(ended.code, 77, "{}", ended.error);
        ended.out
    };
    assert_eq!(watch("").matches("Newest backup").count(), 2);
    let documents: Vec<serde_json::Value> = watch("--json")
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let times: Vec<_> = documents.iter().map(|status| &status["at_ms"]).collect();
    assert_eq!(times, [1, 3]);
    assert_eq!(documents[0]["later"], 1);
}

#[test]
fn plan_status_without_a_name_shows_the_plans_that_have_work() {
    let shown = |answers: &[String]| {
        let stand_in = StandIn::answering(answers);
        run(&format!("plan status --url {}", stand_in.url()), &[]).out
    };
    assert_eq!(shown(&[status(1, "COMPLETE", 3)]), "No plan has work.\n");
    assert_eq!(
        shown(&[status(1, "IN_PROGRESS", 0), plan("IN_PROGRESS", "null")]),
        "update (serial strategy) (IN_PROGRESS)\n"
    );
}
