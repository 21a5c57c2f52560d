//! Converts the state of earlier releases. The upgrade is one-way: they refuse the result.
//!
//! Neither backend can write several entries in one transaction. So each step is a single write that release 1.7.0
//! still reads, and that changes nothing a second time. The state comes last, and its new format is the commit point.
//! After a kill before that, either release can start, and this one runs all steps again.
//!
//! Standbys and previews read the state without the lock, so the state is converted in memory until then. Targets are
//! immutable, and are always converted as they are read.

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

/// Earlier releases created this empty table. Its node in ZooKeeper is still ours to protect and delete.
pub(super) const UNUSED_TABLE: &str = "properties";

/// This format lacks the key of each reservation's ID, and the subjects of some operations. Release 2.0.0 would ignore
/// that key, and take a volume with the new one for lost, so the next format makes it refuse the state.
const FORMAT_OF_2_0_0: u32 = 5;

impl Store {
    /// Whether an earlier release wrote the state, so that [`Store::upgrade`] has to precede any other write.
    pub(crate) fn needs_upgrade(&self) -> Result<bool, StoreError> {
        self.has_format_before(STATE_FORMAT)
    }

    fn has_format_before(&self, format: u32) -> Result<bool, StoreError> {
        let stored: Option<FormatOfStateEntry> =
            self.value(STATE_KEY, "the persisted state")?;
        Ok(stored.is_some_and(|stored| stored.state.format < format))
    }

    /// Converts the state if it needs that, and returns the version of the state. The caller holds the lock.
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

/// A scheduler starts without an optional entry that it cannot read, so such an entry does not prevent the upgrade.
fn skip_if_damaged<T: Default>(step: Result<T, StoreError>) -> Result<T, StoreError> {
    match step {
        Err(error @ (StoreError::Damaged { .. } | StoreError::Newer { .. })) => {
            warn!(%error, "the upgrade drops an entry of the state store that it cannot read");
            Ok(T::default())
        }
        result => result,
    }
}
