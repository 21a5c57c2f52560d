//! The life of a scheduler process.
//!
//! 1. [`run`] opens the credentials, and waits for the lock of the state store.
//! 2. `components` builds the adapters and controllers, and hands each one what it needs.
//! 3. `tasks` registers the controllers' tasks with the `supervisor`, which restarts them if they fail.
//! 4. The HTTP server, the Mesos session and the event loop start. The process ends with any of them, or with the lock.
//! 5. `shutdown` has the order in which all stops.

mod app_only;
pub(crate) mod command_line;
mod components;
mod credentials;
mod error;
pub(crate) mod init;
mod listeners;
pub(crate) mod logging;
pub(crate) mod masters;
mod mesos_login;
pub(crate) mod plan_update;
pub(crate) mod process;
mod shutdown;
mod standby;
mod store;
mod subscribing;
pub(crate) mod supervisor;
pub(crate) mod tasks;
mod teardown;
mod uninstall_options;
mod upgrade;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use error::{EXIT_OPTIONS, EXIT_SYSTEM, StartError};
use etcd_api::dcos_commands::DcosCommands;
use etcd_config::Options;
use mesos_v1::Masters;
pub(crate) use store::open_store;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
pub(crate) use uninstall_options::UninstallOptions;

use self::components::Components;
use self::credentials::Credentials;
use self::listeners::Listeners;
use self::subscribing::Subscriber;
use self::supervisor::{Supervisor, run_essential};
use crate::adapters::marathon::Marathon;
use crate::adapters::mesos::framework;
use crate::adapters::secrets;
pub(crate) use crate::adapters::start_files::record_startup_files;
use crate::adapters::store::Store;
use crate::controllers::backups::host::with_store;
use crate::controllers::options::start_options::StartOptions;
use crate::controllers::options::startup::InitialState;
use crate::cycle::effects::{EtcdAccess, FileSource, JOBS_AT_MOST};
use crate::cycle::event_loop::{EventLoop, Wiring, is_removed};
use crate::telemetry::events::Journal;

/// Runs the scheduler until `shutdown` says so. With options from [`UninstallOptions::refused_identity`], it only lets
/// DC/OS remove its app.
pub(crate) async fn run(
    started: StartOptions,
    refused_identity: &[&str],
    shutdown: watch::Receiver<bool>,
) -> Result<(), StartError> {
    let (options, marathon) = (&started.options, &started.marathon);
    if marathon.removes_service {
        if let Some(reason) =
            app_only::AppOnlyReason::find(options, marathon, refused_identity)
        {
            return app_only::serve(&started, reason, shutdown).await;
        }
    } else if let Some(error) = other_app(options, marathon) {
        return Err(error);
    }
    let supervisor = Supervisor::default();
    let credentials = Credentials::open(&started, &supervisor)?;
    // Only who needs the masters fails for them: a service that never reached one must still be removable.
    let masters = masters::of_options(options, &supervisor);
    let Some(store) = Box::pin(store::acquire(
        &started,
        &credentials,
        &masters,
        shutdown.clone(),
    ))
    .await?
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
    tasks::register_store(&supervisor, &store);
    let is_standby = started.options.scheduler.standby;
    let ended = tokio::select! {
        biased;
        error = run_essential("lock", store::wait_for_lock_loss(&store)) => Err(error.into()),
        error = supervisor.essential_failure() => Err(error),
        ended = Box::pin(run_active(started, credentials, masters, Arc::clone(&store), &supervisor, shutdown)) => ended,
    };
    drop(supervisor);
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

/// Runs the scheduler that holds the lock.
async fn run_active(
    started: StartOptions,
    credentials: Credentials,
    masters: Result<Masters, secrets::Unusable>,
    store: Arc<Store>,
    supervisor: &Supervisor,
    shutdown: watch::Receiver<bool>,
) -> Result<(), StartError> {
    Box::pin(upgrade::validate(&started, &credentials, &masters, &store)).await?;
    let Components {
        api,
        state_controllers: owners,
        history_writer: past,
        initial_state: beginning,
        channels,
    } = Box::pin(components::build(
        started,
        &credentials,
        store,
        supervisor.faults().subscribe(),
    ))
    .await?;
    let InitialState {
        model,
        version,
        options,
        ..
    } = beginning;
    let doors = Listeners::open(&options, credentials.tls.clone()).await?;

    api.backups
        .resume_prefix_restore(with_store(&api.store, Store::partial_restore).await);
    tasks::register_backups(supervisor, &api);
    tasks::register_state(supervisor, &api, &owners, &past);
    tasks::register_statsd(supervisor, &api);

    let files = FileSource {
        artifacts: Arc::clone(&api.artifacts),
        base_url: doors.url_for_agents(&api),
    };
    let web_url = doors.web_url.clone();
    let (api_closing, api_closed) = oneshot::channel();
    let server = doors.serve(api.clone(), owners.clone(), shutdown.clone());
    supervisor.spawn_essential("http-server", async move {
        server.await?;
        let _ = api_closing.send(());
        Ok(())
    });

    let (mesos_jobs, jobs) = mpsc::channel(JOBS_AT_MOST);
    let (fetch_error_sender, fetch_errors) = watch::channel(Default::default());
    let unsubscribe = CancellationToken::new();
    // A removed framework that subscribes would exist again.
    if !is_removed(&model) {
        let subscriber = Subscriber {
            masters: masters?,
            credential: credentials.mesos_credential(),
            web_url,
            lost_state: owners.copies.lost_state(),
            fetch_errors: fetch_error_sender,
            unsubscribe: unsubscribe.clone(),
        };
        tokio::select! {
            subscribed = subscriber.subscribe(&api, &model, jobs, supervisor) => subscribed?,
            () = stopped(shutdown.clone()) => return Ok(()),
        }
    }
    tasks::register_members(supervisor, &api);

    let wiring = Wiring {
        commands: channels.commands,
        facts: channels.facts,
        fact_sender: api.fact_sender,
        unsubscribe,
        fetch_errors,
        etcd: EtcdAccess {
            published: api.published,
            members: api.etcd_client,
            readers: api.database_readers,
            secrets: api.secrets,
            backups: Arc::clone(&api.backups),
        },
        executor_tls: masters::executor_tls(&options)?,
        mesos_jobs,
        published: channels.published,
        journal: Journal::new(api.events),
        offer_history: api.offer_history,
        frame: framework::launch_frame(&options, model.state.framework_id()),
        claims: framework::claims(&options.service),
        backups: Arc::clone(&api.backups),
        verification: api.verification,
        restore_sources: api.restore_sources,
        files,
        metrics: api.metrics,
        certificates: api.certificates,
        leaves_nothing: api.start_options.marathon.removes_service,
    };
    let event_loop = EventLoop::new(model, api.store, version, wiring);
    run_essential("event-loop", event_loop.run(shutdown)).await?;

    supervisor.begin_shutdown();
    shutdown::save_state(&api.backups, &owners, &past, api_closed).await;
    Ok(())
}

/// Done when the scheduler is told to stop, or cannot be told any more.
async fn stopped(mut shutdown: watch::Receiver<bool>) {
    let _ = shutdown.changed().await;
}

/// The state belongs to the service of that name.
fn other_app(options: &Options, marathon: &Marathon) -> Option<StartError> {
    marathon
        .is_of_other_service(options)
        .then(|| StartError::AppIdMismatch {
            app: marathon.app.clone().unwrap_or_default(),
            service: marathon.service_name(options).to_owned(),
        })
}

/// Refuses a new service that Admin Router cannot route to. One that has a state keeps running.
async fn refuse_unroutable_name(
    started: &StartOptions,
    empty_store: Store,
    shutdown: watch::Receiver<bool>,
) -> Result<(), StartError> {
    empty_store.delete()?;
    let (options, marathon) = (&started.options, &started.marathon);
    if marathon.removes_service
        && let Some(reason) =
            app_only::AppOnlyReason::find(options, marathon, &["service.name"])
    {
        return app_only::serve(started, reason, shutdown).await;
    }
    let why = format!(
        "DC/OS' Admin Router cannot route to a name whose last part has one character. If this is a new \
         service, remove it with `{}`, and install it with a longer name",
        DcosCommands::new(marathon.app.as_deref().unwrap_or_default()).remove_app()
    );
    Err(secrets::Unusable::new("service.name", &options.service.name, why).into())
}
