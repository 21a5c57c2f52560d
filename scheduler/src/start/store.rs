//! Opens the state store, as a standby if the options say so.

use std::time::Duration;

use etcd_config::Options;

use crate::adapters::store::{Store, StoreError, ZooKeeperPlace};

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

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
pub(super) async fn acquire(options: &Options) -> Result<Store, StoreError> {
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

async fn open(options: &Options, is_standby: bool) -> Result<Store, StoreError> {
    let scheduler = &options.scheduler;
    let Some(url) = &scheduler.zookeeper else {
        return Store::open(&scheduler.state_dir);
    };
    let credentials = scheduler.zookeeper_credentials.as_deref();
    let mut place = ZooKeeperPlace::new(url, credentials, options.service.name.as_str())?;
    place.is_standby = is_standby;
    tracing::info!(%url, "opening the state store in ZooKeeper");
    let opened = tokio::task::spawn_blocking(move || Store::open_in_zookeeper(&place));
    opened
        .await
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}
