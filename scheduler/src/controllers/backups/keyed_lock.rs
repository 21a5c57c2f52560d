//! One lock for each key, so that work which hangs holds up only the work on the same backup or store.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::OwnedMutexGuard;

#[derive(Default)]
pub(super) struct KeyedLock(Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl KeyedLock {
    pub(super) async fn lock(&self, key: &str) -> OwnedMutexGuard<()> {
        self.mutex_of(key).lock_owned().await
    }

    fn mutex_of(&self, key: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut mutexes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        mutexes.retain(|_, mutex| mutex.strong_count() > 0);
        let mutex = mutexes.get(key).and_then(Weak::upgrade).unwrap_or_default();
        mutexes.insert(key.to_owned(), Arc::downgrade(&mutex));
        mutex
    }
}
