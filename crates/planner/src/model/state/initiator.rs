//! Who has paused a pod, or started a restore.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An operator, or the procedure or option that has acted by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Initiator {
    /// The operator with this name.
    Operator(String),
    /// An adoption, which has to read a volume before etcd may start on it.
    VolumeComparison,
    /// A maintenance window of Mesos.
    MaintenanceWindow,
    /// A drain whose member has found no other agent.
    Drain,
    /// `service.reseed_after`.
    ReseedPolicy,
    /// `backup.restore_from`.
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
