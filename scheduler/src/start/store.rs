//! Opens the state store, as a standby if the options say so.

use std::time::Duration;

use etcd_config::Options;

use super::{StartError, standby};
use crate::adapters::store::{Store, StoreError, ZooKeeperPlace};
use crate::controllers::options::options_in_use::Started;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const TERM_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Opens the state store where the options say. ZooKeeper is waited for elsewhere than on a
/// thread of the runtime.
///
/// # Errors
///
/// As [`Store::open`] and [`Store::open_in_zookeeper`].
pub async fn open_store(options: &Options) -> Result<Store, StoreError> {
    open(options, false).await
}

/// Opens the store for a scheduler that is about to run. A standby also waits for ZooKeeper itself.
pub(super) async fn acquire(started: &Started) -> Result<Store, StartError> {
    let options = &started.options;
    let Some(place) = place(options)?.filter(|_| options.scheduler.standby) else {
        return Ok(wait_for_lock(options).await?);
    };
    standby::validate_files(started)?;
    tokio::select! {
        store = wait_for_lock(options) => Ok(store?),
        Err(error) = standby::serve(started, place) => Err(error),
    }
}

/// Returns when the scheduler has to stand by again.
pub(super) async fn end_of_term(store: &Store) -> StoreError {
    loop {
        if let Err(error) = store.check_term() {
            return error;
        }
        tokio::time::sleep(TERM_CHECK_INTERVAL).await;
    }
}

async fn wait_for_lock(options: &Options) -> Result<Store, StoreError> {
    let scheduler = &options.scheduler;
    loop {
        match open(options, scheduler.standby).await {
            Err(error) if scheduler.standby && error.passes_by() => {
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

fn place(options: &Options) -> Result<Option<ZooKeeperPlace>, StoreError> {
    let credentials = options.scheduler.zookeeper_credentials.as_deref();
    let url = options.scheduler.zookeeper.as_ref();
    url.map(|url| ZooKeeperPlace::new(url, credentials, options.service.name.as_str()))
        .transpose()
}

async fn open(options: &Options, is_standby: bool) -> Result<Store, StoreError> {
    let scheduler = &options.scheduler;
    let (Some(url), Some(mut place)) = (&scheduler.zookeeper, place(options)?) else {
        return Store::open(&scheduler.state_dir);
    };
    place.is_standby = is_standby;
    tracing::info!(%url, "opening the state store in ZooKeeper");
    let opened = tokio::task::spawn_blocking(move || Store::open_in_zookeeper(&place));
    opened
        .await
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}
