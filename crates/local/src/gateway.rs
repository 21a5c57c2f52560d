//! The gateway of `make up`: plays the parts of DC/OS that the `dcos` clients talk to.
//!
//! | path | played part | file |
//! |---|---|---|
//! | `/package`, `/cosmos/service` | Cosmos, which installs packages | `cosmos.rs` |
//! | `/marathon` | Marathon, which runs schedulers | `marathon.rs`, `services.rs`, `process.rs`, `launch.rs` |
//! | `/service/NAME`, `/mesos`, `/agent/ID` | Admin Router: passes on to what is real | `proxy.rs`, `routes.rs` |
//! | `/system/v1/logs` | logs of tasks | `logs.rs` |
//! | port 53, where agents have networks of their own | the DNS | `../names.rs` |
//!
//! It listens on a loopback address and requires the token of `make up`. Only files and hosts
//! that a package names can be reached through it. Tests make it as strict as DC/OS: see `strict.rs`.

mod agent_files;
mod cosmos;
mod launch;
mod limits;
mod logs;
mod marathon;
mod problem;
mod process;
mod proxy;
mod routes;
pub(crate) mod services;
pub(crate) mod strict;
mod versions;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use clap::Args;
use etcd_universe::release::{FORMATS, VERSION};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::layout::{FILES_PATH, Layout};
use crate::names;
use crate::waiting::on_runtime;
use routes::Routes;
use services::Services;

/// Options of a service are some kilobytes.
const BODY_LIMIT_BYTES: usize = 1 << 20;

/// Paths that need no token: clients ask some of them before they log in, and Mesos' fetcher
/// can send no token for programs.
const OPEN_PATHS: [&str; 5] = [
    "/pkgpanda/",
    "/acs/api/v1/auth/",
    "/metadata",
    "/dcos-metadata/",
    FILES_PATH,
];

/// Arguments of `gateway`.
#[derive(Debug, Args)]
pub struct GatewayArguments {
    /// Directory with state, logs and sandboxes.
    #[arg(long)]
    root: PathBuf,
}

/// What all requests share.
#[derive(Clone)]
struct Gateway {
    layout: Arc<Layout>,
    services: Arc<Services>,
    client: reqwest::Client,
    /// For `/service/NAME`. Like Admin Router, it leaves redirects to the client.
    service_client: reqwest::Client,
    token: Arc<str>,
    /// Only a strict gateway uses them.
    cached_routes: tokio::sync::watch::Sender<Routes>,
    /// Held by each request to Cosmos: an update builds on the options before it.
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// Serves until SIGTERM, and stops the schedulers then.
pub fn run(arguments: &GatewayArguments) -> Result<()> {
    let layout = Arc::new(Layout::open(&arguments.root)?);
    on_runtime(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let listener = TcpListener::bind(layout.gateway_address()).await?;
        let client = reqwest::Client::builder().no_proxy().build()?;
        let services = Services::open(Arc::clone(&layout), client.clone())?;
        if let Some(address) = layout.name_server() {
            tokio::spawn(names::serve(address, layout.master_address()));
        }
        let gateway = Gateway {
            token: layout.token()?.into(),
            layout,
            services: Arc::clone(&services),
            client,
            service_client: reqwest::Client::builder()
                .no_proxy()
                .tls_certs_only([])
                .redirect(reqwest::redirect::Policy::none())
                .build()?,
            turn: Arc::default(),
            cached_routes: tokio::sync::watch::Sender::default(),
        };
        if services.strict.is_some() {
            tokio::spawn(routes::refresh(gateway.clone()));
            let agent =
                TcpListener::bind(gateway.layout.schedulers_agent_address()).await?;
            let files = agent_files::router(Arc::clone(&gateway.layout));
            tokio::spawn(axum::serve(agent, files).into_future());
        }
        tokio::select! {
            ended = axum::serve(listener, router(gateway)) => ended?,
            _ = terminate.recv() => {}
        }
        services.stop_all().await;
        Ok(())
    })
}

fn router(gateway: Gateway) -> Router {
    Router::new()
        .route("/", get(|| async {}))
        .route("/pkgpanda/active.buildinfo.full.json", get(token_is_needed))
        .route("/acs/api/v1/auth/providers", get(providers))
        .route("/acs/api/v1/auth/login", post(log_in))
        .route("/metadata", get(metadata))
        .route("/dcos-metadata/dcos-version.json", get(version))
        .route("/dcos-metadata/ui-config.json", get(ui_config))
        .route("/mesos_dns/v1/hosts/{host}", get(mesos_dns))
        .route(&format!("{FILES_PATH}/{{file}}"), get(repository))
        .route(&format!("{FILES_PATH}/{{sum}}/{{file}}"), get(program))
        .route("/system/health/v1/nodes", get(nodes))
        .route("/capabilities", get(cosmos::capabilities))
        .route("/package/resource", get(cosmos::resource))
        .route("/package/{*endpoint}", post(cosmos::answer))
        .route("/cosmos/service/{endpoint}", post(cosmos::answer))
        .route("/marathon/v2/{*what}", any(marathon::handle_request))
        .route(
            "/service/marathon/v2/{*what}",
            any(marathon::handle_request),
        )
        .route("/service/{*path}", any(proxy::to_service))
        .route("/mesos/{*path}", any(proxy::to_master))
        .route("/agent/{id}/{*path}", any(proxy::to_agent))
        .route("/slave/{id}/{*path}", any(proxy::to_agent))
        .route(
            "/system/v1/logs/v2/task/{task}/file/{file}",
            get(logs::of_task),
        )
        .layer(DefaultBodyLimit::max(BODY_LIMIT_BYTES))
        .layer(middleware::from_fn_with_state(gateway.clone(), check_token))
        .with_state(gateway)
}

async fn check_token(
    State(gateway): State<Gateway>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    let is_open = path == "/" || OPEN_PATHS.iter().any(|open| path.starts_with(open));
    let given = text_of(request.headers(), header::AUTHORIZATION);
    let token = given
        .strip_prefix("token=")
        .or(given.strip_prefix("Bearer "));
    if is_open || token == Some(&*gateway.token) {
        return next.run(request).await;
    }
    let challenge = [(header::WWW_AUTHENTICATE, "acsjwt")];
    let why = "The token is missing or wrong. `. .local/env` sets it.\n";
    (StatusCode::UNAUTHORIZED, challenge, why).into_response()
}

/// A header. Empty if it is missing.
fn text_of(headers: &HeaderMap, name: header::HeaderName) -> &str {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

/// Clients look here to see whether they have to log in.
async fn token_is_needed() -> Response {
    let challenge = [(header::WWW_AUTHENTICATE, "acsjwt")];
    (StatusCode::UNAUTHORIZED, challenge).into_response()
}

async fn providers() -> axum::Json<Value> {
    axum::Json(json!({"dcos-users": {
        "authentication-type": "dcos-uid-password",
        "client-method": "dcos-usercredential-post-receive-authtoken",
        "config": {"start_flow_url": "/acs/api/v1/auth/login"},
        "description": "The token of make up is the password",
    }}))
}

/// The password is the token: there is one user, who has started all this.
async fn log_in(State(gateway): State<Gateway>, body: Bytes) -> Response {
    let given: Value = serde_json::from_slice(&body).unwrap_or_default();
    if given["password"] != *gateway.token {
        return StatusCode::UNAUTHORIZED.into_response();
    }
    axum::Json(json!({"token": *gateway.token})).into_response()
}

async fn metadata(State(gateway): State<Gateway>) -> axum::Json<Value> {
    let address = gateway.layout.gateway_address();
    axum::Json(json!({"PUBLIC_IPV4": address.ip(), "CLUSTER_ID": "one-machine"}))
}

async fn version() -> axum::Json<Value> {
    axum::Json(json!({
        "version": "2.1.0", "dcos-variant": "open",
        "dcos-image-commit": "one-machine", "bootstrap-id": VERSION,
    }))
}

/// The one master, by whatever name.
async fn mesos_dns(
    State(gateway): State<Gateway>,
    Path(host): Path<String>,
) -> axum::Json<Value> {
    let ip = gateway.layout.master_address().ip().to_string();
    axum::Json(json!([{"host": host, "ip": ip}]))
}

/// The hosts, as DC/OS' diagnostics service lists them.
async fn nodes(State(gateway): State<Gateway>) -> axum::Json<Value> {
    let master = gateway.layout.master_address();
    let state = gateway
        .ask(format!("http://{master}/master/slaves"))
        .await
        .unwrap_or_default();
    let agents = state["slaves"].as_array().into_iter().flatten();
    let nodes: Vec<Value> = agents
        .map(|agent| json!({"host_ip": agent["hostname"], "health": 0, "role": "agent"}))
        .chain([json!({"host_ip": master.ip(), "health": 0, "role": "master"})])
        .collect();
    axum::Json(json!({"nodes": nodes}))
}

/// Tells older clients to read logs from the agents' files.
async fn ui_config() -> axum::Json<Value> {
    let logging = json!({"logging-strategy": "logrotate"});
    axum::Json(json!({"uiConfiguration": {"plugins": {"mesos": logging}}}))
}

/// The repository, in the format that the client asks for.
async fn repository(
    State(gateway): State<Gateway>,
    Path(file): Path<String>,
    headers: HeaderMap,
) -> Response {
    let accepted = text_of(&headers, header::ACCEPT);
    let mut formats = FORMATS.iter();
    let format = match file.as_str() {
        "repo.json" => formats.find(|format| accepted.contains(&format.content_type())),
        name => formats.find(|format| format.file() == name),
    };
    match format {
        Some(format) => {
            let path = gateway.layout.release().join(format.file());
            sent(&path, format.content_type()).await
        }
        None => no_such_file(),
    }
}

/// A program of the release.
async fn program(
    State(gateway): State<Gateway>,
    Path((sum, file)): Path<(String, String)>,
) -> Response {
    // By the names that are there, so that no name leads elsewhere.
    let named = |directory: &std::path::Path, name: &str| {
        let entries = std::fs::read_dir(directory).ok()?;
        let mut entries = entries.filter_map(|entry| entry.ok());
        entries
            .find(|entry| entry.file_name() == name)
            .map(|entry| entry.path())
    };
    let found = named(&gateway.layout.release(), &sum);
    match found.and_then(|directory| named(&directory, &file)) {
        Some(path) => sent(&path, "application/octet-stream".to_owned()).await,
        None => no_such_file(),
    }
}

async fn sent(path: &std::path::Path, content_type: String) -> Response {
    match tokio::fs::read(path).await {
        Ok(bytes) => ([(header::CONTENT_TYPE, content_type)], bytes).into_response(),
        Err(_) => no_such_file(),
    }
}

fn no_such_file() -> Response {
    (StatusCode::NOT_FOUND, "The release has no such file.\n").into_response()
}
