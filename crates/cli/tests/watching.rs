//! `plan watch` ends when there is nothing to wait for, and not earlier.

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
