//! An async mutex for each key, so that a hanging operation blocks only other operations on the
//! same backup or store.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedMutexGuard};

pub(crate) struct KeyedLock<Key>(parking_lot::Mutex<BTreeMap<Key, Weak<Mutex<()>>>>);

impl<Key> Default for KeyedLock<Key> {
    fn default() -> Self {
        KeyedLock(Default::default())
    }
}

impl<Key: Ord> KeyedLock<Key> {
    pub(crate) async fn lock(&self, key: Key) -> OwnedMutexGuard<()> {
        self.mutex_of(key).lock_owned().await
    }

    fn mutex_of(&self, key: Key) -> Arc<Mutex<()>> {
        let mut mutexes = self.0.lock();
        mutexes.retain(|_, mutex| mutex.strong_count() > 0);
        let mutex = mutexes
            .get(&key)
            .and_then(Weak::upgrade)
            .unwrap_or_default();
        mutexes.insert(key, Arc::downgrade(&mutex));
        mutex
    }
}
