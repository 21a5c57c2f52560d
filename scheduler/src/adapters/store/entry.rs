//! Small values that a controller persists in the state store, so that they survive a restart of
//! the scheduler. Releases before 1.2.0 ignore these entries.

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tracing::warn;

use super::{FormatOnly, Store, StoreError, TARGET_LIMIT_BYTES};

const FORMAT: u32 = 1;
/// How long [`Entry::save`] waits for the write, so that a slow state store does not delay backups.
/// After the timeout, the write continues in the background.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    value: T,
}

pub(crate) struct Entry<T> {
    store: Arc<Store>,
    key: &'static str,
    saved: Arc<Mutex<T>>,
}

impl<T> Entry<T>
where
    T: Clone + Default + PartialEq + Serialize + DeserializeOwned + Send + 'static,
{
    /// Opens the entry, and returns it with its stored value. A value that is damaged or from a
    /// newer release is replaced by the default, so that it does not prevent the scheduler from
    /// starting.
    pub(crate) fn open(
        store: &Arc<Store>,
        key: &'static str,
    ) -> Result<(Self, T), StoreError> {
        let value = Self::read_or_default(store, key)?;
        let entry = Entry {
            store: Arc::clone(store),
            key,
            saved: Arc::new(Mutex::new(value.clone())),
        };
        Ok((entry, value))
    }

    pub(super) fn read_or_default(store: &Store, key: &str) -> Result<T, StoreError> {
        match Self::read(store, key) {
            Err(StoreError::Damaged { .. } | StoreError::Newer { .. }) => {
                warn!(
                    key,
                    "ignoring an entry of the state store that is damaged or of a newer release"
                );
                Ok(T::default())
            }
            value => value,
        }
    }

    pub(crate) fn read(store: &Store, key: &str) -> Result<T, StoreError> {
        if let Some(FormatOnly { format }) = store.value(key, key)? {
            store.check_format(key, format.into(), FORMAT.into())?;
        }
        let stored: Option<Versioned<T>> = store.value(key, key)?;
        Ok(stored.map(|stored| stored.value).unwrap_or_default())
    }

    /// Writes a value immediately, for callers that keep no `Entry`. Blocks until the write is
    /// done.
    pub(super) fn write(store: &Store, key: &str, value: &T) -> Result<(), StoreError> {
        let versioned = Versioned {
            format: FORMAT,
            value,
        };
        store.put_value(key, key, &versioned, TARGET_LIMIT_BYTES)
    }

    /// Writes the current value if it has changed. After a failure, the next call tries again.
    pub(crate) async fn save(&self, current: impl FnOnce() -> T) {
        let saving = async {
            let mut saved = Arc::clone(&self.saved).lock_owned().await;
            let new = Versioned {
                format: FORMAT,
                value: current(),
            };
            if *saved == new.value || self.store.fence().check().is_err() {
                return;
            }
            let store = Arc::clone(&self.store);
            let key = self.key;
            let write = move || match store.put_value(key, key, &new, TARGET_LIMIT_BYTES)
            {
                Ok(()) => *saved = new.value,
                Err(error) => {
                    warn!(key, %error, "cannot write an entry of the state store")
                }
            };
            let _ = tokio::task::spawn_blocking(write).await;
        };
        let _ = tokio::time::timeout(SAVE_TIMEOUT, saving).await;
    }
}

#[cfg(test)]
impl Store {
    pub(crate) fn put_sample(&self, key: &str, json: &str) {
        self.put(super::Table::Records, key, json.as_bytes())
            .unwrap();
    }
}
