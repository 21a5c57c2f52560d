//! What controllers and the supervisor report for `status`, beside the state that the event loop publishes.

use std::collections::BTreeSet;

use etcd_planner::status::facts::{
    DeletedState, ManualRollback, OutdatedFile, RoleFacts,
};

/// The names of the tasks that the supervisor is restarting.
pub(crate) type CrashedTasks = BTreeSet<&'static str>;

/// What controllers publish for `status`. Each field has one writer.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) outdated_files: Vec<OutdatedFile>,
    pub(crate) role: RoleFacts,
    /// What undoes a failed update to the current target, if `update cancel` cannot.
    pub(crate) manual_rollback: Option<ManualRollback>,
    /// The options whose files have changed since the operator copied them.
    pub(crate) changed_since_kept: Vec<String>,
    /// Why the backup store may lack the current CAs and options.
    pub(crate) state_copy_failure: Option<String>,
    pub(crate) deleted_state: Option<DeletedState>,
}
