//! A stop of all members that an operator has asked for, until they serve again.

use serde::{Deserialize, Serialize};

use super::{Cluster, PersistedState};
use crate::model::time::Timestamp;

/// An operator's `stop`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shutdown {
    /// The operator who has stopped the cluster.
    pub by: String,
    /// Whether the members stop although the backup fails or a voter is down.
    pub is_forced: bool,
    /// How far it is.
    pub stage: ShutdownStage,
    /// When that stage began.
    pub since: Timestamp,
}

/// The stages of a [`Shutdown`], in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShutdownStage {
    /// The members still serve, and a backup is taken. No new work on them begins.
    BackingUp,
    /// The members are told to stop, or have stopped. Nothing is launched, replaced or released.
    Stopped,
    /// An operator has run `start`, and the members do not all serve yet.
    Starting,
}

impl Cluster {
    /// The stop that an operator has asked for, until the members serve again.
    pub fn shutdown(&self) -> Option<&Shutdown> {
        self.shutdown.as_ref()
    }

    /// The stop that keeps the members from running.
    pub fn stopped(&self) -> Option<&Shutdown> {
        self.shutdown_at(ShutdownStage::Stopped)
    }

    /// The shutdown, if it is at this stage.
    pub fn shutdown_at(&self, stage: ShutdownStage) -> Option<&Shutdown> {
        self.shutdown().filter(|shutdown| shutdown.stage == stage)
    }
}

impl PersistedState {
    /// Whether an operator has stopped the cluster, and has not uninstalled the service since.
    pub fn is_stopped(&self) -> bool {
        self.cluster.stopped().is_some() && self.uninstall.is_none()
    }

    pub(crate) fn shutdown_mut(&mut self) -> &mut Option<Shutdown> {
        &mut self.cluster.shutdown
    }
}
