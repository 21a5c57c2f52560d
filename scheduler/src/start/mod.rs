//! Putting the parts together, and taking them apart.

mod app_only;
pub mod command_line;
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

use etcd_config::{Options, Signer};
use etcd_planner::observed::NewestBackup;
use etcd_planner::programs::Programs;
use etcd_planner::{Event, Model};
use tokio::sync::{mpsc, watch};

use crate::adapters::artifacts::Artifacts;
use crate::adapters::members::breaker::Breaker;
use crate::adapters::members::client::Client;
use crate::adapters::members::hashing;
use crate::adapters::members::probing;
use crate::adapters::members::reading::Readers;
use crate::adapters::members::tls::MemberTls;
use crate::adapters::members::users;
use crate::adapters::mesos::framework;
use crate::adapters::retired_secrets::RevokedSecrets;
use crate::adapters::secrets::{self, SecretReader};
use crate::adapters::service_account::{ServiceAccount, ServiceAccountError};
use crate::adapters::store::Store;
use crate::api::state_copies::StateOwners;
use crate::controllers::certificates::{self, Certificates};
use crate::controllers::options::brought;
use crate::controllers::options::etcd_choice::Served;
use crate::controllers::options::marathon::Marathon;
use crate::controllers::options::options_in_use::{self, Beginning, Started};
use crate::controllers::secrets::SecretWatcher;
use crate::controllers::state_copies::StateCopies;
use crate::controllers::workers::{Backups, Context};
use crate::cycle::effects::{FileSource, JOBS_AT_MOST};
use crate::cycle::event_loop::{EventLoop, RESULTS_AT_MOST, Wiring};
use crate::http::ApiState;
use crate::http::access::Access;
use crate::http::admin_router::AdminRouter;
use crate::start::credentials::Credentials;
use crate::start::doors::Doors;
use crate::start::subscribing::subscribe;
use crate::state::clock;
use crate::state::commands::{Order, QUEUE_LENGTH, SaveOrder};
use crate::state::observer::Observer;
use crate::state::published::Published;
use crate::told::events::Journal;
use crate::told::metrics::Metrics;
use crate::told::past::{Keeper, Past};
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
    let prepared = prepare(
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

/// Puts together what the API needs and what the event loop begins with. The loop sends its
/// pictures to the API.
async fn prepare(
    started: Started,
    credentials: &Credentials,
    store: Arc<Store>,
    commands: mpsc::Sender<Order>,
    volume_orders: mpsc::Sender<SaveOrder>,
    results: &mpsc::Sender<Event>,
    observer: Observer,
) -> Result<(ApiState, watch::Sender<Arc<Published>>, Beginning), StartError> {
    let marathon = &started.marathon;
    let past = Past::read(&store);
    let effective = options_in_use::effective(&store, &started)?.0.options;
    let artifacts = Arc::new(artifacts(&effective)?);
    let served = Served::with(&effective, &artifacts).await;
    let target_before = store.load()?.map(|it| it.record.target);
    let secrets = SecretReader::new(
        service_account(&started.options, marathon)?,
        credentials.revoked.clone(),
    );
    let mut beginning = begin(&started, &store, &artifacts, &secrets, served).await?;
    let options = &beginning.options;
    let certificates =
        certificates(&store, options, marathon, &secrets, &mut beginning.model)?;
    let now = clock::now();
    let first = Published::of(
        &beginning.model,
        Default::default(),
        None,
        clock::monotonic(),
    )
    .expiring(&beginning.model, clock::monotonic_time());
    let (pictures, published) = watch::channel(Arc::new(first));
    let past = past.await.unwrap_or_default();
    let (events, history) = past.continued(env!("CARGO_PKG_VERSION"), now);
    if let Some(before) = target_before {
        events.note_options(
            &store.changes(&before, &beginning.model.target_id)?,
            None,
            now,
        );
    }
    let metrics = Arc::new(Metrics::default());
    let tls = MemberTls::new(certificates::client_files(options));
    let breaker = Breaker::open(
        &store,
        published.clone(),
        tls.clone(),
        clock::Clock::system(),
    )?;
    let readers = Readers::new(
        Client::new(published.clone(), observer, store.fence(), breaker)
            .with_credentials(tls, secrets),
    );
    let mut context = Context::new(
        options,
        published.clone(),
        readers.clone(),
        results.clone(),
        Arc::clone(&events),
        Arc::clone(&metrics),
    );
    context.volume_orders = volume_orders;
    context.mesos_credential.clone_from(&credentials.mesos);
    context.sandbox = marathon.sandbox_with_state(options);
    let backups = Backups::open(options, context, &store)?;
    let api = ApiState {
        published,
        commands,
        events,
        offer_history: Arc::default(),
        history,
        metrics,
        store,
        artifacts,
        master: Arc::default(),
        agent_list: Default::default(),
        access: Arc::clone(&credentials.access),
        options: Arc::new(options.clone()),
        backups: Arc::new(backups),
        snapshots: Arc::default(),
        readers,
        certificates,
        tls: None,
        started: Arc::new(started),
    };
    if let Some(target) = api.store.target(&beginning.model.target_id)? {
        api.note_unknown_options(&target);
    }
    Ok((api, pictures, beginning))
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

/// Decides what the scheduler begins with: options, programs, and the stored record.
async fn begin(
    started: &Started,
    store: &Store,
    artifacts: &Artifacts,
    secrets: &SecretReader,
    mut served: Served,
) -> Result<Beginning, StartError> {
    let (options, marathon) = (&started.options, &started.marathon);

    let last = store.start_options()?;
    if last.as_ref() != Some(&started.given.to_json()) {
        served.unusable = brought::validate(options, secrets).await;
    }
    if last.is_none() {
        served.unusable.extend(brought::judge_api(options));
    }
    let mut beginning = options_in_use::begin(store, started, &served)?;
    look_for_programs(artifacts, &mut beginning.model);
    beginning.model.observed.newest_backup = NewestBackup::Pending;
    teardown::replace_framework(store, &mut beginning)?;
    if marathon.removes_service {
        remove_service(&mut beginning.model);
    }
    Ok(beginning)
}

/// The certificate authorities, open if members need them.
fn certificates(
    store: &Arc<Store>,
    options: &Options,
    marathon: &Marathon,
    secrets: &SecretReader,
    model: &mut Model,
) -> Result<Arc<Certificates>, StartError> {
    let account = service_account(options, marathon)?;
    let account = account.filter(|_| options.signer() == Signer::Dcos);
    let certificates =
        Certificates::with_secrets(Arc::clone(store), options, account, secrets.clone());
    if certificates::are_needed(&model.target, &model.record)
        && let Err(error) = certificates.open(&model.record.authority)
    {
        // Members run on. It is tried again, and `status` says so.
        tracing::warn!(%error, "cannot use the CAs yet");
        model.observed.cannot_sign = Some(error.to_string());
    }
    Ok(Arc::new(certificates))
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

/// Asks for the removal of the service, as DC/OS does by restarting its scheduler. Without a
/// framework there is nothing to remove.
fn remove_service(model: &mut Model) {
    let asked = Event::UninstallAsked {
        by: "DC/OS".to_owned(),
        skip_lost_agents: false,
    };
    model.apply(asked, clock::monotonic());
    if model.record.framework_id.is_none() {
        model.apply(Event::FrameworkRemoved, clock::monotonic());
    }
}

/// The account that asks DC/OS for certificates and secrets.
fn service_account(
    options: &Options,
    marathon: &Marathon,
) -> Result<Option<ServiceAccount>, StartError> {
    let Some(secret) = &marathon.service_account else {
        return Ok(None);
    };
    let authorities = masters::authorities(options)?;
    match ServiceAccount::new(secret, authorities.as_deref()) {
        // A service that never started for lack of its secret must still be removable.
        Err(error) if marathon.removes_service => {
            tracing::warn!(%error, "uninstalling without the service account");
            Ok(None)
        }
        account => Ok(Some(account?)),
    }
}

fn artifacts(options: &Options) -> Result<Artifacts, StartError> {
    let (executor, etcd) = sources(options)?;
    let state = &options.scheduler.state_dir;
    Ok(Artifacts::open(&executor, &etcd, state)?)
}

/// Tells the planner which programs are missing, and removes unused copies.
fn look_for_programs(artifacts: &Artifacts, model: &mut Model) {
    artifacts.forget_all_but(model.programs());
    let needed: Vec<Programs> = model.programs().cloned().collect();
    for programs in needed {
        if let Err(why) = artifacts.look_for(&programs)
            && model.observed.why_not_at_hand(&programs).is_none()
        {
            tracing::error!(%why, "members cannot be launched again: a binary is missing");
            let missing = (programs, why.to_string());
            model.observed.not_at_hand.push(missing);
        }
    }
}

/// Who may use the API. The options were checked: it is open to other hosts only if an operator
/// says so.
fn access(
    options: &Options,
    marathon: &Marathon,
    revoked: &RevokedSecrets,
) -> Result<Access, StartError> {
    let scheduler = &options.scheduler;
    if let Some(path) = &scheduler.token_file {
        return Ok(Access::from_file_except(path, revoked.clone())?);
    }
    if let (Some(url), false) = (&scheduler.dcos_url, scheduler.insecure_api) {
        let authorities = masters::authorities(options)?;
        let (service, removes) =
            (options.service.name.as_str(), marathon.removes_service);
        let asked = AdminRouter::new(url, service, authorities.as_deref(), removes);
        return Ok(Access::Dcos(
            asked.map_err(ServiceAccountError::Certificates)?,
        ));
    }
    Ok(match scheduler.client_ca {
        // Only clients with certificates.
        Some(_) => Access::Tokens(Vec::new()),
        None => Access::Open,
    })
}
