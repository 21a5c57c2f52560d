//! Who has paused a pod, or started a restore.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Who has paused a pod or started a restore: an operator, or a procedure or option that acts
/// automatically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Initiator {
    /// The operator with this name.
    Operator(String),
    /// An adoption, which has to read a volume before etcd may start on it.
    VolumeComparison,
    /// A maintenance window of Mesos.
    MaintenanceWindow,
    /// `agent drain`, after no other agent was found for the member.
    Drain,
    /// The automatic reseed that the option `service.reseed_after` enables.
    ReseedPolicy,
    /// The restore that the option `backup.restore_from` requests.
    RestoreFrom,
}

impl fmt::Display for Initiator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Initiator::Operator(name) => name,
            Initiator::VolumeComparison => "the search for the newest data",
            Initiator::MaintenanceWindow => "the maintenance schedule of Mesos",
            Initiator::Drain => "`agent drain`",
            Initiator::ReseedPolicy => "service.reseed_after",
            Initiator::RestoreFrom => "backup.restore_from",
        })
    }
}
