//! What controllers and the supervisor report for `status`, beside the state that the event loop publishes.

use std::collections::BTreeMap;

use etcd_conditions::Condition;

use crate::adapters::mesos::role::RoleFacts;

/// The faults of the tasks that the supervisor is restarting, by their names.
pub(crate) type TaskFaults = BTreeMap<&'static str, Condition>;

/// The task without which the scheduler sees no member.
pub(crate) const PROBER_TASK: &str = "prober";

/// What controllers publish for `status`. Each field has one writer.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) outdated_files: Vec<Condition>,
    pub(crate) role: RoleFacts,
    /// What undoes a failed update to the current target, if `update cancel` cannot.
    pub(crate) alternative_to_cancel: Option<etcd_conditions::Remedy>,
    /// The options whose files have changed since the operator copied them.
    pub(crate) changed_since_kept: Vec<String>,
    /// Why the backup store may lack the current CAs and options.
    pub(crate) state_copy_failure: Option<String>,
    /// The fault of a state file that was deleted.
    pub(crate) state_file: Option<Condition>,
}
