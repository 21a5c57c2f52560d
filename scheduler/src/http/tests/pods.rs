//! `/v1/pod`.

use etcd_planner::changes::pause::PauseRefusal;
use etcd_planner::changes::replacement::{CancelRefusal, ReplaceRefusal};
use etcd_planner::model::state::{Initiator, Paused, ReplaceLocation, ReplaceOptions};
use etcd_planner::waiting::WouldLoseQuorum;

use super::*;
use crate::state::commands::Taken;

#[tokio::test]
async fn pods() {
    let service = healthy();
    assert_eq!(
        service.get("/v1/pod").await.json(),
        json!(["etcd-0", "etcd-1", "etcd-2"])
    );
    let instance = |index: u16| {
        json!({"name": format!("etcd-{index}"), "tasks": [{
            "id": format!("etcd__etcd-{index}-node__{index}"),
            "name": format!("etcd-{index}-node"),
            "status": "RUNNING",
        }]})
    };
    assert_eq!(
        service.get("/v1/pod/status").await.json(),
        json!({"service": "etcd", "pods": [
            {"name": "etcd", "instances": [instance(0), instance(1), instance(2)]}
        ]})
    );
    assert_eq!(
        service.get("/v1/pod/etcd-1/status").await.json(),
        instance(1)
    );
    for path in ["/v1/pod/etcd-3/status", "/v1/pod/etcd-3/info"] {
        let answer = service.get(path).await;
        assert_eq!(answer.status, 404);
        let expected = "Pod etcd-3 not found. There are etcd-0, etcd-1, etcd-2";
        assert_eq!(answer.body, expected);
    }
    assert_eq!(service.get("/v1/pod/kafka-1/status").await.status, 404);

    let service = deploying();
    assert_eq!(
        service.get("/v1/pod/etcd-2/status").await.json(),
        json!({"name": "etcd-2", "tasks": []})
    );
}

#[tokio::test]
async fn task_states() {
    #[track_caller]
    fn check(answer: &Answer, expected: Value) {
        assert_eq!(answer.json()["tasks"][0]["status"], expected);
    }
    for (state, expected) in [
        (TaskState::Staging, "STAGING"),
        (TaskState::Starting, "STARTING"),
        (TaskState::Killing, "KILLING"),
        (TaskState::Unreachable, "UNREACHABLE"),
        (TaskState::Unknown, "UNKNOWN"),
    ] {
        let mut model = samples::healthy_model();
        model
            .seen_mut(SlotName::of(0))
            .and_then(|it| it.task.as_mut())
            .unwrap()
            .state = state;
        let answer = Service::of(&model).get("/v1/pod/etcd-0/status").await;
        check(&answer, json!(expected));
    }
    // A scheduler that has just started has heard of no task: the field is not
    // there.
    let mut model = samples::healthy_model();
    model.observed = Default::default();
    let answer = Service::of(&model).get("/v1/pod/etcd-0/status").await;
    check(&answer, Value::Null);
    let answer = Service::of(&recovering())
        .get("/v1/pod/etcd-1/status")
        .await;
    check(&answer, json!("FAILED"));
}

#[tokio::test]
async fn pod_info() {
    let answer = healthy().get("/v1/pod/etcd-0/info").await.json();
    assert_eq!(
        answer,
        json!([{
            "info": {
                "name": "etcd-0-node",
                "taskId": {"value": "etcd__etcd-0-node__0"},
                "slaveId": {"value": "agent-0"},
                "resources": [
                    {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.1}},
                    {"name": "mem", "type": "SCALAR", "scalar": {"value": 1056.0}},
                    {"name": "disk", "type": "SCALAR", "scalar": {"value": 5376.0}},
                    {"name": "ports", "type": "RANGES", "ranges": {"range": [
                        {"begin": 2379, "end": 2379}, {"begin": 2380, "end": 2380},
                    ]}},
                ],
                "command": {"environment": {"variables": []}},
                "labels": {"labels": [
                    {"key": "offer_hostname", "value": "agent-0.example"},
                    {"key": "reservation_id", "value": "reservation-0"},
                    {"key": "volume_id", "value": "volume-0"},
                ]},
            },
            "status": {
                "taskId": {"value": "etcd__etcd-0-node__0"},
                "state": "TASK_RUNNING",
                "timestamp": 1_763_690_001.5,
                "message": "TASK_RUNNING",
                "healthy": true,
                "containerStatus": {},
            },
        }])
    );
}

/// Asks, answers for the loop, and gives what was asked of it and what came back.
async fn asked_of_the_loop(
    service: &mut Service,
    path: &str,
    answer: Taken,
) -> (Command, u16, String) {
    let request = Request::post(path)
        .header(header::AUTHORIZATION, WRITE)
        .body(Body::empty())
        .unwrap();
    let asking = tokio::spawn(router(service.state.clone()).oneshot(request));
    let order = service.commands.recv().await.unwrap();
    assert_eq!(order.by, Actor::named("alice"));
    order
        .reply
        .send(answer.map(crate::state::commands::Accepted::without_operation))
        .unwrap();
    let response = asking.await.unwrap().unwrap();
    let status = response.status().as_u16();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    let body = String::from_utf8(body.to_vec()).unwrap();
    (order.command, status, body)
}

#[tokio::test]
async fn restarting_a_pod() {
    let mut service = healthy();
    let path = "/v1/pod/etcd-1/restart";
    let pod = SlotName::of(1);
    let refused = CommandRefusal::CancelReplace(pod, CancelRefusal::TooLate);
    let replies = [
        (Ok(None), 200, "etcd-1-node"),
        (
            Err(CommandRefusal::UnknownPod(pod)),
            404,
            "Pod etcd-1 not found",
        ),
        (Err(refused), 409, "too late"),
    ];
    for (answer, expected, text) in replies {
        let (command, status, body) = asked_of_the_loop(&mut service, path, answer).await;
        assert_eq!(command, Command::RestartPod { pod });
        assert_eq!(status, expected);
        assert!(body.contains(text), "{body}");
        if status == 200 {
            assert_eq!(
                serde_json::from_str::<Value>(&body).unwrap(),
                json!({"pod": "etcd-1", "tasks": ["etcd-1-node"]})
            );
        }
    }
    let unknown = "/v1/pod/etcd-9/restart";
    assert_eq!(service.ask("POST", unknown, Some(WRITE)).await.status, 404);

    // A loop that is gone is said to be gone.
    let state = service.state.clone();
    drop(service.commands);
    let request = Request::post(path)
        .header(header::AUTHORIZATION, WRITE)
        .body(Body::empty())
        .unwrap();
    let response = router(state).oneshot(request).await.unwrap();
    assert_eq!(response.status().as_u16(), 503);
}

#[tokio::test]
async fn replacing_a_pod() {
    let mut service = healthy();
    let pod = SlotName::of(1);
    for (query, place, force, dry_run) in [
        ("replace", ReplaceLocation::Any, false, false),
        ("replace?force=true", ReplaceLocation::Any, true, false),
        (
            "replace?place=in-place",
            ReplaceLocation::InPlace,
            false,
            false,
        ),
        (
            "replace?place=elsewhere&dry_run=true",
            ReplaceLocation::Elsewhere,
            false,
            true,
        ),
        ("reset", ReplaceLocation::InPlace, false, false),
    ] {
        let path = format!("/v1/pod/etcd-1/{query}");
        let said = Ok(Some("It stays where it is.".to_owned()));
        let asked = asked_of_the_loop(&mut service, &path, said).await;
        let (command, status, body) = asked;
        let how = ReplaceOptions { place, force };
        assert_eq!(command, Command::ReplacePod { pod, how });
        assert_eq!(status, 200);
        assert!(body.contains("It stays where it is."), "{body}");
        assert_eq!(body.contains("dry_run"), dry_run, "{body}");
    }
    let path = "/v1/pod/etcd-1/replace";
    let refusal = CommandRefusal::Replace(pod, ReplaceRefusal::OnlyVoter);
    let asked = asked_of_the_loop(&mut service, path, Err(refusal));
    let (_, status, body) = asked.await;
    assert_eq!(status, 409);
    let expected = "Cannot replace etcd-1: the pod has the only voter";
    assert!(body.contains(expected), "{body}");
    let unclear = "/v1/pod/etcd-1/replace?force=perhaps";
    assert_eq!(service.ask("POST", unclear, Some(WRITE)).await.status, 400);
}

#[tokio::test]
async fn pausing_a_pod_and_letting_it_go_on() {
    let mut service = healthy();
    let pod = SlotName::of(1);
    for (path, expected) in [
        ("/v1/pod/etcd-1/pause", Command::PausePod { pod }),
        ("/v1/pod/etcd-1/resume", Command::ResumePod { pod }),
    ] {
        let (command, status, _) = asked_of_the_loop(&mut service, path, Ok(None)).await;
        assert_eq!((command, status), (expected, 200));
    }
    let cost = PauseRefusal::WouldLoseQuorum(WouldLoseQuorum {
        unheard: Vec::new(),
        left: 1,
        voters: 3,
        paused: vec![SlotName::of(0)],
        down: Vec::new(),
    });
    let refusal = Err(CommandRefusal::Pause(pod, cost));
    let path = "/v1/pod/etcd-1/pause";
    let (_, status, body) = asked_of_the_loop(&mut service, path, refusal).await;
    assert_eq!(status, 409);
    assert!(body.contains("1 of 3 voters"), "{body}");
}

#[tokio::test]
async fn states_around_a_pause() {
    for (wanted, launched_paused, expected) in [
        (false, false, "RUNNING"),
        (true, false, "PAUSING"),
        (true, true, "PAUSED"),
        (false, true, "STARTING"),
    ] {
        let mut model = samples::healthy_model();
        let pod = model.state.edit_slots().get_mut(SlotName::of(1)).unwrap();
        *pod.edit_paused() = wanted.then(|| Paused {
            by: Initiator::Operator("alice".into()),
            since: Timestamp(1),
        });
        pod.edit_launch().as_mut().unwrap().paused = launched_paused;
        let status = Service::of(&model).get("/v1/pod/etcd-1/status").await;
        assert_eq!(status.json()["tasks"][0]["status"], expected);
    }
}

#[tokio::test]
async fn a_member_that_leaves_is_found_by_its_name() {
    let mut model = samples::healthy_model();
    model
        .state
        .edit_slots()
        .hand_over(SlotName::of(0), samples::NOW);
    let service = Service::of(&model);
    let names = service.get("/v1/pod").await.json();
    assert_eq!(
        names,
        json!(["etcd-0", "etcd-1", "etcd-2", "etcd-0-leaving"])
    );
    let path = "/v1/pod/etcd-0-leaving/status";
    assert_eq!(service.get(path).await.status, 200);
    assert_eq!(service.get("/v1/pod/etcd-10000/status").await.status, 404);
}
