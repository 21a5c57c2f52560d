//! The cluster's lifecycle, from its first launch to its current data.
//!
//! `transition.rs` has all changes of the state, and `changes/lifecycle/` the procedures that ask for them.

use etcd_launch::{ClusterId, ClusterToken};
use serde::{Deserialize, Serialize};

use super::{Restore, Shutdown};
use crate::model::time::Timestamp;

/// The cluster of the service, with its newest restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub(super) state: ClusterState,
    /// How many restores and reseeds have been requested.
    pub(super) restores: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) shutdown: Option<Shutdown>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ClusterState {
    /// No member has data that a client has seen.
    #[default]
    Absent,
    /// The initial members of a new service start, and have shown no quorum yet.
    Bootstrapping(Incarnation),
    /// The initial members cannot form their cluster. They stop, and the service is absent again.
    AbandoningBootstrap { attempt: Incarnation, why: String },
    /// The cluster has had a quorum. Its restore has ended, or is staged while the members are untouched.
    Formed {
        identity: ClusterIdentity,
        restore: Option<Restore>,
    },
    /// The former cluster is given up, and the next one has not formed.
    Switching { restore: Restore, step: Switch },
    /// The cluster of a restore has formed, and its other members join.
    Joining {
        cluster: Incarnation,
        restore: Restore,
    },
}

/// What the members do between two clusters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Switch {
    Stopping {
        identity: ClusterIdentity,
        why: String,
    },
    /// All have stopped, and the next initial members are not chosen yet.
    Stopped,
    /// The initial members start with the chosen data.
    Starting(Incarnation),
    /// The initial members have begun with data that is no longer the chosen one. No further one is launched.
    Outdated(Incarnation),
}

/// What is known of a cluster that has had a quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ClusterIdentity {
    Known(Incarnation),
    /// The state store was lost, and no quorum has told yet which cluster the volumes belong to.
    Adopting {
        since: Timestamp,
        /// The cluster whose volumes may start, once that has been decided.
        selected: Option<ClusterId>,
    },
}

/// One attempt to form the cluster. The successful one lasts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incarnation {
    /// A random token, never used again.
    pub token: ClusterToken,
    /// The cluster ID, computed from the initial members before their first launch.
    pub cluster_id: ClusterId,
    /// When the IDs were fixed.
    pub since: Timestamp,
    /// The Raft index at which restored data begins. Initial members that disagree on it would diverge.
    pub first_raft_index: Option<u64>,
}

impl Incarnation {
    /// Only the members know an adopted cluster's real token, so it gets one that is made from its ID.
    pub(super) fn adopted(cluster_id: ClusterId, since: Timestamp) -> Self {
        let token = adopted_token(cluster_id);
        Incarnation {
            token,
            cluster_id,
            since,
            first_raft_index: None,
        }
    }
}

fn adopted_token(cluster_id: ClusterId) -> ClusterToken {
    ClusterToken(format!("adopted-{cluster_id}"))
}

/// What the members do, whether for a new service or for a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembersPhase {
    /// There are none: before the first bootstrap, or between the two clusters of a restore.
    Absent,
    /// They are launched with `initial-cluster-state=new`, and have shown no quorum yet.
    Forming,
    /// All of them are being stopped.
    Stopping,
    /// They have had a quorum. None of them is launched with `new` again.
    Formed,
}

/// The state without its data, and with the kind of its restore. These are the states of the diagram in
/// `docs/development/design/cluster-lifecycle.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifecycle {
    Absent,
    Bootstrapping,
    AbandoningBootstrap,
    Adopting,
    Running,
    /// An operator has stopped all members. They keep their volumes and their IDs.
    Stopped,
    /// A restore or reseed is prepared. The current cluster is untouched.
    Staging,
    /// The members change over to the data of a backup, or of one member.
    Switching(SwitchStep),
    /// The members change back to the data from before a restore.
    RollingBack(SwitchStep),
    Joining,
    /// A switch has failed after the former cluster was stopped. An operator has to choose other data.
    AwaitingSource(SwitchStep),
    /// An operator has chosen a backup while there is no cluster, and the scheduler checks it.
    CheckingSource(SwitchStep),
}

/// A [`Switch`] without its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SwitchStep {
    Stopping,
    Stopped,
    Starting,
    Outdated,
}

impl Cluster {
    pub(crate) fn lifecycle(&self) -> Lifecycle {
        match &self.state {
            ClusterState::Absent => Lifecycle::Absent,
            ClusterState::Bootstrapping(_) => Lifecycle::Bootstrapping,
            ClusterState::AbandoningBootstrap { .. } => Lifecycle::AbandoningBootstrap,
            ClusterState::Formed { .. } if self.is_restoring() => Lifecycle::Staging,
            ClusterState::Formed { .. } if self.is_unknown() => Lifecycle::Adopting,
            ClusterState::Formed { .. } if self.stopped().is_some() => Lifecycle::Stopped,
            ClusterState::Formed { .. } => Lifecycle::Running,
            ClusterState::Joining { .. } => Lifecycle::Joining,
            ClusterState::Switching { restore, step } => {
                let step = match step {
                    Switch::Stopping { .. } => SwitchStep::Stopping,
                    Switch::Stopped => SwitchStep::Stopped,
                    Switch::Starting(_) => SwitchStep::Starting,
                    Switch::Outdated(_) => SwitchStep::Outdated,
                };
                match restore.source() {
                    Some(_) if restore.is_rollback() => Lifecycle::RollingBack(step),
                    Some(_) => Lifecycle::Switching(step),
                    None if restore.awaits_check() => Lifecycle::CheckingSource(step),
                    None => Lifecycle::AwaitingSource(step),
                }
            }
        }
    }

    /// What the members do.
    pub fn phase(&self) -> MembersPhase {
        match &self.state {
            ClusterState::Formed { .. } | ClusterState::Joining { .. } => {
                MembersPhase::Formed
            }
            ClusterState::Absent => MembersPhase::Absent,
            ClusterState::Bootstrapping(_) => MembersPhase::Forming,
            ClusterState::AbandoningBootstrap { .. } => MembersPhase::Stopping,
            ClusterState::Switching { step, .. } => match step {
                Switch::Stopping { .. } => MembersPhase::Stopping,
                Switch::Stopped => MembersPhase::Absent,
                Switch::Starting(_) | Switch::Outdated(_) => MembersPhase::Forming,
            },
        }
    }

    /// Whether the cluster has formed, and so may have data that clients count on.
    pub fn is_formed(&self) -> bool {
        self.phase() == MembersPhase::Formed
    }

    /// Why all members are being stopped, if they are.
    pub fn why_stopping(&self) -> Option<&str> {
        match &self.state {
            ClusterState::AbandoningBootstrap { why, .. }
            | ClusterState::Switching {
                step: Switch::Stopping { why, .. },
                ..
            } => Some(why),
            _ => None,
        }
    }

    /// The current cluster or attempt. `None` also while it is being adopted.
    pub fn incarnation(&self) -> Option<&Incarnation> {
        match (&self.state, self.identity()) {
            (_, Some(ClusterIdentity::Known(cluster)))
            | (
                ClusterState::Bootstrapping(cluster)
                | ClusterState::AbandoningBootstrap {
                    attempt: cluster, ..
                }
                | ClusterState::Joining { cluster, .. }
                | ClusterState::Switching {
                    step: Switch::Starting(cluster) | Switch::Outdated(cluster),
                    ..
                },
                _,
            ) => Some(cluster),
            _ => None,
        }
    }

    fn identity(&self) -> Option<&ClusterIdentity> {
        match &self.state {
            ClusterState::Formed { identity, .. }
            | ClusterState::Switching {
                step: Switch::Stopping { identity, .. },
                ..
            } => Some(identity),
            _ => None,
        }
    }

    /// The ID of the current cluster or attempt, if it is known.
    pub fn id(&self) -> Option<ClusterId> {
        Some(self.incarnation()?.cluster_id)
    }

    /// The ID as executors and the API get it. It is [`ClusterId::UNKNOWN`] during an adoption.
    pub fn reported_id(&self) -> Option<ClusterId> {
        self.id()
            .or(self.is_unknown().then_some(ClusterId::UNKNOWN))
    }

    /// The token with which members are launched.
    pub(super) fn token(&self) -> Option<ClusterToken> {
        if self.is_unknown() {
            return Some(adopted_token(self.selected().unwrap_or(ClusterId::UNKNOWN)));
        }
        Some(self.incarnation()?.token.clone())
    }

    /// When the IDs were fixed, or the adoption began.
    pub fn since(&self) -> Option<Timestamp> {
        match self.identity() {
            Some(ClusterIdentity::Adopting { since, .. }) => Some(*since),
            _ => Some(self.incarnation()?.since),
        }
    }

    /// Whether the service was adopted, and no member has told yet which cluster the volumes belong to.
    pub fn is_unknown(&self) -> bool {
        matches!(self.identity(), Some(ClusterIdentity::Adopting { .. }))
    }

    /// The cluster whose volumes may start, once an adoption has selected one.
    pub(crate) fn selected(&self) -> Option<ClusterId> {
        match self.identity()? {
            ClusterIdentity::Adopting { selected, .. } => *selected,
            ClusterIdentity::Known(_) => None,
        }
    }

    /// The newest restore or reseed. It may have ended.
    pub fn restore(&self) -> Option<&Restore> {
        match &self.state {
            ClusterState::Formed { restore, .. } => restore.as_ref(),
            ClusterState::Switching { restore, .. }
            | ClusterState::Joining { restore, .. } => Some(restore),
            _ => None,
        }
    }

    pub(super) fn restore_mut(&mut self) -> Option<&mut Restore> {
        match &mut self.state {
            ClusterState::Formed { restore, .. } => restore.as_mut(),
            ClusterState::Switching { restore, .. }
            | ClusterState::Joining { restore, .. } => Some(restore),
            _ => None,
        }
    }

    /// Whether a restore, reseed or rollback is in progress.
    pub fn is_restoring(&self) -> bool {
        self.restore().is_some_and(Restore::is_under_way)
    }

    /// Whether the current members have begun with the data of the restore in progress.
    pub fn has_restored_data(&self) -> bool {
        matches!(
            self.state,
            ClusterState::Joining { .. }
                | ClusterState::Switching {
                    step: Switch::Starting(_),
                    ..
                }
        )
    }

    /// How many restores and reseeds have been requested.
    pub fn restores(&self) -> u32 {
        self.restores
    }
}

impl Lifecycle {
    /// What the members do, if the service is between two clusters.
    pub(crate) fn step(self) -> Option<SwitchStep> {
        match self {
            Lifecycle::Switching(step)
            | Lifecycle::RollingBack(step)
            | Lifecycle::AwaitingSource(step)
            | Lifecycle::CheckingSource(step) => Some(step),
            _ => None,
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
