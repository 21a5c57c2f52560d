//! Prevents a scheduler that may have lost the leader lock from acting.

use std::sync::Arc;

use etcd_backup_service::LockNotHeld;
use mesos_v1::Election;

/// Checks that this scheduler still holds the leader lock. It contains `None` if the state is in a
/// local directory, which needs no election: the kernel holds the file lock for as long as the
/// process runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fence(pub(crate) Option<Arc<dyn Election>>);

impl Fence {
    pub(crate) fn check(&self) -> Result<(), LockNotHeld> {
        match &self.0 {
            Some(election) if !election.is_leader() => Err(LockNotHeld),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[derive(Debug, Default)]
    pub(crate) struct MockLock {
        is_lost: AtomicBool,
    }

    impl MockLock {
        pub(crate) fn lose(&self) {
            self.is_lost.store(true, Ordering::Relaxed);
        }
    }

    impl Election for MockLock {
        fn is_leader(&self) -> bool {
            !self.is_lost.load(Ordering::Relaxed)
        }
    }
}
