//! Every route's shape, against samples in the reference's form, and who gets
//! in. The router is asked directly; sockets come in at the end.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use axum::body::{Body, to_bytes};
use axum::http::{Request, header};
use etcd_config::GivenOptions;
use etcd_launch::SlotName;
use etcd_planner::model::observed::{MesosLink, Probe, TaskState};
use etcd_planner::model::refusal::OfferRefusal;
use etcd_planner::model::state::{Cluster, EndKind, LaunchEnd, Volume};
use etcd_planner::waiting::OffersRefused;
use etcd_planner::{Model, Timestamp, WaitingReason};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, watch};
use tower::ServiceExt;

use super::*;
use crate::adapters::artifacts::{Artifacts, EtcdSource, ExecutorSource};
use crate::adapters::mesos::agents::ListAge;
use crate::adapters::retired_secrets::RevokedSecrets;
use crate::adapters::store::Store;
use crate::api::access::Access;
use crate::controllers::backups::restore_source::RestoreSources;
use crate::controllers::backups::verification::VerificationTasks;
use crate::controllers::certificates::Certificates;
use crate::controllers::options::start_options::StartOptions;
use crate::samples;
use crate::state::commands::{Actor, Command, CommandRefusal, LoopCommand, Order};
use crate::state::facts::FactSender;
use crate::state::published::Published;
use crate::telemetry::events::EventLog;

mod archives;
mod certificates;
mod changing;
mod conditions;
mod configurations;
mod debug;
mod events;
mod logs;
mod openapi;
mod other_sites;
mod page;
mod pages;
mod plan_commands;
mod plans;
mod pods;
mod previews;
mod queries;
mod snapshot;

const READ: &str = "Bearer read-read-read-read";
const WRITE: &str = "Bearer write-write-write";

/// A service behind the router, and the ends that the loop would hold.
pub(crate) struct Service {
    pub(crate) state: ApiState,
    commands: Orders,
    publisher: watch::Sender<Arc<Published>>,
    _directory: TempDir,
}

/// The event loop's end of the command queue, for tests that only answer operators' commands.
struct Orders(mpsc::Receiver<LoopCommand>);

impl Orders {
    fn channel() -> (mpsc::Sender<LoopCommand>, Self) {
        let (sender, receiver) = mpsc::channel(1);
        (sender, Orders(receiver))
    }

    /// The starts of operations are dropped, so their requests are answered without an ID.
    async fn recv(&mut self) -> Option<Order> {
        loop {
            if let LoopCommand::Operator(order) = self.0.recv().await? {
                return Some(order);
            }
        }
    }

    fn close(&mut self) {
        self.0.close();
    }
}

struct Answer {
    status: u16,
    headers: axum::http::HeaderMap,
    body: String,
}

impl Answer {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }

    fn header(&self, name: header::HeaderName) -> &str {
        self.headers[name].to_str().unwrap()
    }
}

impl Service {
    pub(crate) fn showing(published: Published) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for name in ["etcd-executor", "etcd", "etcdctl"] {
            write_program(&directory, name);
        }
        let tokens = directory.path().join("tokens");
        std::fs::write(
            &tokens,
            "read:read-read-read-read\nwrite-write-write alice\n",
        )
        .unwrap();
        let artifacts = Artifacts::open(
            &ExecutorSource::File(directory.path().join("etcd-executor")),
            &EtcdSource::Directory(directory.path().to_owned()),
            &directory.path().join("state"),
        )
        .unwrap();
        let store = Store::open(&directory.path().join("state")).unwrap();
        let store = Arc::new(store);
        let (sender, receiver) = watch::channel(Arc::new(published));
        let (commands, received) = Orders::channel();
        let healthy = samples::published(&samples::healthy_model());
        let backups = samples::backups(directory.path(), &store, healthy);
        let verification =
            VerificationTasks::new(receiver.clone(), FactSender::without_loop());
        let restore_sources = RestoreSources::new(
            Arc::clone(&backups),
            receiver.clone(),
            FactSender::without_loop(),
        );
        Service {
            state: ApiState {
                published: receiver,
                commands,
                fact_sender: FactSender::without_loop(),
                etcd_client: Default::default(),
                database_readers: Default::default(),
                secrets: Default::default(),
                findings: Default::default(),
                crashed_tasks: watch::channel(Default::default()).1,
                mesos_credential: None,
                events: Arc::new(EventLog::starting("0.1.0", samples::NOW)),
                offer_history: Arc::default(),
                history: Arc::default(),
                metrics: Arc::default(),
                certificates: Arc::new(Certificates::with_secrets(
                    Arc::clone(&store),
                    &samples::options_in(&directory.path().join("state")),
                    None,
                    Default::default(),
                )),
                tls: None,
                master: Arc::default(),
                agent_list: ListAge::default(),
                store,
                artifacts: Arc::new(artifacts),
                access: Arc::new(
                    Access::from_file(&tokens, RevokedSecrets::default()).unwrap(),
                ),
                options: Arc::new(samples::options()),
                backups,
                verification: Arc::new(verification),
                restore_sources: Arc::new(restore_sources),
                snapshots: Arc::default(),
                status: Default::default(),
                compute_status: etcd_planner::status::status,
                start_options: Arc::new(StartOptions {
                    options: samples::options(),
                    given: GivenOptions::default(),
                    marathon: Default::default(),
                }),
            },
            commands: received,
            publisher: sender,
            _directory: directory,
        }
    }

    fn of(model: &Model) -> Self {
        Service::showing(samples::published(model))
    }

    async fn ask(&self, method: &str, path: &str, token: Option<&str>) -> Answer {
        self.ask_with(method, path, token, Body::empty()).await
    }

    async fn ask_with(
        &self,
        method: &str,
        path: &str,
        token: Option<&str>,
        body: Body,
    ) -> Answer {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(token) = token {
            request = request.header(header::AUTHORIZATION, token);
        }
        let response = router(self.state.clone())
            .oneshot(request.body(body).unwrap())
            .await
            .unwrap();
        let (parts, body) = response.into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        Answer {
            status: parts.status.as_u16(),
            headers: parts.headers,
            body: String::from_utf8(body.to_vec()).unwrap(),
        }
    }

    async fn get(&self, path: &str) -> Answer {
        self.ask("GET", path, Some(READ)).await
    }
}

fn write_program(directory: &TempDir, name: &str) {
    let path = directory.path().join(name);
    etcd_launch::write_executable(&path, format!("this is {name}")).unwrap();
}

fn healthy() -> Service {
    Service::of(&samples::healthy_model())
}

/// Two members run, and no agent is good enough for the third.
fn deploying() -> Service {
    let mut model = samples::healthy_model();
    let third = SlotName::of(2);
    model.state.edit_slots().remove(third);
    model.update_seen(third, |it| it.task = None);
    model.update_seen(third, |it| it.set_probe(None));
    let incarnation = model.state.cluster().incarnation().unwrap().clone();
    *model.state.edit_cluster() = Cluster::bootstrapping(incarnation);
    let unique = OfferRefusal::Constraint {
        rule: "hostname UNIQUE".into(),
    };
    let reason = WaitingReason::OffersRefused(OffersRefused {
        refusals: BTreeMap::from([(unique, 2)]),
        ..OffersRefused::default()
    });
    let waiting = BTreeMap::from([(third, reason)]);
    Service::showing(samples::published_with(&model, waiting, None))
}

/// All were complete, and etcd-1 has failed.
fn recovering() -> Model {
    let mut model = samples::healthy_model();
    let pod = SlotName::of(1);
    let launch = model
        .state
        .edit_slots()
        .get_mut(pod)
        .unwrap()
        .edit_launch()
        .as_mut();
    launch.unwrap().end = Some(LaunchEnd {
        at: samples::NOW,
        kind: EndKind::Failed,
        why: "TASK_FAILED: out of memory".into(),
    });
    model.update_seen(pod, |it| it.task = None);
    model.update_seen(pod, |it| it.set_probe(None));
    model
}

#[tokio::test]
async fn commands_have_the_master_asked_first() {
    for (method, path) in [
        ("POST", "/v1/pod/etcd-0/restart"),
        ("GET", "/v1/agents/host/may-delete"),
        ("PUT", "/v1/configurations/target?dry_run=true"),
    ] {
        let service = healthy();
        let mut published = service.state.published.clone();
        let list = &service.state.agent_list;
        tokio::select! {
            biased;
            () = list.rest(&mut published, Duration::from_secs(300)) => {}
            answer = service.ask(method, path, Some(WRITE)) => panic!("{path}: {}", answer.body),
        }
        assert!(service.commands.0.is_empty(), "{path} has not waited");
    }
}

#[tokio::test]
async fn who_gets_in() {
    let service = healthy();
    for (method, path, token, status) in [
        ("GET", "/v1/status", None, 401),
        ("GET", "/v1/status", Some("Bearer wrong-wrong-wrong"), 401),
        ("GET", "/v1/status", Some(READ), 200),
        ("GET", "/v1/status", Some(WRITE), 200),
        ("GET", "/v1/status", Some("token=write-write-write"), 200),
        ("GET", "/nowhere", None, 401),
        ("GET", "/nowhere", Some(READ), 404),
        ("POST", "/v1/pod/etcd-0/restart", None, 401),
        ("POST", "/v1/pod/etcd-0/restart", Some(READ), 403),
        ("POST", "/v1/plans/deploy/stop", Some(READ), 403),
        ("POST", "/v1/status", Some(WRITE), 405),
        ("GET", "/v1/pod/etcd-0/restart", Some(WRITE), 405),
        ("GET", "/v1/metrics/prometheus", None, 401),
        ("GET", "/v1/livez", None, 200),
        ("GET", "/artifacts/x/etcd", None, 404),
        ("GET", "/artifacts/../v1/status", None, 401),
        ("GET", "//v1/livez", None, 401),
    ] {
        let answer = service.ask(method, path, token).await;
        assert_eq!(answer.status, status, "{method} {path} {token:?}");
        if status == 401 {
            let challenge = answer.header(header::WWW_AUTHENTICATE);
            assert!(challenge.starts_with("Bearer realm="), "{challenge}");
        }
        if matches!(status, 401 | 403 | 404 | 405) {
            let problem: etcd_api::Problem = serde_json::from_str(&answer.body).unwrap();
            assert!(!problem.message.contains("wrong-wrong"), "{path}");
        }
    }
}

#[tokio::test]
async fn large_bodies_are_refused() {
    let answer = healthy()
        .ask_with(
            "POST",
            "/v1/plans/deploy/start",
            Some(WRITE),
            vec![b' '; BODY_LIMIT_BYTES + 1].into(),
        )
        .await;
    assert_eq!(answer.status, 413);
    assert!(
        answer.json()["message"]
            .as_str()
            .unwrap()
            .contains("65536 bytes")
    );
}

#[tokio::test(start_paused = true)]
async fn a_slow_body_is_the_clients_fault() {
    let body =
        Body::from_stream(futures_util::stream::pending::<std::io::Result<Vec<u8>>>());
    let answer = healthy()
        .ask_with("POST", "/v1/plans/deploy/start", Some(WRITE), body)
        .await;
    assert_eq!(
        (answer.status, &answer.json()["code"]),
        (408, &json!("body_timeout"))
    );
}

#[tokio::test]
async fn fetching_programs() {
    let service = healthy();
    let now = std::time::Instant::now();
    let artifacts = &service.state.artifacts;
    let fetch = artifacts
        .fetch(artifacts.served(), "http://x", now)
        .unwrap();
    for uri in fetch.uris {
        let path = uri.uri.strip_prefix("http://x").unwrap();
        let answer = service.ask("GET", path, None).await;
        let expected = format!("this is {}", uri.output_file);
        assert_eq!((answer.status, &answer.body), (200, &expected));
        assert_eq!(
            answer.header(header::CONTENT_LENGTH),
            expected.len().to_string()
        );
        let head = service.ask("HEAD", path, None).await;
        assert_eq!((head.status, head.body.as_str()), (200, ""));
        let base = path.rsplit_once('/').unwrap().0;
        for (bad, status) in [
            ("tokens", 404),
            ("etcdutl", 404),
            ("..%2Ftokens", 404),
            ("%2e%2e/tokens", 401),
            ("", 401),
        ] {
            let answer = service.ask("GET", &format!("{base}/{bad}"), None).await;
            assert_eq!(answer.status, status, "{bad}");
        }
    }
}

/// Hundreds of connections that never finish their request lock nobody out, and invented
/// methods leave nothing behind.
#[tokio::test]
async fn liveness_answers_whatever_others_do() {
    let service = healthy();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(serve(
        listener,
        service.state.clone(),
        None,
        std::future::pending(),
    ));
    let mut others = Vec::new();
    for _ in 0..300 {
        let mut other = tokio::net::TcpStream::connect(address).await.unwrap();
        other.write_all(b"GET /v1/li").await.unwrap();
        others.push(other);
    }
    for _ in 0..20 {
        let asked = async {
            let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
            let request = b"GET /v1/livez HTTP/1.1\r\nhost: x\r\n\r\n";
            client.write_all(request).await.unwrap();
            let mut answer = [0; 15];
            client.read_exact(&mut answer).await.unwrap();
            assert_eq!(&answer, b"HTTP/1.1 200 OK");
        };
        let limit = Duration::from_secs(5);
        tokio::time::timeout(limit, asked)
            .await
            .expect("locked out");
    }
    for number in 0..100 {
        service.ask(&format!("X{number}"), "/v1/livez", None).await;
    }
    let metrics = service
        .ask("GET", "/v1/metrics/prometheus", Some(READ))
        .await
        .body;
    assert!(
        !metrics.contains("X1") && metrics.contains("\"other\""),
        "{metrics}"
    );
}

#[tokio::test]
async fn a_refused_upload_gets_its_response() {
    let service = healthy();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let mut client = tokio::net::TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    tokio::spawn(serve(
        listener,
        service.state.clone(),
        None,
        std::future::pending(),
    ));
    // More than the sockets' buffers hold.
    let body = vec![0; 12 << 20];
    let head = format!(
        "POST /v1/backups/import HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    let mut status = [0; 12];
    let exchange = async {
        client.write_all(head.as_bytes()).await?;
        client.write_all(&body).await?;
        client.read_exact(&mut status).await
    };
    tokio::time::timeout(Duration::from_secs(60), exchange)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(&status, b"HTTP/1.1 401");
}

/// An agent fetches programs while its host has as many requests as one may have.
#[tokio::test]
async fn one_request_too_many_waits_for_its_turn() {
    let service = healthy();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let never = std::future::pending();
    tokio::spawn(serve(listener, service.state.clone(), None, never));
    let ask = async |request: String| {
        let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
        client.write_all(request.as_bytes()).await.unwrap();
        client
    };
    let mut busy = Vec::new();
    for _ in 0..64 {
        // The scheduler asks for the body as soon as it answers the request.
        let request = format!(
            "POST /v1/plans/deploy/start HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\n\
             authorization: {WRITE}\r\ncontent-length: 9\r\n\r\n"
        );
        let mut client = ask(request).await;
        let mut answer = [0; 12];
        client.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"HTTP/1.1 100");
        busy.push(client);
    }
    let mut one_more = ask("GET /v1/livez HTTP/1.1\r\nhost: x\r\n\r\n".into()).await;
    let mut answer = [0; 15];
    let answered = one_more.read_exact(&mut answer);
    let early = tokio::time::timeout(Duration::from_millis(200), answered).await;
    assert!(early.is_err(), "not kept waiting: {early:?}");
    busy.pop();
    let answered = one_more.read_exact(&mut answer);
    let limit = Duration::from_secs(5);
    let answered = tokio::time::timeout(limit, answered).await;
    answered.expect("its turn never came").unwrap();
    assert_eq!(&answer, b"HTTP/1.1 200 OK");
}

/// Over a socket: that it listens, answers, and ends when told to although a
/// client still holds its connection.
#[tokio::test]
async fn serving_and_stopping() {
    let service = healthy();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let serving = tokio::spawn(serve(listener, service.state.clone(), None, async {
        stopped.await.unwrap();
    }));
    let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
    client
        .write_all(b"GET /v1/livez HTTP/1.1\r\nhost: x\r\n\r\n")
        .await
        .unwrap();
    let mut answer = vec![0; 1024];
    let length = client.read(&mut answer).await.unwrap();
    assert!(answer[..length].starts_with(b"HTTP/1.1 200 OK"));
    stop.send(()).unwrap();
    tokio::time::timeout(Duration::from_secs(20), serving)
        .await
        .expect("it ends within its drain time")
        .unwrap()
        .unwrap();
}

async fn serve(
    listener: TcpListener,
    state: ApiState,
    tls: Option<Arc<Tls>>,
    stop: impl Future<Output = ()> + Send + 'static,
) -> std::io::Result<()> {
    serve_api(
        listener,
        Arc::clone(&state.access),
        router(state),
        tls,
        stop,
    )
    .await
}
