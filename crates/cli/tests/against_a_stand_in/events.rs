//! Tests of `events`: `--tail`, and the marker for lost events.

use serde_json::{Value, json};

use super::*;

fn event(sequence: u64, pod: Option<&str>) -> Value {
    json!({
        "sequence": sequence, "at_ms": sequence * 1000, "pod": pod,
        "what": {"kind": "subscription_lost"}, "text": format!("number {sequence}"),
    })
}

fn event_list_response(events: &[Value], missed: bool) -> String {
    let list = json!({"events": events, "oldest": 2, "newest": 5, "missed": missed});
    response("200 OK", JSON, &list.to_string())
}

#[test]
fn the_tail_starts_after_the_last_event_that_is_left_out() {
    let events = [
        event(2, Some("etcd-0")),
        event(3, None),
        event(4, Some("etcd-0")),
        event(5, None),
    ];
    for (flags, query) in [
        ("--tail 1", "?since=4"),
        ("--tail 0", "?since=5"),
        ("--tail 4", ""),
        ("--tail 1 --pod etcd-0", "?pod=etcd-0&since=2"),
        ("--tail 3 --since 4", "?since=4"),
        ("--tail 1 --since 2", "?since=4"),
    ] {
        let stand_in = StandIn::answering(&[
            event_list_response(&events, false),
            event_list_response(&[], false),
        ]);
        let outcome = run(&format!("events {flags} --url {}", stand_in.url()), &[]);
        assert_eq!(
            (outcome.code, outcome.out.as_str()),
            (0, ""),
            "{}",
            outcome.error
        );
        assert_eq!(
            stand_in.asked()[1],
            format!("GET /v1/events{query} HTTP/1.1")
        );
    }
}

#[test]
fn a_gap_stands_where_events_are_missing() {
    let mut events = [event(3, None), event(4, None), event(5, None)];
    for start in &mut events[1..] {
        start["what"] = json!({"kind": "scheduler_started", "version": "1"});
    }
    events[1]["why"] = json!("a crash");
    let line = |since: u64, number: usize| {
        let (outcome, _) = against(
            &format!("events --since {since}"),
            &event_list_response(&events, true),
        );
        outcome.out.lines().nth(number).unwrap().to_owned()
    };
    assert_eq!(
        line(2, 1),
        "-- missed: some events between 1970-01-01T00:00:03.000Z and 1970-01-01T00:00:04.000Z may be lost --"
    );
    assert_eq!(
        line(0, 0),
        "-- missed: some events before 1970-01-01T00:00:03.000Z may be lost --"
    );
}
