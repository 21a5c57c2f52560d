//! Putting the parts together, and taking them apart.

mod app_only;
pub mod command_line;
mod components;
mod credentials;
mod doors;
mod error;
pub mod init;
pub mod logging;
pub mod masters;
mod mesos_login;
pub mod plan_update;
mod standby;
mod store;
mod subscribing;
mod teardown;
mod uninstall_options;

use std::sync::Arc;
use std::time::Duration;

use etcd_config::Options;
use etcd_planner::Event;
use tokio::sync::{mpsc, watch};

use crate::adapters::members::hashing;
use crate::adapters::members::probing;
use crate::adapters::members::users;
use crate::adapters::mesos::framework;
use crate::adapters::secrets::{self};
use crate::adapters::store::Store;
use crate::api::state_copies::StateOwners;
use crate::controllers::certificates::{self};
use crate::controllers::options::marathon::Marathon;
use crate::controllers::options::options_in_use::{Beginning, Started};
use crate::controllers::secrets::SecretWatcher;
use crate::controllers::state_copies::StateCopies;
use crate::cycle::effects::{FileSource, JOBS_AT_MOST};
use crate::cycle::event_loop::{EventLoop, RESULTS_AT_MOST, Wiring};
use crate::http::ApiState;
use crate::start::credentials::Credentials;
use crate::start::doors::Doors;
use crate::start::subscribing::subscribe;
use crate::state::commands::QUEUE_LENGTH;
use crate::state::observer::Observer;
use crate::told::events::Journal;
use crate::told::past::Keeper;
use crate::told::statsd;

pub use crate::adapters::start_files::note_start_files;
pub use crate::controllers::options::binaries::sources;
pub use error::{EXIT_MESOS, EXIT_OPTIONS, EXIT_STORE, EXIT_SYSTEM, StartError};
pub use store::open_store;
pub use uninstall_options::UninstallOptions;

/// A disk that hangs keeps no scheduler from ending.
const PAST_WRITTEN_WITHIN: Duration = Duration::from_secs(3);

/// Runs the scheduler until `shutdown` says so.
pub async fn run(
    started: Started,
    shutdown: watch::Receiver<bool>,
) -> Result<(), StartError> {
    run_with_refused_identity(started, &[], shutdown).await
}

/// Runs the scheduler as [`run`] does. With options from [`UninstallOptions::refused_identity`], it
/// only lets DC/OS remove its app.
pub async fn run_with_refused_identity(
    started: Started,
    refused_identity: &[&str],
    shutdown: watch::Receiver<bool>,
) -> Result<(), StartError> {
    let (options, marathon) = (&started.options, &started.marathon);
    if marathon.removes_service {
        if let Some(reason) = app_only::Reason::find(options, marathon, refused_identity)
        {
            return app_only::serve(&started, reason, shutdown).await;
        }
    } else if let Some(error) = other_app(options, marathon) {
        return Err(error);
    }
    credentials::reload_on_hangup();
    let credentials = Credentials::open(&started)?;
    if let Some(mesos) = credentials.mesos.clone() {
        tokio::spawn(mesos.follow());
    }
    let Some(store) =
        Box::pin(store::acquire(&started, &credentials, shutdown.clone())).await?
    else {
        return Ok(());
    };
    // A state in the sandbox is gone after each restart, so its absence does not mean a new service.
    let scheduler = &options.scheduler;
    let is_packaged = scheduler.dcos_url.is_some() && scheduler.zookeeper.is_some();
    if is_packaged && marathon.unstripped_prefix().is_some() && store.load()?.is_none() {
        return refuse_unroutable_name(&started, store, shutdown).await;
    }
    let store = Arc::new(store);
    let is_standby = started.options.scheduler.standby;
    let ended = tokio::select! {
        biased;
        error = store::end_of_term(&store) => Err(error.into()),
        ended = Box::pin(run_active(started, credentials, Arc::clone(&store), shutdown)) => ended,
    };
    store.release();
    if is_standby
        && ended
            .as_ref()
            .is_err_and(StartError::is_credential_rejected)
    {
        // The next process takes the lock again if its own check of the credential gets no answer.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    ended
}

async fn run_active(
    started: Started,
    credentials: Credentials,
    store: Arc<Store>,
    shutdown: watch::Receiver<bool>,
) -> Result<(), StartError> {
    let (commands_sender, commands) = mpsc::channel(QUEUE_LENGTH);
    let (results_sender, results) = mpsc::channel(RESULTS_AT_MOST);
    let (observer, observations) = mpsc::channel(RESULTS_AT_MOST);
    let (volume_orders, orders_to_save) = mpsc::channel(QUEUE_LENGTH);
    let (mesos_jobs, jobs) = mpsc::channel(JOBS_AT_MOST);
    let prepared = components::prepare(
        started,
        &credentials,
        store,
        commands_sender,
        volume_orders,
        &results_sender,
        Observer::EventLoop(observer),
    )
    .await?;
    let (mut api, published, beginning) = prepared;
    let Beginning {
        model,
        version,
        options,
    } = beginning;
    let doors = Doors::open(&options, credentials.tls.clone()).await?;
    api.tls.clone_from(&doors.tls);
    api.backups.resume_partial_restore(&api.store).await;
    tokio::spawn(Arc::clone(&api.backups).keep_persisted());
    tokio::spawn(Arc::clone(&api.backups.schedule).run());
    tokio::spawn(Arc::clone(&api.backups.schedule).keep_listed());
    let backups = Arc::clone(&api.backups);
    tokio::spawn(async move { backups.monitor.run().await });
    tokio::spawn(Arc::clone(&api.backups).record_changes());

    tokio::spawn(Arc::clone(&api.backups.recorder).backfill_gaps());
    tokio::spawn(Arc::clone(&api.backups).watch_usage());
    tokio::spawn(Arc::clone(&api.backups).watch_newest());
    tokio::spawn(Arc::clone(&api.backups).follow_options(Arc::clone(&api.store)));
    tokio::spawn(Arc::clone(&api.backups.repository).watch_settings());
    tokio::spawn(Arc::clone(&api.certificates).watch_key());
    let owners = StateOwners {
        secrets: Arc::new(SecretWatcher::open(
            Arc::clone(&api.backups.context),
            &api.store,
            &options,
        )?),
        copies: Arc::new(StateCopies::open(
            &api.backups.repository,
            &api.certificates,
            &api.store,
            &options,
        )?),
    };
    tokio::spawn(Arc::clone(&owners.secrets).run());
    tokio::spawn(Arc::clone(&owners.copies).run());
    let past = keeper(&api);
    tokio::spawn(past.clone().keep());
    let web_url = doors.web_url.clone();
    let (base_url, server) = doors.serve(&api, owners.clone(), shutdown.clone());
    if let Some(to) = api.started.marathon.statsd.clone() {
        let metrics = Arc::clone(&api.metrics);
        tokio::spawn(statsd::send(to, metrics, api.published.clone()));
    }
    let subscribed = subscribe(
        &api,
        owners.copies.lost_state(),
        credentials.mesos_credential(),
        web_url,
        &model,
        &results_sender,
        jobs,
    );
    let session = tokio::select! {
        session = subscribed => session?,
        () = stopped(shutdown.clone()) => return Ok(()),
    };
    look_after_members(&api, &results_sender);
    tokio::spawn(crate::api::fault_events::announce(api.clone()));
    tokio::spawn(
        Arc::clone(&api.history)
            .record(api.published.clone(), api.readers.client.tls.clone()),
    );
    let wiring = Wiring {
        session,
        results,
        results_sender,
        commands,
        mesos_jobs,
        published,
        journal: Journal::new(api.events),
        offer_history: api.offer_history,
        frame: framework::launch_frame(&options, model.record.framework_id.as_ref()),
        claims: framework::claims(&options.service),
        backups: Arc::clone(&api.backups),
        files: FileSource {
            artifacts: api.artifacts,
            base_url,
        },
        readers: api.readers,
        metrics: api.metrics,
        certificates: api.certificates,
        leaves_nothing: api.started.marathon.removes_service,
    };
    let event_loop = EventLoop::new(model, api.store, version, wiring)
        .with_observations(observations)
        .with_save_orders(orders_to_save)
        .with_executor_tls(masters::executor_tls(&options)?);
    Box::pin(event_loop.run(shutdown)).await?;
    // First, because the process may be killed soon.
    let _ = tokio::join!(
        tokio::time::timeout(PAST_WRITTEN_WITHIN, past.end()),
        tokio::time::timeout(PAST_WRITTEN_WITHIN, owners.secrets.refresh()),
        api.backups.recorder.flush_before_leaving(),
    );
    api.backups.persist().await;
    // Requests under way are still answered.
    let _ = server.await;
    Ok(())
}

fn keeper(api: &ApiState) -> Keeper {
    Keeper {
        store: Arc::clone(&api.store),
        events: Arc::clone(&api.events),
        history: Arc::clone(&api.history),
        published: api.published.clone(),
    }
}

/// Done when the scheduler is told to stop, or cannot be told any more.
async fn stopped(mut shutdown: watch::Receiver<bool>) {
    let _ = shutdown.changed().await;
}

/// The state belongs to the service of that name.
fn other_app(options: &Options, marathon: &Marathon) -> Option<StartError> {
    marathon
        .is_of_other_service(options)
        .then(|| StartError::OtherApp {
            app: marathon.app.clone().unwrap_or_default(),
            service: marathon.service_name(options).to_owned(),
        })
}

/// Refuses a new service that Admin Router cannot route to. One that has a state keeps running.
async fn refuse_unroutable_name(
    started: &Started,
    empty_store: Store,
    shutdown: watch::Receiver<bool>,
) -> Result<(), StartError> {
    empty_store.delete()?;
    let (options, marathon) = (&started.options, &started.marathon);
    if marathon.removes_service
        && let Some(reason) = app_only::Reason::find(options, marathon, &["service.name"])
    {
        return app_only::serve(started, reason, shutdown).await;
    }
    let why = format!(
        "DC/OS' Admin Router cannot route to a name whose last part has one character. If this is a new \
         service, remove it with `dcos marathon app remove --force {}`, and install it with a longer name",
        marathon.app.as_deref().unwrap_or_default()
    );
    Err(secrets::Unusable::new("service.name", &options.service.name, why).into())
}

/// Asks members, for as long as the event loop runs.
fn look_after_members(api: &ApiState, results: &mpsc::Sender<Event>) {
    let published = &api.published;
    let client = &api.readers.client;
    tokio::spawn(client.breaker.clone().watch());
    tokio::spawn(hashing::compare_members_with(
        client.clone(),
        published.clone(),
        results.clone(),
    ));
    tokio::spawn(Arc::clone(&api.backups).compare_large_databases());
    tokio::spawn(certificates::watch_with(
        client.clone(),
        Arc::clone(&api.certificates),
        published.clone(),
        results.clone(),
    ));
    tokio::spawn(users::watch_password_with(
        client.clone(),
        published.clone(),
        results.clone(),
    ));
    tokio::spawn(probing::probe_members_with(
        client.clone(),
        published.clone(),
        results.clone(),
    ));
}
