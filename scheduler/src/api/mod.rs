//! The scheduler's HTTP API.
//!
//! Paths of the DC/OS SDK keep the SDK's shapes and status codes; ours are
//! clean JSON. Reads are answered from the published picture and never disturb
//! the event loop; writes go to the loop as [`crate::state::commands::Order`]s.
//!
//! | question | file |
//! |---|---|
//! | who may do what? | the scope of each request in `etcd_api::requests`; `access.rs` and `admin_router.rs` find out who asks |
//! | how are answers written? | `answer.rs` |
//! | how does the API refuse, and in which words? | `refusal.rs` |
//! | which command does a request become? | `commands.rs`, `plan_commands.rs`, `plan_starts.rs` |
//! | how does the event loop learn of a command? | `asking.rs` |
//! | which routes are there? | `routes()` below. A handler's first parameter names its request |
//! | how does a snapshot get out? | `snapshot.rs` |
//! | how are keys told, line by line? | `keys.rs` |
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
use etcd_planner::commands::judging::{ClusterStopped, CommandRefusal};
use etcd_planner::status::{SchedulerFacts, Status};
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
use crate::controllers::findings::{CrashedTasks, Findings};
use crate::controllers::options::rollback::Rollback;
use crate::controllers::options::start_options::StartOptions;
use crate::state::commands::Actor;
use crate::state::commands::LoopCommand;
use crate::state::facts::FactSender;
use crate::state::freshness;
use crate::state::published::{Published, PublishedReceiver};
use crate::told::events::EventLog;
use crate::told::history::History;
use crate::told::metrics::Metrics;
use crate::told::offer_history::OfferHistory;
use etcd_backup_service::BackupService;
use etcd_backup_service::{BackupError, RunningBackup};

/// What answers are made from.
#[derive(Clone)]
pub(crate) struct ApiState {
    /// The newest picture.
    pub(crate) published: PublishedReceiver,
    /// To the event loop.
    pub(crate) commands: mpsc::Sender<LoopCommand>,
    /// The event loop learns here that a job has ended.
    pub(crate) facts: FactSender,
    /// Opens connections to members.
    pub(crate) members: Client,
    /// The members whose databases are being read whole.
    pub(crate) readers: Readers,
    /// Reads the secrets that options name.
    pub(crate) secrets: SecretReader,
    /// What controllers report for `status`. The API writes only the alternative to `update cancel`.
    pub(crate) findings: watch::Sender<Findings>,
    /// The tasks that the supervisor is restarting.
    pub(crate) crashed_tasks: watch::Receiver<CrashedTasks>,
    /// It is `None` without `scheduler.mesos_credential`.
    pub(crate) mesos_credential: Option<MesosCredentialStatus>,
    /// What happened.
    pub(crate) events: Arc<EventLog>,
    /// What became of offers.
    pub(crate) offer_history: Arc<OfferHistory>,
    /// Counters.
    pub(crate) metrics: Arc<Metrics>,
    /// For configurations.
    pub(crate) store: Arc<Store>,
    /// Programs for agents.
    pub(crate) artifacts: Arc<Artifacts>,
    /// The Mesos master, once the scheduler knows how to ask it.
    pub(crate) master: Arc<OnceLock<OperatorClient>>,
    /// Commands are judged by a young list of agents.
    pub(crate) agent_list: ListAge,
    /// Who may do what.
    pub(crate) access: Arc<Access>,
    /// The options that hold.
    pub(crate) options: Arc<Options>,
    /// How the service was in the last day.
    pub(crate) history: Arc<History>,
    /// Backups in a store.
    pub(crate) backups: Arc<BackupService>,
    /// The task that verifies a backup, which downloads it through the API.
    pub(crate) verification: Arc<VerificationTasks>,
    /// The backup that a restore is checking, which the executors download through the API.
    pub(crate) restore_sources: Arc<RestoreSources>,

    /// Snapshots under way.
    pub(crate) snapshots: Arc<snapshot::Slots>,
    /// The JSON of `/v1/status`, for the requests that wait for it together.
    pub(crate) status: shared_answer::SharedAnswer<Option<bytes::Bytes>>,
    /// The planner's `status`. The test of the interfaces replaces it, to show a condition of every code at once.
    pub(crate) compute_status: fn(&Model, &SchedulerFacts) -> Status,
    /// The certificate authorities.
    pub(crate) certificates: Arc<Certificates>,
    /// The certificate of this API, if it has TLS.
    pub(crate) tls: Option<Arc<Tls>>,
    /// How the scheduler was started.
    pub(crate) started: Arc<StartOptions>,
}

impl ApiState {
    /// Why the CAs cannot be used, if members need them.
    fn ca_failure(&self) -> Option<String> {
        let published = self.published();
        let is_needed = are_needed(&published.target, &published.state);
        self.certificates
            .failure()
            .filter(|_| is_needed && !published.waits_for_state_copy())
    }

    /// Whether the next scheduler starts without this one's state directory.
    fn has_temporary_sandbox(&self) -> bool {
        let sandbox = self.started.marathon.sandbox_with_state(&self.options);
        sandbox.is_some_and(|sandbox| sandbox.is_temporary)
    }

    /// Makes `status` advise this rollback if the update to the current target fails.
    pub(crate) fn set_rollback(&self, rollback: &Rollback) {
        self.findings.send_modify(|findings| {
            findings.manual_rollback = rollback.manual().cloned();
        });
    }

    /// Lists the backup store before somebody relies on a saved volume. Returns false if one no longer counts as saved.
    async fn confirm_saved_volumes(&self) -> bool {
        proofs::confirm_saved_volumes(&self.backups, &self.published).await
    }

    /// Starts a backup for an operator, even if a member has failed during the last one.
    pub(crate) async fn create_backup(
        &self,
        by: &Actor,
        label: Option<String>,
    ) -> Result<RunningBackup, BackupError> {
        // The breaker would otherwise remember the snapshot that this interrupts.
        self.backups.interrupt_default_backup().await;
        self.members.breaker.reset();
        self.backups.create(&by.to_string(), label).await
    }

    /// Refuses a request that needs members while an operator has stopped them.
    pub(crate) fn require_members(&self) -> Result<(), CommandRefusal> {
        let published = self.published.borrow();
        match ClusterStopped::of(&published.state) {
            Some(stopped) => Err(stopped.into()),
            None => Ok(()),
        }
    }

    /// The latest cluster state, without the answers of members that have expired since.
    pub(crate) fn published(&self) -> Arc<Published> {
        freshness::current(&self.published)
    }

    /// What operators see of this state, with the current facts of all components.
    pub(crate) fn status_of(&self, published: &Published) -> Status {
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
    programs()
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

/// Only what agents fetch and send. Mesos' fetcher cannot check the certificate of the API, so
/// programs are offered without TLS. Their paths are secret, and agents check the checksums.
pub(crate) fn programs() -> Routes {
    Routes::new().add(artifacts::fetch).add(artifacts::receive)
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
