//! Tests that a scheduler without state does not overlook a running service that the Mesos master
//! hides from it. The master is a mock.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::BytesMut;
use etcd_planner::Model;
use etcd_planner::model::state::TargetId;
use futures_util::{StreamExt, stream};
use mesos_v1::master::response::{self, get_executors, get_frameworks};
use mesos_v1::scheduler::{Event as MesosEvent, event};
use mesos_v1::{Access, Masters, SessionConfig, master, recordio};
use prost::Message;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::*;
use crate::samples;
use crate::state::facts::{self, Fact};

/// The ID of the temporary framework that the scheduler registers while it searches for an earlier
/// service.
const WITNESS_ID: &str = "witness";

/// A mock Mesos master. `hides` names the kind of object that it omits from its responses, such as
/// "tasks".
#[derive(Clone, Copy)]
struct MockMaster {
    has_service: bool,
    hides: &'static str,
}

async fn subscribe() -> Response {
    let framework_id = v1::FrameworkId {
        value: WITNESS_ID.into(),
    };
    let subscribed = MesosEvent {
        r#type: Some(event::Type::Subscribed.into()),
        subscribed: Some(event::Subscribed {
            framework_id,
            ..Default::default()
        }),
        ..Default::default()
    };
    let mut record = BytesMut::new();
    recordio::encode_record(&subscribed.encode_to_vec(), &mut record);
    let first = stream::iter([Ok::<_, std::io::Error>(record.freeze())]);
    let headers = [
        ("Content-Type", "application/x-protobuf"),
        ("Mesos-Stream-Id", "s1"),
    ];
    let body = Body::from_stream(first.chain(stream::pending()));
    (headers, body).into_response()
}

async fn roles(State(MockMaster { hides, .. }): State<MockMaster>) -> Response {
    let visible_roles = match hides {
        "roles" => json!([]),
        _ => json!([{"name": "etcd-role", "weight": 1.0}]),
    };
    axum::Json(json!({"roles": visible_roles})).into_response()
}

fn framework(id: &str, name: &str, is_busy: bool) -> get_frameworks::Framework {
    get_frameworks::Framework {
        framework_info: v1::FrameworkInfo {
            id: Some(v1::FrameworkId { value: id.into() }),
            name: name.into(),
            ..Default::default()
        },
        allocated_resources: vec![v1::Resource::default(); is_busy.into()],
        ..Default::default()
    }
}

async fn operator_api(State(master): State<MockMaster>, body: Bytes) -> Vec<u8> {
    use master::call::Type;
    let is_shown = |what| master.has_service && master.hides != what;
    let executor_id = v1::ExecutorId { value: "e".into() };
    let framework_id = v1::FrameworkId {
        value: "before".into(),
    };
    let mut answer = master::Response::default();
    match master::Call::decode(body).unwrap().r#type() {
        Type::GetFrameworks => {
            let witness = framework(WITNESS_ID, "etcd.starting", false);
            let mut frameworks = vec![witness, framework("before", "etcd", true)];
            frameworks.truncate(1 + usize::from(master.has_service));
            frameworks.retain(|_| master.hides != "frameworks");
            answer.get_frameworks = Some(response::GetFrameworks {
                frameworks,
                ..Default::default()
            });
        }
        Type::GetTasks => {
            let task = v1::Task {
                name: "etcd-0-node".into(),
                framework_id,
                executor_id: Some(executor_id),
                state: v1::TaskState::TaskRunning.into(),
                ..Default::default()
            };
            answer.get_tasks = Some(response::GetTasks {
                tasks: vec![task; is_shown("tasks").into()],
                ..Default::default()
            });
        }
        Type::GetExecutors => {
            let executor = get_executors::Executor {
                executor_info: v1::ExecutorInfo {
                    executor_id,
                    framework_id: Some(framework_id),
                    ..Default::default()
                },
                ..Default::default()
            };
            answer.get_executors = Some(response::GetExecutors {
                executors: vec![executor; is_shown("executors").into()],
                ..Default::default()
            });
        }
        _ => answer.get_agents = Some(response::GetAgents::default()),
    }
    answer.encode_to_vec()
}

/// Starts a scheduler without state against a mock master. Returns "subscribes", or the scheduler's
/// reason for not adopting the service.
async fn start_scheduler(has_service: bool, hides: &'static str) -> String {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let masters = listener.local_addr().unwrap().to_string();
    let masters: Masters = masters.parse().unwrap();
    let router = axum::Router::new()
        .route("/api/v1/scheduler", post(subscribe))
        .route("/api/v1", post(operator_api))
        .route("/roles", get(roles))
        .with_state(MockMaster { has_service, hides });
    tokio::spawn(async move { axum::serve(listener, router).await });

    let target = TargetId("t-1".into());
    let model = Model::new(
        target.clone(),
        samples::target(),
        PersistedState::new(target),
    );
    let (_publisher, published) = watch::channel(Arc::new(samples::published(&model)));
    let service = v1::FrameworkInfo {
        name: "etcd".into(),
        principal: Some("etcd-principal".into()),
        roles: vec!["etcd-role".into()],
        ..Default::default()
    };
    let (facts, mut received) = facts::channel();
    let finder = ServiceFinder {
        witness: Witness::for_service(SessionConfig::new(masters.clone(), service)),
        master: OperatorClient::new(masters, &Access::default()).unwrap(),
        published,
        facts,
        had_cas: false,
    };
    let (_lost_state, lost) = watch::channel(StateRecovery::NotRestored);
    let members = Client::default();
    let outcome = async {
        tokio::select! {
            biased;
            Some(Fact::Event(Event::NotAdopted(why))) = received.recv() => why.to_string(),
            Ok(_) = Box::pin(finder.find_initial_state(lost, &members)) => "subscribes".to_owned(),
        }
    };
    let outcome = tokio::time::timeout(Duration::from_secs(20), outcome).await;
    outcome.expect("the scheduler neither subscribes nor says why")
}

#[tokio::test]
async fn what_the_master_hides_does_not_count_as_absent() {
    for hidden in ["roles", "frameworks", "tasks", "executors"] {
        let outcome = start_scheduler(true, hidden).await;
        let expected = format!("does not show all {hidden} to principal etcd-principal");
        assert!(outcome.contains(&expected), "{hidden}: {outcome}");
    }
    let outcome = start_scheduler(true, "nothing").await;
    assert!(
        outcome.contains("which volume each member uses"),
        "{outcome}"
    );
    assert_eq!(start_scheduler(false, "nothing").await, "subscribes");
}
