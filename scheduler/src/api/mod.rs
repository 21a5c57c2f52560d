//! The scheduler's HTTP API.
//!
//! Routes that come from the DC/OS SDK keep the SDK's response formats and status codes, and all
//! others use plain JSON. Reads are answered from the published cluster state and never involve the
//! event loop. Writes are sent to the event loop as [`crate::state::commands::Order`]s.
//!
//! | question | file |
//! |---|---|
//! | who may do what? | the scope of each request in `etcd_api::requests`; `access.rs` and `admin_router.rs` authenticate the client |
//! | how are responses built? | `answer.rs` |
//! | which errors does the API return, with which messages? | `refusal.rs` |
//! | which command does a request become? | `commands.rs`, `plan_commands.rs`, `plan_starts.rs` |
//! | how does a command reach the event loop? | `asking.rs` |
//! | which routes are there? | `routes()` below. A handler's first parameter names its request |
//! | how is a snapshot downloaded? | `snapshot.rs` |
//! | how are lists of keys streamed? | `keys.rs` |
//! | plans, pods, configurations, debug, endpoints, events, state, health, status, metrics | one file each |

pub(crate) mod access;
pub(crate) mod admin_router;
pub(crate) mod agents;
mod alarms;
pub(crate) mod answer;
mod artifacts;
pub(crate) mod asking;
mod authorized;
pub(crate) mod backup_previews;
pub(crate) mod backups;
mod certificates;
pub(crate) mod commands;
mod component_facts;
pub(crate) mod configurations;
pub(crate) mod dcos_status;
mod debug;
mod deploy_plan;
pub(crate) mod diagnostic;
pub(crate) mod doctor;
mod download;
pub(crate) mod endpoints;
pub(crate) mod events;
pub(crate) mod fault_events;
mod health;
mod jobs;
mod keys;
pub(crate) mod logs;
pub(crate) mod metrics;
mod migration;
mod openapi;
pub(crate) mod operations;
mod plan_commands;
pub(crate) mod plan_starts;
mod plans;
mod pods;
mod progress;
pub(crate) mod refusal;
mod reservations;
mod retained_volumes;
pub(crate) mod routes;
pub(crate) mod shared_answer;
mod shutdown;
pub(crate) mod snapshot;
mod state;
pub(crate) mod state_copies;
pub(crate) mod status;
mod token_keys;
mod v2_keys;
mod volumes;

use std::sync::{Arc, OnceLock};

use access::Access;
pub(crate) use authorized::Authorized;
use etcd_config::Options;
use etcd_planner::Model;
use etcd_planner::commands::validation::{ClusterStopped, CommandRefusal};
use etcd_planner::status::{SchedulerFacts, StatusReport};
use mesos_v1::OperatorClient;
use refusal::Refusal;
use routes::Routes;
use tokio::sync::{mpsc, watch};

use crate::adapters::artifacts::Artifacts;
use crate::adapters::members::client::Client;
use crate::adapters::members::reading::Readers;
use crate::adapters::mesos::agents::ListAge;
use crate::adapters::mesos::credential::MesosCredentialStatus;
use crate::adapters::secrets::SecretReader;
use crate::adapters::store::{Store, StoreError};
use crate::controllers::backups::proofs;
use crate::controllers::backups::restore_source::RestoreSources;
use crate::controllers::backups::verification::VerificationTasks;
use crate::controllers::certificates::api_tls::Tls;
use crate::controllers::certificates::{Certificates, are_needed};
use crate::controllers::findings::{ControllerFindings, CrashedTasks};
use crate::controllers::options::rollback::Rollback;
use crate::controllers::options::start_options::StartOptions;
use crate::state::commands::Actor;
use crate::state::commands::LoopCommand;
use crate::state::facts::FactSender;
use crate::state::freshness;
use crate::state::published::{Published, PublishedReceiver};
use crate::telemetry::events::EventLog;
use crate::telemetry::history::History;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::offer_history::OfferHistory;
use etcd_backup_service::BackupService;
use etcd_backup_service::{BackupError, RunningBackup};

/// The state that all API handlers share.
#[derive(Clone)]
pub(crate) struct ApiState {
    /// The latest cluster state that the event loop has published.
    pub(crate) published: PublishedReceiver,
    /// Sends commands to the event loop.
    pub(crate) commands: mpsc::Sender<LoopCommand>,
    /// Notifies the event loop that a job, such as a backup, has ended.
    pub(crate) fact_sender: FactSender,
    /// Opens connections to etcd members.
    pub(crate) etcd_client: Client,
    /// The members whose whole database is being read at present, for example for a snapshot.
    pub(crate) database_readers: Readers,
    /// Reads the secrets that options refer to.
    pub(crate) secrets: SecretReader,
    /// What the controllers report for `status`. The API itself writes only `manual_rollback`.
    pub(crate) findings: watch::Sender<ControllerFindings>,
    /// The background tasks that have crashed, and that the supervisor is restarting.
    pub(crate) crashed_tasks: watch::Receiver<CrashedTasks>,
    /// Whether the Mesos credential file is usable, or `None` if `scheduler.mesos_credential` is
    /// not set.
    pub(crate) mesos_credential: Option<MesosCredentialStatus>,
    pub(crate) events: Arc<EventLog>,
    /// The recent Mesos offers, and what the scheduler did with each.
    pub(crate) offer_history: Arc<OfferHistory>,
    pub(crate) metrics: Arc<Metrics>,
    /// The state store, which has the stored configurations.
    pub(crate) store: Arc<Store>,
    /// The binaries that agents download from the scheduler.
    pub(crate) artifacts: Arc<Artifacts>,
    /// The client of the Mesos master's operator API. It is set shortly after startup, once the
    /// scheduler has logged in.
    pub(crate) master: Arc<OnceLock<OperatorClient>>,
    /// The latest list of agents. Handlers refresh it, so that a command is validated against a
    /// recent list.
    pub(crate) agent_list: ListAge,
    /// Authenticates clients, and determines their scope.
    pub(crate) access: Arc<Access>,
    /// The options that are in effect.
    pub(crate) options: Arc<Options>,
    /// Samples of the service's health over the last 24 hours.
    pub(crate) history: Arc<History>,
    pub(crate) backups: Arc<BackupService>,
    /// The task that verifies a backup, which downloads it through the API.
    pub(crate) verification: Arc<VerificationTasks>,
    /// The backup that a restore is checking, which the executors download through the API.
    pub(crate) restore_sources: Arc<RestoreSources>,

    /// The snapshot downloads that are in progress.
    pub(crate) snapshots: Arc<snapshot::Slots>,
    /// The JSON body of `/v1/status`. Concurrent requests share one computation of it.
    pub(crate) status: shared_answer::SharedAnswer<Option<bytes::Bytes>>,
    /// The planner's `status` function. A test replaces it, to make the API show a condition of
    /// every code at once.
    pub(crate) compute_status: fn(&Model, &SchedulerFacts) -> StatusReport,
    /// The CAs of the etcd cluster.
    pub(crate) certificates: Arc<Certificates>,
    /// The TLS certificate of this API, or `None` if the API uses plain HTTP.
    pub(crate) tls: Option<Arc<Tls>>,
    /// The options and the Marathon environment with which the scheduler was started.
    pub(crate) start_options: Arc<StartOptions>,
}

impl ApiState {
    /// Returns why the CAs cannot be used, or `None` if they are usable or the members do not need
    /// them.
    fn ca_failure(&self) -> Option<String> {
        let published = self.published();
        let is_needed = are_needed(&published.target, &published.state);
        let failure = self.certificates.failure()?;
        if !is_needed || published.waits_for_state_copy() {
            return None;
        }
        Some(failure)
    }

    /// Whether the state directory is in a temporary Mesos sandbox, so that the next scheduler will
    /// start without it.
    fn has_temporary_sandbox(&self) -> bool {
        let sandbox = self
            .start_options
            .marathon
            .sandbox_with_state(&self.options);
        sandbox.is_some_and(|sandbox| sandbox.is_temporary)
    }

    /// Makes `status` advise this rollback if the update to the current target fails.
    pub(crate) fn set_rollback(&self, rollback: &Rollback) {
        self.findings.send_modify(|findings| {
            findings.manual_rollback = rollback.manual().cloned();
        });
    }

    /// Lists the backup store to confirm that the backups of saved volumes still exist, before a
    /// client relies on them. Returns false if a volume no longer counts as saved.
    async fn confirm_saved_volumes(&self) -> bool {
        proofs::confirm_saved_volumes(&self.backups, &self.published).await
    }

    /// Starts a backup at an operator's request. This resets the circuit breaker, which suspends
    /// snapshots if a member has failed during the last one.
    pub(crate) async fn create_backup(
        &self,
        actor: &Actor,
        label: Option<String>,
    ) -> Result<RunningBackup, BackupError> {
        // Interrupt before the reset. Otherwise the circuit breaker would still remember the
        // interrupted snapshot.
        self.backups.interrupt_default_backup().await;
        self.etcd_client.breaker.reset();
        self.backups.create(&actor.to_string(), label).await
    }

    /// Returns an error if an operator has stopped the cluster. Handlers that need running members
    /// call this first.
    pub(crate) fn require_not_stopped(&self) -> Result<(), CommandRefusal> {
        let published = self.published.borrow();
        match ClusterStopped::of(&published.state) {
            Some(stopped) => Err(stopped.into()),
            None => Ok(()),
        }
    }

    /// Returns the latest cluster state, without the probe results that have expired since it was
    /// published.
    pub(crate) fn published(&self) -> Arc<Published> {
        freshness::current(&self.published)
    }

    /// Computes the status that operators see, from `published` and the current facts of all
    /// components.
    pub(crate) fn status_of(&self, published: &Published) -> StatusReport {
        let facts = SchedulerFacts {
            publication_age: published.taken.elapsed(),
            components: Some(component_facts::collect(self, published)),
            ..published.facts.clone()
        };
        (self.compute_status)(&published.model, &facts)
    }
}

/// The routes of the API, together with those of the web UI.
pub(crate) fn routes(web_ui: Routes) -> Routes {
    artifact_routes()
        .merge(commands::routes())
        .merge(shutdown::routes())
        .merge(agents::routes())
        .merge(plans::routes())
        .merge(pods::routes())
        .merge(configurations::routes())
        .merge(debug::routes())
        .merge(reservations::routes())
        .merge(backups::routes())
        .merge(v2_keys::routes())
        .merge(migration::routes())
        .merge(state_copies::routes())
        .merge(keys::routes())
        .merge(operations::routes())
        .merge(web_ui)
        .add(endpoints::list)
        .add(endpoints::scraped)
        .add(endpoints::show)
        .add(state::framework_id)
        .add(state::properties)
        .add(state::property)
        .add(state::refresh)
        .add(doctor::show)
        .add(health::health)
        .add(health::quorum)
        .add(health::livez)
        .add(dcos_status::show)
        .add(status::status)
        .add(diagnostic::show)
        .add(logs::show)
        .add(retained_volumes::save)
        .add(retained_volumes::list)
        .add(volumes::list)
        .add(certificates::status)
        .add(certificates::authority)
        .add(certificates::sealed)
        .add(certificates::issue)
        .add(events::events)
        .add(openapi::document)
        .add(snapshot::take)
        .add(metrics::of_member)
        .add(metrics::codahale)
        .add(metrics::openmetrics)
}

/// Returns only the routes through which agents download and upload files. They are also served
/// without TLS, because the Mesos fetcher cannot verify the API's certificate. Their paths are
/// secret, and agents verify the checksums of the binaries.
pub(crate) fn artifact_routes() -> Routes {
    Routes::new().add(artifacts::fetch).add(artifacts::receive)
}

/// Runs `read_store` with the state store on a blocking thread, so that it delays neither the event
/// loop nor other requests.
async fn from_store<T: Send + 'static>(
    state: &ApiState,
    read_store: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, Refusal> {
    let store = Arc::clone(&state.store);
    let read = tokio::task::spawn_blocking(move || read_store(&store)).await;
    let read = read.map_err(std::io::Error::from);
    let read = read.and_then(|read| read.map_err(std::io::Error::other));
    read.map_err(|error| {
        tracing::error!(%error, "cannot read the state store");
        Refusal::Store
    })
}
