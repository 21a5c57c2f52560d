//! The state of the cluster's life, as it follows from the stored fields.
//!
//! `changes/lifecycle/` has the guarantees and the flow, and only its `transition.rs` changes the state.

use etcd_launch::ClusterId;

use super::{Cluster, PersistedState, Restore, RestoreStage};

/// Where the service stands between its first launch and its current data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifecycle {
    /// No member has data that a client has seen.
    Absent,
    /// The initial members of a new service start, and have shown no quorum yet.
    Bootstrapping,
    /// The initial members cannot form a cluster. They stop, and the service is absent again.
    AbandoningBootstrap,
    /// The state store was lost, and no quorum has told yet which cluster the volumes belong to.
    Adopting,
    /// The cluster has formed. It may have lost its quorum since.
    Running,
    /// A restore or reseed is prepared. The current cluster is untouched.
    Staging(Current, Source),
    /// The members change over to the data of a backup, or of one member.
    Switching(SwitchStep),
    /// The members change back to the data from before a restore.
    RollingBack(SwitchStep),
    /// The cluster of a switch or rollback has formed, and its other members join.
    Joining,
    /// A switch has failed after the former cluster was stopped. An operator has to choose other data.
    AwaitingSource(SwitchStep),
    /// An operator has chosen a backup while there is no cluster, and the scheduler checks it.
    CheckingSource(SwitchStep),
}

/// The state that a restore returns to if it ends before the members stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Current {
    Adopting,
    Running,
}

/// Whether the data for a restore is known to be usable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Unchecked,
    Checked,
    /// The data from before another restore, whose cluster has formed just as it was rolled back.
    Previous,
}

/// What the members do between two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SwitchStep {
    Stopping,
    /// All have stopped, and the next initial members are not chosen yet.
    Stopped,
    /// The initial members start with the chosen data.
    Starting,
    /// The initial members have begun with data that is no longer the chosen one. No further one is launched.
    Outdated,
}

impl Lifecycle {
    /// What the members do, if the service is between two clusters.
    pub(crate) fn step(self) -> Option<SwitchStep> {
        match self {
            Lifecycle::Switching(step)
            | Lifecycle::RollingBack(step)
            | Lifecycle::AwaitingSource(step)
            | Lifecycle::CheckingSource(step) => Some(step),
            Lifecycle::Absent
            | Lifecycle::Bootstrapping
            | Lifecycle::AbandoningBootstrap
            | Lifecycle::Adopting
            | Lifecycle::Running
            | Lifecycle::Staging(..)
            | Lifecycle::Joining => None,
        }
    }

    /// Whether there is no cluster, and no data has been accepted for the next one.
    pub(crate) fn lacks_source(self) -> bool {
        matches!(
            self,
            Lifecycle::AwaitingSource(_) | Lifecycle::CheckingSource(_)
        )
    }
}

impl From<Current> for Lifecycle {
    fn from(current: Current) -> Self {
        match current {
            Current::Adopting => Lifecycle::Adopting,
            Current::Running => Lifecycle::Running,
        }
    }
}

impl PersistedState {
    /// Decodes the state from `cluster` and `restore`.
    pub(crate) fn lifecycle(&self) -> Lifecycle {
        let stage = self.restore.as_ref().map(|restore| &restore.stage);
        let cluster_id = self.cluster.incarnation().map(|cluster| cluster.cluster_id);
        let is_being_replaced = matches!(
            stage,
            Some(RestoreStage::Restoring { replaces, .. }) if *replaces == cluster_id
        );
        let is_rollback = self.restore.as_ref().is_some_and(Restore::is_rollback);

        let step = match &self.cluster {
            Cluster::Formed(_) => {
                let current = self.current();
                return match stage {
                    None | Some(RestoreStage::Complete | RestoreStage::Failed { .. }) => {
                        current.into()
                    }
                    Some(RestoreStage::Preparing) => {
                        Lifecycle::Staging(current, Source::Unchecked)
                    }
                    Some(RestoreStage::Restoring { .. }) if !is_being_replaced => {
                        Lifecycle::Joining
                    }
                    Some(RestoreStage::Restoring { .. }) if is_rollback => {
                        Lifecycle::Staging(current, Source::Previous)
                    }
                    Some(RestoreStage::Restoring { .. }) => {
                        Lifecycle::Staging(current, Source::Checked)
                    }
                };
            }
            Cluster::Abandoning { .. } => SwitchStep::Stopping,
            Cluster::Unborn => SwitchStep::Stopped,
            Cluster::Forming(_) => match stage {
                Some(RestoreStage::Restoring { .. }) if !is_being_replaced => {
                    SwitchStep::Starting
                }
                _ => SwitchStep::Outdated,
            },
        };

        match stage {
            None | Some(RestoreStage::Complete) => match step {
                SwitchStep::Stopped => Lifecycle::Absent,
                SwitchStep::Starting | SwitchStep::Outdated => Lifecycle::Bootstrapping,
                SwitchStep::Stopping => Lifecycle::AbandoningBootstrap,
            },
            Some(RestoreStage::Preparing) => Lifecycle::CheckingSource(step),
            Some(RestoreStage::Failed { .. }) => Lifecycle::AwaitingSource(step),
            Some(RestoreStage::Restoring { .. }) if is_rollback => {
                Lifecycle::RollingBack(step)
            }
            Some(RestoreStage::Restoring { .. }) => Lifecycle::Switching(step),
        }
    }

    /// Whether the members of an unknown cluster may start or run, also while a restore is staged.
    pub(crate) fn is_adopting(&self) -> bool {
        self.cluster.is_formed() && self.is_cluster_unknown()
    }

    /// The cluster that has formed, unless it is still being adopted.
    pub(crate) fn known_cluster(&self) -> Option<ClusterId> {
        match &self.cluster {
            Cluster::Formed(cluster) if !self.is_cluster_unknown() => {
                Some(cluster.cluster_id)
            }
            _ => None,
        }
    }

    /// What the cluster in `cluster` is, or was before its members began to stop.
    pub(crate) fn current(&self) -> Current {
        if self.is_cluster_unknown() {
            Current::Adopting
        } else {
            Current::Running
        }
    }
}
