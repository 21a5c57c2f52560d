//! Converts the state store of earlier releases. The upgrade is one-way: earlier releases refuse
//! the converted state.
//!
//! Neither backend can write several entries in one transaction. So each step is a single,
//! idempotent write whose result release 1.7.0 can still read. The state is written last, and its
//! new format is the commit point. If the scheduler is killed before that write, either release can
//! start, and this release repeats all steps.
//!
//! Standbys and previews read the state without holding the lock, so until the commit the state is
//! converted in memory on each read. Targets are immutable, and are always converted when they are
//! read.

mod backup_state;
mod defaults;
mod executors;
mod partial_restore;
mod previous_targets;
mod secret_digests;
mod state;
mod stored_state;
mod targets;
#[cfg(test)]
pub(super) mod tests;
#[cfg(test)]
mod volume_sample_tests;

use etcd_planner::model::state::STATE_FORMAT;
use tracing::{info, warn};

pub(super) use self::targets::convert_target;
use super::{FormatOfStateEntry, STATE_KEY, Store, StoreError};
use crate::state::clock;

/// An empty table that earlier releases created. The scheduler still has to protect its ZooKeeper
/// node with ACLs, and to delete the node with the store.
pub(super) const UNUSED_TABLE: &str = "properties";

/// The state format of release 2.0.0. It does not record which label key holds each reservation's
/// ID, nor the subjects of some operations. Release 2.0.0 would ignore the recorded label key and
/// consider a volume with the new label lost, so later states have a higher format, which that
/// release refuses.
const FORMAT_OF_2_0_0: u32 = 5;

impl Store {
    /// Whether an earlier release wrote the state, in which case [`Store::upgrade`] must run before
    /// any other write.
    pub(crate) fn needs_upgrade(&self) -> Result<bool, StoreError> {
        self.has_format_before(STATE_FORMAT)
    }

    fn has_format_before(&self, format: u32) -> Result<bool, StoreError> {
        let stored: Option<FormatOfStateEntry> =
            self.value(STATE_KEY, "the persisted state")?;
        Ok(stored.is_some_and(|stored| stored.state.format < format))
    }

    /// Converts the state if necessary, and returns the version number of the stored state. The
    /// caller must hold the leader lock.
    pub(crate) fn upgrade(&self) -> Result<u64, StoreError> {
        let Some(stored) = self.load()? else {
            return Ok(0);
        };
        if !self.needs_upgrade()? {
            return Ok(stored.version);
        }
        if self.has_format_before(FORMAT_OF_2_0_0)? {
            skip_if_damaged(self.upgrade_partial_restore())?;
            skip_if_damaged(self.upgrade_secret_digests())?;
            self.upgrade_backup_state(clock::now().0)?;
        }

        let version = self.save(&stored.state, stored.version)?;
        info!("converted the state store; earlier releases cannot open it any more");
        Ok(version)
    }
}

/// Ignores the error of an upgrade step whose entry is damaged or from a newer release. The
/// scheduler can start without such an optional entry, so it must not prevent the upgrade either.
fn skip_if_damaged<T: Default>(step: Result<T, StoreError>) -> Result<T, StoreError> {
    match step {
        Err(error @ (StoreError::Damaged { .. } | StoreError::Newer { .. })) => {
            warn!(%error, "the upgrade drops an entry of the state store that it cannot read");
            Ok(T::default())
        }
        result => result,
    }
}
