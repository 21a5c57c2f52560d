//! The states of the etcd cluster's lifecycle: bootstrap, adoption, normal operation and restores.
//!
//! `transition.rs` has all state transitions, and `changes/lifecycle/` has the procedures that
//! trigger them.

use etcd_launch::{ClusterId, ClusterToken};
use serde::{Deserialize, Serialize};

use super::{Restore, Shutdown};
use crate::model::time::Timestamp;

/// The persisted lifecycle state of the service's etcd cluster, including its latest restore.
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
    /// There is no cluster yet, so no member has data that a client has seen.
    #[default]
    Absent,
    /// The initial members of a new service are starting, and have not shown a quorum yet.
    Bootstrapping(Incarnation),
    /// The initial members could not form a cluster and are being stopped. The state then returns
    /// to `Absent`.
    AbandoningBootstrap { attempt: Incarnation, why: String },
    /// The cluster has had a quorum. `restore`, if set, has either ended or is still being prepared
    /// while the members keep running.
    Formed {
        identity: ClusterIdentity,
        restore: Option<Restore>,
    },
    /// A restore is replacing the cluster: the former cluster is given up, and the next one has not
    /// formed yet.
    Switching { restore: Restore, step: Switch },
    /// The restored cluster has formed, and its remaining members are joining.
    Joining {
        cluster: Incarnation,
        restore: Restore,
    },
}

/// The step that the members are in while a restore replaces one cluster with the next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Switch {
    Stopping {
        identity: ClusterIdentity,
        why: String,
    },
    /// All members have stopped, and the initial members of the next cluster are not chosen yet.
    Stopped,
    /// The initial members of the next cluster are starting with the restored data.
    Starting(Incarnation),
    /// The initial members were started with data that is no longer the restore's source. No
    /// further member is launched.
    Outdated(Incarnation),
}

/// The identity of a cluster that has had a quorum. It is unknown during an adoption.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ClusterIdentity {
    Known(Incarnation),
    /// The persisted state was lost, and no quorum has confirmed yet which cluster the volumes
    /// belong to.
    Adopting {
        since: Timestamp,
        /// The cluster on whose volumes members may be started, once the adoption has chosen one.
        selected: Option<ClusterId>,
    },
}

/// The identity of one attempt to form a cluster. If the attempt succeeds, the cluster keeps this
/// identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incarnation {
    /// etcd's initial cluster token. It is random, and never reused.
    pub token: ClusterToken,
    /// The cluster ID, computed from the initial members before their first launch.
    pub cluster_id: ClusterId,
    /// When the cluster and member IDs were chosen.
    pub since: Timestamp,
    /// The Raft index at which restored data begins. Initial members that disagree on it would diverge.
    pub first_raft_index: Option<u64>,
}

impl Incarnation {
    /// Creates the identity of an adopted cluster. Only the members know its real token, so a token
    /// is derived from the cluster ID.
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

/// The lifecycle phase of the members as a group, for both a new service and a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembersPhase {
    /// There are no members: before the first bootstrap, or between the two clusters of a restore.
    Absent,
    /// The members are launched with `initial-cluster-state=new`, and have not shown a quorum yet.
    Forming,
    /// All members are being stopped.
    Stopping,
    /// The members have had a quorum. No member is launched with `initial-cluster-state=new` again.
    Formed,
}

/// A summary of the cluster's state, which leaves out the details but distinguishes the kinds of
/// restore. These are the states of the diagram in `docs/development/design/cluster-lifecycle.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifecycle {
    Absent,
    Bootstrapping,
    AbandoningBootstrap,
    Adopting,
    Running,
    /// An operator has stopped all members. They keep their volumes and their IDs.
    Stopped,
    /// A restore or reseed is being prepared. The current cluster is untouched.
    Staging,
    /// The members are switching to the data of a backup (a restore) or of one member (a reseed).
    Switching(SwitchStep),
    /// The members are switching back to the data that they had before a restore.
    RollingBack(SwitchStep),
    Joining,
    /// A restore has failed after the former cluster was stopped. An operator has to choose other
    /// data.
    AwaitingSource(SwitchStep),
    /// An operator has chosen a backup while there is no cluster, and the scheduler is checking
    /// that backup.
    CheckingSource(SwitchStep),
}

/// The variant of a [`Switch`], without its fields.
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
            ClusterState::Formed { .. } if self.is_identity_unknown() => {
                Lifecycle::Adopting
            }
            ClusterState::Formed { .. } if self.shutdown_if_stopped().is_some() => {
                Lifecycle::Stopped
            }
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

    /// Returns the reason if all members are being stopped, for a restore or an abandoned
    /// bootstrap.
    pub fn stop_reason(&self) -> Option<&str> {
        match &self.state {
            ClusterState::AbandoningBootstrap { why, .. }
            | ClusterState::Switching {
                step: Switch::Stopping { why, .. },
                ..
            } => Some(why),
            _ => None,
        }
    }

    /// Returns the identity of the current cluster, or of the attempt to form one. `None` if there
    /// is neither, or while the cluster is being adopted.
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

    /// Returns the ID of the current cluster or of the attempt to form one, if it is known.
    pub fn id(&self) -> Option<ClusterId> {
        Some(self.incarnation()?.cluster_id)
    }

    /// Returns the cluster ID that executors and the API get. It is [`ClusterId::UNKNOWN`] during
    /// an adoption.
    pub fn reported_id(&self) -> Option<ClusterId> {
        if self.is_identity_unknown() {
            return Some(ClusterId::UNKNOWN);
        }
        self.id()
    }

    /// Returns the initial cluster token with which members are launched.
    pub(super) fn token(&self) -> Option<ClusterToken> {
        if self.is_identity_unknown() {
            return Some(adopted_token(
                self.selected_for_adoption().unwrap_or(ClusterId::UNKNOWN),
            ));
        }
        Some(self.incarnation()?.token.clone())
    }

    /// Returns when the cluster and member IDs were chosen, or when the adoption in progress began.
    pub fn since(&self) -> Option<Timestamp> {
        match self.identity() {
            Some(ClusterIdentity::Adopting { since, .. }) => Some(*since),
            _ => Some(self.incarnation()?.since),
        }
    }

    /// Whether an adoption is in progress, and no quorum has confirmed yet which cluster the
    /// volumes belong to.
    pub fn is_identity_unknown(&self) -> bool {
        matches!(self.identity(), Some(ClusterIdentity::Adopting { .. }))
    }

    /// Returns the cluster on whose volumes members may be started, once an adoption in progress
    /// has chosen one.
    pub(crate) fn selected_for_adoption(&self) -> Option<ClusterId> {
        match self.identity()? {
            ClusterIdentity::Adopting { selected, .. } => *selected,
            ClusterIdentity::Known(_) => None,
        }
    }

    /// Returns the latest restore or reseed, which may have ended.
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

    /// Whether a restore is in progress, and the current members were started with its data.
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
    /// Returns the members' step if a restore is between two clusters, and `None` in any other
    /// state.
    pub(crate) fn step(self) -> Option<SwitchStep> {
        match self {
            Lifecycle::Switching(step)
            | Lifecycle::RollingBack(step)
            | Lifecycle::AwaitingSource(step)
            | Lifecycle::CheckingSource(step) => Some(step),
            _ => None,
        }
    }

    /// Whether there is no cluster, and no backup or member data has been accepted yet to start the
    /// next one from.
    pub(crate) fn lacks_source(self) -> bool {
        matches!(
            self,
            Lifecycle::AwaitingSource(_) | Lifecycle::CheckingSource(_)
        )
    }
}
