//! The facts that the controllers and the task supervisor publish for `status`, in addition to the
//! state that the event loop publishes.

use std::collections::BTreeSet;

use etcd_planner::status::facts::{
    DeletedState, ManualRollback, OutdatedFile, RoleFacts,
};

/// The names of the scheduler's background tasks that have crashed and that the supervisor is
/// restarting.
pub(crate) type CrashedTasks = BTreeSet<&'static str>;

/// The facts that the controllers publish for `status`. Each field is written by only one
/// controller.
#[derive(Default)]
pub(crate) struct ControllerFindings {
    pub(crate) outdated_files: Vec<OutdatedFile>,
    pub(crate) role: RoleFacts,
    /// How an operator can roll back a failed update to the current target by hand. `None` if
    /// `update cancel` can roll it back.
    pub(crate) manual_rollback: Option<ManualRollback>,
    /// The options whose credential files have changed since the operator last made a safe copy of
    /// them.
    pub(crate) changed_since_safe_copy: Vec<String>,
    /// Why the current CAs and options could not be copied to the backup store, or `None` if no
    /// attempt has failed.
    pub(crate) state_copy_failure: Option<String>,
    pub(crate) deleted_state: Option<DeletedState>,
}
