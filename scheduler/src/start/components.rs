//! Builds the adapters and controllers of an active scheduler from its options and its state store.

use std::sync::Arc;

use etcd_config::{Options, Signer};
use etcd_planner::observed::NewestBackup;
use etcd_planner::programs::Programs;
use etcd_planner::{Event, Model};
use tokio::sync::{mpsc, watch};

use crate::adapters::artifacts::Artifacts;
use crate::adapters::members::breaker::Breaker;
use crate::adapters::members::client::Client;
use crate::adapters::members::reading::Readers;
use crate::adapters::members::tls::MemberTls;
use crate::adapters::secrets::SecretReader;
use crate::adapters::store::Store;
use crate::controllers::certificates::{self, Certificates};
use crate::controllers::options::brought;
use crate::controllers::options::etcd_choice::Served;
use crate::controllers::options::marathon::Marathon;
use crate::controllers::options::options_in_use::{self, Beginning, Started};
use crate::controllers::workers::{Backups, Context};
use crate::http::ApiState;
use crate::start::credentials::Credentials;
use crate::state::clock;
use crate::state::commands::{Order, SaveOrder};
use crate::state::observer::Observer;
use crate::state::published::Published;
use crate::told::metrics::Metrics;
use crate::told::past::Past;

use super::credentials::service_account;
use super::{StartError, sources, teardown};

/// Puts together what the API needs and what the event loop begins with. The loop sends its
/// pictures to the API.
pub(super) async fn prepare(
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
