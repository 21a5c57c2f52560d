//! Tests of `logs`: lines are printed unchanged, and `--follow` continues correctly across
//! restarts.

use std::process::{Command, Stdio};

use crate::stand_in::{StandIn, response, run};
use crate::{JSON, TEXT};

fn log_response(lines: &[&str], next: &str, [more, restarted]: [bool; 2]) -> String {
    let log = serde_json::json!({
        "pod": "etcd-1", "host": "h2", "lines": lines, "next": next, "more": more,
        "restarted": restarted,
    });
    response("200 OK", JSON, &log.to_string())
}

#[test]
fn a_log_is_followed_over_restarts() {
    let stand_in = StandIn::answering(&[
        log_response(&[r#"{"msg":"a"}"#], "x/1", [false, false]),
        response("503 Service Unavailable", TEXT, ""),
        log_response(&[], "y/0", [true, true]),
        log_response(&["b"], "y/2", [false, false]),
        // This error makes `logs --follow` exit, which ends the test.
        response("404 Not Found", TEXT, "Pod etcd-1 not found"),
    ]);
    let words = "logs etcd-1 --follow --lines 1 --executor --url";
    let outcome = run(&format!("{words} {}", stand_in.url()), &[]);
    assert_eq!(outcome.out, "{\"msg\":\"a\"}\nb\n");
    for message in [
        "; trying again\n",
        "dcos-etcd: etcd-1 was launched again, on h2. Its new log follows.\n",
        "error: Pod etcd-1 not found\n",
    ] {
        let count = outcome.error.matches(message).count();
        assert_eq!(count, 1, "{message}: {}", outcome.error);
    }
    assert_eq!(outcome.code, 1);
    let request_line =
        |rest| format!("GET /v1/pod/etcd-1/logs?executor=true&{rest} HTTP/1.1");
    let expected = [
        "lines=1",
        "after=x%2F1",
        "after=x%2F1",
        "after=y%2F0",
        "after=y%2F2",
    ];
    assert_eq!(stand_in.asked(), expected.map(request_line));
}

#[test]
fn without_lines_somebody_is_told_where_to_look() {
    let stand_in = StandIn::answering(&[log_response(&[], "x", [false, false])]);
    let outcome = run(&format!("logs etcd-1 --url {}", stand_in.url()), &[]);
    assert_eq!((outcome.code, outcome.out.as_str()), (0, ""));
    let message = "See `logs etcd-1 --executor`";
    assert!(outcome.error.contains(message), "{}", outcome.error);
}

/// `logs --follow` exits when its stdout is closed, even while there are no new lines to write.
#[test]
fn a_reader_that_goes_away_ends_it() {
    let stand_in = StandIn::answering(&[log_response(&[], "x", [false, false])]);
    let mut child = Command::new(env!("CARGO_BIN_EXE_dcos-etcd"))
        .args(["logs", "etcd-1", "--follow", "--url", &stand_in.url()])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let outcome = child.wait_with_output().unwrap();
    let error = String::from_utf8(outcome.stderr).unwrap();
    assert_eq!((outcome.status.code(), error.as_str()), (Some(0), ""));
}
