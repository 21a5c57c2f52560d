//! Builds the adapters and controllers of an active scheduler from its options and its state store.

use std::sync::Arc;

use etcd_config::{Options, Signer};
use etcd_planner::model::command::Command;
use etcd_planner::model::inventory::StoredBackups;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::programs::Programs;
use etcd_planner::model::task_list::TaskList;
use etcd_planner::{Event, Model};
use tokio::sync::{mpsc, watch};

use super::credentials::service_account;
use super::{StartError, teardown};
use crate::adapters::artifacts::Artifacts;
use crate::adapters::marathon::Marathon;
use crate::adapters::members::breaker::Breaker;
use crate::adapters::members::client::Client;
use crate::adapters::members::reading::Readers;
use crate::adapters::members::tls::MemberTls;
use crate::adapters::mesos::credential::MesosCredentialFile;
use crate::controllers::options::etcd_releases::EtcdHistory;

use crate::adapters::secrets::SecretReader;
use crate::adapters::store::{Entry, Store};
use crate::api::state_copies::StateControllers;
use crate::controllers::backups::cluster::ManagedCluster;
use crate::controllers::backups::host::{self, SchedulerHost};
use crate::controllers::backups::restore_source::RestoreSources;
use crate::controllers::backups::verification::VerificationTasks;
use crate::controllers::certificates::{self, Certificates};
use crate::controllers::findings::CrashedTasks;
use crate::controllers::options::start_options::StartOptions;
use crate::controllers::options::startup::{self, InitialState};
use crate::controllers::options::{binaries, rollback};
use crate::controllers::secrets::SecretWatcher;
use crate::controllers::state_copies::{self, StateCopies};
use crate::http::ApiState;
use crate::options_gate::Binaries;
use crate::start::credentials::Credentials;
use crate::state::clock;
use crate::state::commands::{LoopCommand, QUEUE_LENGTH};
use crate::state::facts::{self, FactReceiver};
use crate::state::published::Published;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::persisted_history::{HistoryWriter, PersistedHistory};
use etcd_backup_service::BackupService;

/// All parts of an active scheduler. None of them runs yet.
pub(super) struct Components {
    /// The adapters and controllers, in the form in which the API handlers share them.
    pub(super) api: ApiState,
    pub(super) state_controllers: StateControllers,
    pub(super) history_writer: HistoryWriter,
    /// The model and the options that the event loop starts with.
    pub(super) initial_state: InitialState,
    pub(super) channels: LoopChannels,
}

/// The event loop's ends of the channels.
pub(super) struct LoopChannels {
    pub(super) commands: mpsc::Receiver<LoopCommand>,
    pub(super) facts: FactReceiver,
    pub(super) published: watch::Sender<Arc<Published>>,
}

pub(super) async fn build(
    start_options: StartOptions,
    credentials: &Credentials,
    store: Arc<Store>,
    crashed_tasks: watch::Receiver<CrashedTasks>,
) -> Result<Components, StartError> {
    let (commands, command_receiver) = mpsc::channel(QUEUE_LENGTH);
    let (facts, fact_receiver) = facts::channel();

    let marathon = &start_options.marathon;
    let persisted_history = PersistedHistory::read(&store);
    let effective = start_options.effective(&store)?.options;
    let (artifacts, served_binaries) = binaries::open(
        &effective,
        &marathon.package_etcds,
        &EtcdHistory::read(&store)?,
    )
    .await?;
    let artifacts = Arc::new(artifacts);
    let target_before = store.load()?.map(|it| it.state.target().clone());
    let secrets = SecretReader::new(
        service_account(&start_options.options, marathon)?,
        credentials.revoked.clone(),
    );
    let mut initial_state = build_initial_state(
        &start_options,
        &store,
        &artifacts,
        &secrets,
        served_binaries,
    )
    .await?;
    let options = &initial_state.options;
    let certificates = open_certificates(
        &store,
        options,
        marathon,
        &secrets,
        &mut initial_state.model,
    )?;
    let now = clock::now();
    let first_published =
        Published::of(&initial_state.model, Default::default(), clock::monotonic())
            .assessed_at(clock::monotonic_time());
    let (publisher, published) = watch::channel(Arc::new(first_published));
    let persisted_history = persisted_history.await.unwrap_or_default();
    let (events, history) =
        persisted_history.into_event_log_and_history(env!("CARGO_PKG_VERSION"), now);
    events.note_new_defaults(&initial_state.new_defaults, now);
    if let Some(before) = target_before {
        events.note_options(
            &store.option_changes(&before, &initial_state.model.target_id)?,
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
    let members = Client::new(published.clone(), facts.clone(), store.fence(), breaker)
        .with_tls(tls);
    report_snapshot_target(&store, &initial_state.model, &members).await?;
    // Report both lists as pending. The planner waits for the list of backups and the list of tasks
    // only if it knows that they will be fetched.
    for pending_list in [
        Observation::Backups(StoredBackups::Pending),
        Observation::Tasks(TaskList::Pending),
    ] {
        members.report(clock::monotonic_time(), pending_list).await;
    }
    let readers = Readers::default();
    let master = Arc::default();
    let verification = Arc::new(VerificationTasks::new(published.clone(), facts.clone()));
    let cluster = ManagedCluster::new(
        published.clone(),
        members.clone(),
        readers.clone(),
        Arc::clone(&verification),
    );
    let (state, saved) = Entry::open(&store, host::STATE_KEY)?;
    let host = SchedulerHost {
        store: Arc::clone(&store),
        fence: store.fence(),
        state,
        secrets: secrets.clone(),
        master: Arc::clone(&master),
        facts: facts.clone(),
        events: Arc::clone(&events),
        metrics: Arc::clone(&metrics),
    };
    let settings = host::settings(options, marathon);

    let target = store.target(&initial_state.model.target_id)?;
    let given = target
        .map(|target| target.given_options())
        .unwrap_or_default();
    let backups = BackupService::new(
        settings,
        &options.backup,
        &given,
        saved,
        Arc::new(cluster),
        Arc::new(host),
    );
    let restore_sources =
        RestoreSources::new(Arc::clone(&backups), published.clone(), facts.clone());
    let api = ApiState {
        published,
        commands,
        fact_sender: facts,
        etcd_client: members,
        database_readers: readers,
        secrets,
        findings: watch::Sender::default(),
        crashed_tasks,
        mesos_credential: credentials.mesos.as_ref().map(MesosCredentialFile::status),
        events,
        offer_history: Arc::default(),
        history,
        metrics,
        store,
        artifacts,
        master,
        agent_list: Default::default(),
        access: Arc::clone(&credentials.access),
        options: Arc::new(options.clone()),
        backups,
        verification,
        restore_sources: Arc::new(restore_sources),

        snapshots: Arc::default(),
        status: Default::default(),
        compute_status: etcd_planner::status::status,
        certificates,
        tls: credentials.tls.clone(),
        start_options: Arc::new(start_options),
    };
    let model = &initial_state.model;
    api.set_rollback(&rollback::advice_for_status(
        &api.store,
        &api.start_options,
        &model.state,
    ));
    Ok(Components {
        state_controllers: open_state_controllers(&api)?,
        history_writer: history_writer(&api),
        api,
        initial_state,
        channels: LoopChannels {
            commands: command_receiver,
            facts: fact_receiver,
            published: publisher,
        },
    })
}

fn open_state_controllers(api: &ApiState) -> Result<StateControllers, StartError> {
    let secrets = SecretWatcher::open(
        api.published.clone(),
        api.fact_sender.clone(),
        api.secrets.revoked.clone(),
        Arc::clone(&api.events),
        api.findings.clone(),
        &api.store,
        &api.options,
    )?;
    let dependencies = state_copies::StateCopyDependencies {
        backups: Arc::clone(&api.backups),
        certificates: Arc::clone(&api.certificates),
        store: Arc::clone(&api.store),
        published: api.published.clone(),
        facts: api.fact_sender.clone(),
        findings: api.findings.clone(),
    };
    let copies = StateCopies::open(dependencies, &api.options)?;
    Ok(StateControllers {
        secrets: Arc::new(secrets),
        copies: Arc::new(copies),
    })
}

fn history_writer(api: &ApiState) -> HistoryWriter {
    HistoryWriter {
        store: Arc::clone(&api.store),
        events: Arc::clone(&api.events),
        history: Arc::clone(&api.history),
        published: api.published.clone(),
    }
}

/// Builds the event loop's initial state from the options, the etcd and executor binaries, and the
/// persisted state.
async fn build_initial_state(
    start_options: &StartOptions,
    store: &Store,
    artifacts: &Artifacts,
    secrets: &SecretReader,
    served_binaries: Binaries,
) -> Result<InitialState, StartError> {
    let findings = Box::pin(startup::inspect(
        store,
        start_options,
        served_binaries,
        secrets,
    ))
    .await?;
    let mut initial_state = startup::begin(store, start_options, &findings)?;
    record_missing_binaries(artifacts, &mut initial_state.model);
    teardown::replace_framework(store, &mut initial_state)?;
    if start_options.marathon.removes_service {
        apply_uninstall_command(&mut initial_state.model);
    }
    Ok(initial_state)
}

/// Reports to the planner which etcd version the update was heading for when the pre-update
/// snapshot was taken.
async fn report_snapshot_target(
    store: &Store,
    model: &Model,
    client: &Client,
) -> Result<(), StartError> {
    if let Some(snapshot) = model.state.pre_upgrade_snapshot()
        && let Some(stored) = store.target(&snapshot.target)?
        && let Some(version) = snapshot.precedes.or(stored.target.program.version)
    {
        client
            .report(
                clock::monotonic_time(),
                Observation::SnapshotPrecedes(version),
            )
            .await;
    }
    Ok(())
}

/// Creates the controller of the CAs, and opens the CAs if the members need certificates.
fn open_certificates(
    store: &Arc<Store>,
    options: &Options,
    marathon: &Marathon,
    secrets: &SecretReader,
    model: &mut Model,
) -> Result<Arc<Certificates>, StartError> {
    let account = service_account(options, marathon)?;
    let is_signed_by_dcos = options.signer() == Signer::Dcos;
    let account = if is_signed_by_dcos { account } else { None };
    let certificates =
        Certificates::with_secrets(Arc::clone(store), options, account, secrets.clone());
    if certificates::are_needed(&model.target, &model.state)
        && let Err(error) = certificates.open(model.state.ca_state())
    {
        // This is not fatal, because the members keep running. Opening the CAs is retried, and
        // `status` reports the error.
        tracing::warn!(%error, "cannot use the CAs yet");
        model.observed.cannot_sign = Some(error.to_string());
    }
    Ok(Arc::new(certificates))
}

/// Applies the uninstall command, which DC/OS requests by restarting the scheduler in uninstall
/// mode. If no framework was ever registered, the framework counts as removed at once.
fn apply_uninstall_command(model: &mut Model) {
    let command = Command::Uninstall {
        service: model.target.service.clone(),
        skip_lost_agents: false,
    };
    model.apply(command.by("DC/OS"), clock::monotonic());
    if model.state.framework_id().is_none() {
        model.apply(Event::FrameworkRemoved, clock::monotonic());
    }
}

/// Records in the model which of the needed binaries are missing, and deletes the copies of
/// binaries that are not needed.
fn record_missing_binaries(artifacts: &Artifacts, model: &mut Model) {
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
