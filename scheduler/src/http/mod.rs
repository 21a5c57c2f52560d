//! The scheduler's HTTP API.
//!
//! Paths of the DC/OS SDK keep the SDK's shapes and status codes; ours are
//! clean JSON. Reads are answered from the published picture and never disturb
//! the event loop; writes go to the loop as [`crate::cycle::commands::Order`]s.
//!
//! | question | file |
//! |---|---|
//! | who may do what? | the table in `api/src/asks/table.rs`; `access.rs` and `admin_router.rs` find out who asks |
//! | which connections, how many, for how long? | `server.rs`, `silence.rs` |
//! | how are answers written? | `answer.rs` |
//! | how does the API refuse, and in which words? | `refusal.rs` |
//! | which command does a request become? | `orders.rs` |
//! | how does the event loop learn of a command? | `asking.rs` |
//! | which routes are there? | `routes()` below, and `api/src/asks/table.rs` in words |
//! | how does a snapshot get out? | `snapshot.rs` |
//! | how are keys told, line by line? | `keys.rs` |
//! | what do operators see in a browser? | `page/` |
//! | plans, pods, configurations, debug, endpoints, events, state, health, status, metrics | one file each |

pub mod access;
pub mod admin_router;
mod agents;
mod alarms;
mod answer;
mod artifacts;
mod asking;
mod backups;
mod certificates;
mod configurations;
mod debug;
mod diagnostic;
mod endpoints;
mod events;
mod health;
mod keys;
mod logs;
mod metrics;
mod openapi;
mod orders;
mod page;
mod plan_commands;
mod plans;
mod pods;
pub(crate) mod refusal;
mod reservations;
mod routes;
mod server;
mod silence;
pub mod snapshot;
mod state;
mod status;
pub mod tls;
mod token_keys;

use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{Method, Uri};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use etcd_config::Options;
use mesos_v1::OperatorClient;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::artifacts::{ARTIFACT_PATH, Artifacts};
use crate::backups::Backups;
use crate::certificates::Certificates;
use crate::cycle::commands::Order;
use crate::cycle::published::{Published, PublishedReceiver};
use crate::members::reading::Readers;
use crate::mesos::agents::ListAge;
use crate::options::options_in_use::Started;
use crate::store::{Store, StoreError};
use crate::told::events::EventLog;
use crate::told::history::History;
use crate::told::metrics::Metrics;
use crate::told::offer_history::OfferHistory;
use access::Access;
use refusal::Refusal;
use routes::Routes;
use tls::Tls;

/// Plan parameters and lists of task names are all that anyone sends.
const BODY_LIMIT_BYTES: usize = 64 * 1024;

/// Answers come from memory, and the event loop takes commands within milliseconds. So a
/// longer wait means that something is wrong.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// The same if a client sends a whole database.
const UPLOADED_WITHIN: Duration = Duration::from_secs(2 * 3600);

/// How long open requests may continue when the scheduler stops. Fetches of programs
/// are cut off, because their launch is repeated.
const DRAIN_FOR: Duration = Duration::from_secs(5);

/// What answers are made from.
#[derive(Clone)]
pub struct ApiState {
    /// The newest picture.
    pub published: PublishedReceiver,
    /// To the event loop.
    pub commands: mpsc::Sender<Order>,
    /// What happened.
    pub events: Arc<EventLog>,
    /// What became of offers.
    pub offer_history: Arc<OfferHistory>,
    /// Counters.
    pub metrics: Arc<Metrics>,
    /// For configurations.
    pub store: Arc<Store>,
    /// Programs for agents.
    pub artifacts: Arc<Artifacts>,
    /// The Mesos master, once the scheduler knows how to ask it.
    pub master: Arc<OnceLock<OperatorClient>>,
    /// Commands are judged by a young list of agents.
    pub agent_list: ListAge,
    /// Who may do what.
    pub access: Arc<Access>,
    /// The options that hold.
    pub options: Arc<Options>,
    /// How the service was in the last day.
    pub history: Arc<History>,
    /// Backups in a store.
    pub backups: Arc<Backups>,
    /// Snapshots under way.
    pub snapshots: Arc<snapshot::Slots>,
    /// Whose database is being read whole.
    pub readers: Readers,
    /// The certificate authorities.
    pub certificates: Arc<Certificates>,
    /// The certificate of this API, if it has TLS.
    pub tls: Option<Arc<Tls>>,
    /// How the scheduler was started.
    pub started: Arc<Started>,
}

impl ApiState {
    /// The newest picture.
    fn published(&self) -> Arc<Published> {
        Arc::clone(&self.published.borrow())
    }
}

/// All routes.
fn routes() -> Routes {
    let own = programs()
        .merge(agents::routes())
        .merge(plans::routes())
        .merge(pods::routes())
        .merge(configurations::routes())
        .merge(debug::routes())
        .merge(reservations::routes())
        .merge(backups::routes())
        .merge(keys::routes())
        .merge(page::routes())
        .get("/v1/endpoints", endpoints::list)
        .get("/v1/metrics/targets", endpoints::scraped)
        .get("/v1/endpoints/{name}", endpoints::show)
        .get("/v1/state/frameworkId", state::framework_id)
        .get("/v1/state/properties", state::properties)
        .get("/v1/state/properties/{key}", state::property)
        .get("/v1/health", health::health)
        .get("/v1/livez", health::livez)
        .get("/v1/status", status::status)
        .get("/v1/diagnostic", diagnostic::show)
        .get("/v1/pod/{pod}/logs", logs::show)
        .get("/v1/tls", certificates::status)
        .get("/v1/tls/authority", certificates::authority)
        .get("/v1/tls/authorities", certificates::sealed)
        .post("/v1/tls/certificate", certificates::issue)
        .get("/v1/events", events::events)
        .get("/v1/openapi.json", openapi::document)
        .get("/v1/snapshot", snapshot::take)
        .get("/v1/pod/{pod}/metrics", metrics::of_member)
        .get("/v1/metrics", metrics::codahale)
        .get("/v1/metrics/prometheus", metrics::openmetrics);
    orders::beside(own)
}

/// Only what agents fetch. Mesos' fetcher cannot check the certificate of the API, so
/// programs are offered without TLS. Their paths are secret, and agents check the checksums.
fn programs() -> Routes {
    let artifact = format!("{ARTIFACT_PATH}{{path}}/{{file}}");
    Routes::new().get(&artifact, artifacts::fetch)
}

/// All routes, behind the access check.
pub fn router(state: ApiState) -> Router {
    guarded(routes(), state)
}

fn guarded(routes: Routes, state: ApiState) -> Router {
    routes
        .into_router()
        .fallback(async |uri: Uri| Refusal::NoSuchPath(uri.path().to_owned()))
        .method_not_allowed_fallback(async || Refusal::NoSuchMethod)
        .layer(DefaultBodyLimit::max(BODY_LIMIT_BYTES))
        .layer(middleware::from_fn_with_state(
            Arc::clone(&state.access),
            access::check,
        ))
        .layer(middleware::from_fn_with_state(
            Arc::clone(&state.metrics),
            bound_and_count,
        ))
        .with_state(state)
}

/// Reads the store beside the event loop, off the threads that serve others.
async fn from_store<T: Send + 'static>(
    state: &ApiState,
    reading: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, Refusal> {
    let store = Arc::clone(&state.store);
    let read = tokio::task::spawn_blocking(move || reading(&store)).await;
    let read = read.map_err(std::io::Error::from);
    let read = read.and_then(|read| read.map_err(std::io::Error::other));
    read.map_err(|error| {
        tracing::error!(%error, "cannot read the state store");
        Refusal::Store
    })
}

/// Serves the API until `stop` is done, and a little longer for requests under
/// way.
///
/// # Errors
///
/// Only what the listener's address lookup gives; failed connections are no
/// errors.
pub async fn serve(
    listener: TcpListener,
    state: ApiState,
    tls: Option<Arc<Tls>>,
    stop: impl Future<Output = ()> + Send + 'static,
) -> std::io::Result<()> {
    let access = Arc::clone(&state.access);
    tokio::spawn(async move { access.announce().await });
    let address = listener.local_addr()?;
    tracing::info!(%address, "the API listens");
    let (stopping, stopped) = tokio::sync::oneshot::channel::<()>();
    let server = server::serve(listener, router(state), tls, async move {
        stop.await;
        // The receiver is gone if the server ended by itself.
        let _ = stopping.send(());
    });
    tokio::select! {
        () = server => Ok(()),
        () = async {
            let _ = stopped.await;
            tokio::time::sleep(DRAIN_FOR).await;
        } => Ok(()),
    }
}

/// Offers the programs for agents without TLS, for as long as the process runs.
pub async fn serve_programs(listener: TcpListener, state: ApiState) {
    let forever = std::future::pending();
    server::serve(listener, guarded(programs(), state), None, forever).await;
}

/// Bounds the time to an answer's first byte, and counts answers.
async fn bound_and_count(
    State(metrics): State<Arc<Metrics>>,
    request: Request,
    next: Next,
) -> Response {
    let method = request.method().clone();
    // A client may take its time to send all data. If it stops, the connection ends.
    let is_upload = request.uri().path() == backups::IMPORT;
    let limit = match is_upload {
        true => UPLOADED_WITHIN,
        false => ANSWER_WITHIN,
    };
    let answer = tokio::time::timeout(limit, next.run(request)).await;
    let response =
        answer.unwrap_or_else(|_| Refusal::Timeout(limit.as_secs()).into_response());
    metrics.note_api_request(known(&method), response.status().as_u16());
    response
}

/// Clients can invent methods, and each label of a metric stays for ever.
fn known(method: &Method) -> &str {
    match *method {
        Method::GET | Method::HEAD | Method::POST | Method::PUT | Method::DELETE => {
            method.as_str()
        }
        _ => "other",
    }
}

#[cfg(test)]
mod tests;
