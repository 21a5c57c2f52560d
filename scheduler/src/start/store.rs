//! Opens the state store, as a standby if the options say so.

use std::time::Duration;

use etcd_config::Options;

use mesos_v1::Masters;
use tokio::sync::watch;

use super::credentials::{Credentials, service_account};
use super::mesos_login::MesosLogin;
use super::{StartError, standby, stopped};
use crate::adapters::secrets::{SecretReader, Unusable};
use crate::adapters::store::{Readiness, Store, StoreError, ZooKeeperPlace};
use crate::controllers::options::start_options::StartOptions;
use crate::controllers::options::zookeeper_location::resolve_location;

/// How long a stopping standby waits to leave the queue for the lock. If ZooKeeper does not answer
/// in time, the standby's entry disappears when its session expires.
const LEAVE_QUEUE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const TERM_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Opens the state store that the options name. The wait for ZooKeeper runs on a blocking thread,
/// so that it does not stall the async runtime.
///
/// # Errors
///
/// As [`Store::open`] and [`Store::open_when_ready`].
pub(crate) async fn open_store(options: &Options) -> Result<Store, StoreError> {
    let location = resolve_location(options, &SecretReader::without_account()).await?;
    Ok(open(options, location, None)
        .await?
        .with_unsupervised_tasks())
}

/// Opens the state store and acquires its lock, for a scheduler that is about to become active. A
/// standby also keeps waiting while ZooKeeper is unavailable. Returns `None` if the scheduler is
/// shut down first.
pub(super) async fn acquire(
    start_options: &StartOptions,
    credentials: &Credentials,
    masters: &Result<Masters, Unusable>,
    shutdown: watch::Receiver<bool>,
) -> Result<Option<Store>, StartError> {
    let options = &start_options.options;
    let location = zookeeper_location(start_options, credentials).await?;
    let standby_location = if options.scheduler.standby {
        location.clone()
    } else {
        None
    };
    let Some(observed_location) = standby_location else {
        return tokio::select! {
            store = wait_for_lock(options, location, None) => Ok(Some(store?)),
            () = stopped(shutdown) => Ok(None),
        };
    };
    standby::validate_files(options)?;
    let readiness = watch::Sender::new(Readiness::Unknown);
    // A DC/OS service account logs in only once the scheduler is active.
    let has_login =
        credentials.mesos.is_some() || start_options.marathon.service_account.is_none();
    let login = if has_login {
        let masters = masters.clone()?;
        Some(MesosLogin::new(
            options,
            masters,
            credentials.mesos_credential(),
        )?)
    } else {
        None
    };
    if let Some(login) = &login
        && login.is_accepted(RETRY_INTERVAL).await == Ok(false)
    {
        readiness.send_replace(Readiness::Rejected);
    }
    let mut waiting = std::pin::pin!(wait_for_lock(
        options,
        location,
        Some(readiness.subscribe())
    ));
    let result = tokio::select! {
        store = &mut waiting => return Ok(Some(store?)),
        Err(error) = standby::serve(start_options, credentials, observed_location, login, readiness.clone()) => Err(error),
        () = stopped(shutdown) => Ok(None),
    };
    readiness.send_replace(Readiness::Stopping);
    if let Ok(Ok(store)) = tokio::time::timeout(LEAVE_QUEUE_TIMEOUT, waiting).await {
        store.release();
    }
    result
}

/// Waits until this scheduler can no longer be sure that it holds the lock, and returns the error.
pub(super) async fn wait_for_lock_loss(store: &Store) -> StoreError {
    loop {
        if let Err(error) = store.check_term() {
            return error;
        }
        tokio::time::sleep(TERM_CHECK_INTERVAL).await;
    }
}

async fn wait_for_lock(
    options: &Options,
    location: Option<ZooKeeperPlace>,
    standby_readiness: Option<watch::Receiver<Readiness>>,
) -> Result<Store, StoreError> {
    let scheduler = &options.scheduler;
    loop {
        let is_waiting = || {
            standby_readiness
                .as_ref()
                .is_some_and(|state| *state.borrow() != Readiness::Stopping)
        };
        match open(options, location.clone(), standby_readiness.clone()).await {
            Err(error) if is_waiting() && error.passes_by() => {
                tracing::warn!(%error, "standing by: waiting for ZooKeeper");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            opened => {
                return opened.and_then(|store| {
                    store
                        .migrate_from(&scheduler.state_dir, options.service.name.as_str())
                });
            }
        }
    }
}

async fn zookeeper_location(
    start_options: &StartOptions,
    credentials: &Credentials,
) -> Result<Option<ZooKeeperPlace>, StartError> {
    let (options, marathon) = (&start_options.options, &start_options.marathon);
    let secrets = SecretReader::new(
        service_account(options, marathon)?,
        credentials.revoked.clone(),
    );
    match resolve_location(options, &secrets).await {
        // A service that never started because its ZooKeeper credentials are missing must still be
        // removable. Connecting without them is safe, because ZooKeeper denies access to a state
        // that is protected by credentials.
        Err(error) if marathon.removes_service => {
            tracing::warn!(%error, "uninstalling without the ZooKeeper credentials");
            let mut options = options.clone();
            options.scheduler.zookeeper_credentials = None;
            Ok(resolve_location(&options, &secrets).await?)
        }
        location => Ok(location?),
    }
}

async fn open(
    options: &Options,
    location: Option<ZooKeeperPlace>,
    standby_readiness: Option<watch::Receiver<Readiness>>,
) -> Result<Store, StoreError> {
    let scheduler = &options.scheduler;
    let (Some(url), Some(mut location)) = (&scheduler.zookeeper, location) else {
        return Store::open(&scheduler.state_dir);
    };
    location.is_standby = standby_readiness.is_some();
    tracing::info!(%url, "opening the state store in ZooKeeper");
    let opened = tokio::task::spawn_blocking(move || {
        Store::open_when_ready(&location, standby_readiness)
    });
    opened
        .await
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}
