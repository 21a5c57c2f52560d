//! The persisted state of an operator's stop of the whole cluster, from the `stop` command until
//! the members serve again.

use serde::{Deserialize, Serialize};

use super::{Cluster, PersistedState};
use crate::model::time::Timestamp;

/// A stop of the whole cluster that an operator has requested with the `stop` command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shutdown {
    /// The operator who has stopped the cluster.
    pub by: String,
    /// Whether the members are stopped even if the backup fails or a voter is down.
    pub is_forced: bool,
    pub stage: ShutdownStage,
    /// When the current stage began.
    pub since: Timestamp,
}

/// The stages of a [`Shutdown`], in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShutdownStage {
    /// The members still serve while a backup is taken. No new work on the members begins.
    BackingUp,
    /// The members are being stopped, or have stopped. Nothing is launched, replaced or released.
    Stopped,
    /// An operator has run `start`, and the members do not all serve yet.
    Starting,
}

impl Cluster {
    /// Returns the operator's stop of the cluster, in any stage. It is cleared once the members
    /// serve again.
    pub fn shutdown(&self) -> Option<&Shutdown> {
        self.shutdown.as_ref()
    }

    /// Returns the operator's stop of the cluster if it is in the stage `Stopped`, in which no
    /// member may run.
    pub fn shutdown_if_stopped(&self) -> Option<&Shutdown> {
        self.shutdown_in_stage(ShutdownStage::Stopped)
    }

    pub fn shutdown_in_stage(&self, stage: ShutdownStage) -> Option<&Shutdown> {
        self.shutdown().filter(|shutdown| shutdown.stage == stage)
    }
}

impl PersistedState {
    /// Whether an operator has stopped the cluster, and has not uninstalled the service since.
    pub fn is_stopped(&self) -> bool {
        self.cluster.shutdown_if_stopped().is_some() && self.uninstall.is_none()
    }

    pub(crate) fn shutdown_mut(&mut self) -> &mut Option<Shutdown> {
        &mut self.cluster.shutdown
    }
}
