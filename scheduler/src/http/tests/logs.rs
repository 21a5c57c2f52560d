//! Tests the API for pod logs, against a fake Mesos agent that serves sandbox files.

use std::sync::Mutex;

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use axum::routing::get;
use etcd_api::logs::Log;
use etcd_planner::model::offer::{AgentFacts, AgentId, ExecutorId, Hostname};
use mesos_v1::{Access as MesosAccess, OperatorClient};

use super::*;

/// The contents of the fake agent's sandbox files, by `EXECUTOR_ID/FILE_NAME`.
type Files = Arc<Mutex<BTreeMap<String, String>>>;

/// Starts a fake agent whose `/files/read` endpoint behaves as in Mesos 1.11, and returns its
/// address.
async fn start_fake_agent(files: Files) -> String {
    let read = async move |Query(query): Query<BTreeMap<String, String>>|
                -> Result<Json<Value>, StatusCode> {
        let path =
            query["path"].strip_prefix("/frameworks/b9ff885a-0001-0003/executors/");
        let path = path.unwrap().replace("/runs/latest/", "/");
        let files = files.lock().unwrap();
        let text = files.get(&path).ok_or(StatusCode::NOT_FOUND)?;
        if text == "refused" {
            return Err(StatusCode::FORBIDDEN);
        }
        let number = |name: &str| query.get(name).and_then(|it| it.parse::<usize>().ok());
        let Some(offset) = number("offset") else {
            return Ok(Json(json!({"offset": text.len(), "data": ""})));
        };
        let end = (offset + number("length").unwrap()).min(text.len());
        Ok(Json(
            json!({"offset": offset, "data": text[offset.min(end)..end]}),
        ))
    };
    let router = axum::Router::new().route("/files/read", get(read));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

fn with_agents(mut model: Model, address: &str) -> Model {
    let facts = (0..3).map(|index| {
        let id = AgentId(format!("agent-{index}"));
        let facts = AgentFacts {
            id: id.clone(),
            hostname: Hostname(format!("agent-{index}.example")),
            address: address.to_owned(),
            attributes: BTreeMap::new(),
            domain: None,
            tells_of_operations: true,
            resizes_volumes: true,
            reservations: BTreeMap::new(),
            unavailable_from: None,
            is_drained: false,
            is_deactivated: false,
        };
        (id, facts)
    });
    model.observed.agents = Some(facts.collect());
    model
}

/// Returns a service whose fake agent serves these files, and a handle for changing the files.
async fn service_with_files(files: &[(&str, &str)]) -> (Service, Files) {
    let files = files
        .iter()
        .map(|(name, text)| (text_of(name), text_of(text)));
    let files: Files = Arc::new(Mutex::new(files.collect()));
    let address = start_fake_agent(Arc::clone(&files)).await;
    let service = Service::of(&with_agents(samples::healthy_model(), &address));
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let masters = "127.0.0.1:1".parse().unwrap();
    let master = OperatorClient::new(masters, &MesosAccess::default()).unwrap();
    service.state.master.set(master).unwrap();
    (service, files)
}

fn text_of(text: &str) -> String {
    text.to_owned()
}

async fn log(service: &Service, query: &str) -> Log {
    let answer = service.get(&format!("/v1/pod/etcd-1/logs?{query}")).await;
    assert_eq!(answer.status, 200, "{query}: {}", answer.body);
    serde_json::from_str(&answer.body).unwrap()
}

/// Returns all log lines for `query`, requesting further parts until no more follow.
async fn whole_log(service: &Service, query: &str) -> Vec<String> {
    let mut part = log(service, query).await;
    let mut lines = part.lines;
    while part.more {
        part = log(service, &format!("after={}", part.next)).await;
        lines.extend(part.lines);
    }
    lines
}

const CURRENT_LOG: &str = "etcd__etcd__1/stderr";
const ROTATED_LOG: &str = "etcd__etcd__1/stderr.1";

#[tokio::test]
async fn the_last_lines_also_from_the_file_before() {
    // The rotated log is larger than one read from the agent.
    let old: String = (0..20_000).map(|line| format!("{line}\n")).collect();
    let new = "2026-12-20T15:29:47.1Z  INFO starting etcd\na\nb\n";
    let (service, files) =
        service_with_files(&[(ROTATED_LOG, &old), (CURRENT_LOG, new)]).await;
    assert_eq!(whole_log(&service, "lines=1").await, ["b"]);
    let expected = ["19998", "19999", "a", "b"];
    assert_eq!(whole_log(&service, "lines=4").await, expected);
    assert_eq!(whole_log(&service, "lines=15000").await.len(), 15_000);
    assert_eq!(whole_log(&service, "lines=0").await, [""; 0]);
    let executor_lines = log(&service, "executor&lines=3").await.lines;
    assert_eq!(executor_lines, [new.lines().next().unwrap(), "a", "b"]);

    // Follows the log while new lines are appended, and then across a log rotation.
    let end = log(&service, "lines=0").await.next;
    let part = log(&service, &format!("after={end}")).await;
    assert_eq!(
        (part.lines, part.more, &part.next),
        (Vec::new(), false, &end)
    );
    let write = |name: &str, text: &str| {
        files
            .lock()
            .unwrap()
            .insert(name.to_owned(), text.to_owned());
    };
    write(CURRENT_LOG, &format!("{new}c\nhal"));
    let part = log(&service, &format!("after={end}")).await;
    assert_eq!((part.lines, part.more), (vec!["c".to_owned()], false));
    write(ROTATED_LOG, &format!("{new}c\nhalf\n"));
    write(CURRENT_LOG, "d\n");
    let after = format!("after={}", part.next);
    assert_eq!(whole_log(&service, &after).await, ["half", "d"]);
}

#[tokio::test]
async fn a_log_goes_on_after_a_restart() {
    let files = [
        (CURRENT_LOG, "a\nlast words"),
        ("etcd__etcd__9/stderr", "new\n"),
    ];
    let (mut service, _) = service_with_files(&files).await;
    let before = log(&service, "").await;
    assert_eq!((before.lines, before.more), (vec!["a".to_owned()], false));

    let mut published = (*service.state.published()).clone();
    let pod = published
        .state
        .edit_slots()
        .get_mut(SlotName::of(1))
        .unwrap();
    pod.edit_launch().as_mut().unwrap().executor_id = ExecutorId("etcd__etcd__9".into());
    service.state.published = watch::channel(Arc::new(published)).1;
    let rest = log(&service, &format!("after={}", before.next)).await;
    assert!(rest.more);
    assert_eq!(
        (rest.lines, rest.restarted),
        (vec!["last words".to_owned()], false)
    );
    let change = log(&service, &format!("after={}", rest.next)).await;
    assert!(change.restarted && change.more && change.lines.is_empty());
    let after = format!("after={}", change.next);
    assert_eq!(whole_log(&service, &after).await, ["new"]);

    // While the pod has no task because it waits for a new reservation, the log has no new lines.
    let mut published = (*service.state.published()).clone();
    *published
        .state
        .edit_slots()
        .get_mut(SlotName::of(1))
        .unwrap()
        .edit_launch() = None;
    service.state.published = watch::channel(Arc::new(published)).1;
    let while_waiting = log(&service, &format!("after={}", rest.next)).await;
    assert_eq!(
        (while_waiting.lines, while_waiting.next, while_waiting.more),
        (Vec::new(), rest.next, false)
    );
}

#[tokio::test]
async fn why_there_is_no_log() {
    async fn check(service: &Service, query: &str, status: u16, expected_text: &str) {
        let answer = service.get(&format!("/v1/pod/{query}")).await;
        assert_eq!(answer.status, status, "{query}: {}", answer.body);
        assert!(
            answer.body.contains(expected_text),
            "{query}: {}",
            answer.body
        );
    }
    let (mut service, _) = service_with_files(&[(CURRENT_LOG, "refused")]).await;
    check(&service, "etcd-7/logs", 404, "Pod etcd-7 not found").await;
    check(&service, "etcd-0/logs", 404, "Mesos deletes logs").await;
    check(&service, "etcd-1/logs", 503, "access_sandboxes").await;
    check(&service, "etcd-1/logs?lines=x", 400, "whole number").await;
    for cursor in ["x", "a/b/stdout/1", "a/b/stderr/-1", "a/b%26c/stderr/1"] {
        check(
            &service,
            &format!("etcd-1/logs?after={cursor}"),
            400,
            "`next`",
        )
        .await;
    }
    let mut published = (*service.state.published()).clone();
    published.agents.as_mut().unwrap().clear();
    *published
        .state
        .edit_slots()
        .get_mut(SlotName::of(2))
        .unwrap()
        .edit_launch() = None;
    service.state.published = watch::channel(Arc::new(published)).1;
    check(
        &service,
        "etcd-0/logs",
        503,
        "agent-0.example is not connected",
    )
    .await;
    check(&service, "etcd-2/logs", 409, "not launched yet").await;
}

#[tokio::test]
async fn the_page_shows_the_last_lines_as_text() {
    let lines = "first\n<script>alert(1)</script>\n";
    let (mut service, _) = service_with_files(&[(CURRENT_LOG, lines)]).await;
    // If the API requires no token, everyone may view the web UI.
    service.state.access = Arc::new(Access::Open);
    let page = service.ask("GET", "/page/pod?name=etcd-1", None).await.body;
    assert!(page.contains("<code>first</code>"), "{page}");
    assert!(page.contains("&lt;script&gt;alert(1)"), "{page}");
    let page = service.ask("GET", "/page/pod?name=etcd-0", None).await.body;
    assert!(page.contains("Mesos deletes logs"), "{page}");
}
