//! What must survive a crash of the scheduler.
//!
//! ## What is stored
//!
//! The framework id, the cluster's ids and stage, and for every pod its place, member,
//! newest launch and failures. Everything else (offers, task states, members' answers) is
//! observed again after a restart.
//!
//! The state is one value. It is replaced as a whole by compare-and-swap, and kept
//! small: [`STATE_LIMIT_BYTES`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use etcd_launch::{
    ClusterId, ClusterToken, Identity, PodGeneration, SlotName, SupersededIdentity,
};

use crate::model::offer::{AgentId, FrameworkId, Hostname, ReservationId};
use crate::model::overrides::Overrides;
use crate::model::time::Timestamp;
mod authority;
mod cluster;
mod desired;
mod initiator;
mod launch;
mod ledger;
mod maintenance;
mod membership;
mod placement;
mod pods;
mod reclaim;
mod replaced;
mod replacement;
mod restore;
mod slot;
#[cfg(feature = "test-support")]
mod test_support;
mod times;
mod transition;
mod update;
mod volume_fault;

pub use authority::{Authority, Rotation, RotationStage};
pub use cluster::{Cluster, ClusterPhase, Incarnation};
pub(crate) use cluster::{Lifecycle, SwitchStep};
pub use desired::{Paused, RestartRequest};
pub use initiator::Initiator;
pub(crate) use launch::back_off;
pub use launch::{EndKind, Failures, Launch, LaunchEnd, StopCause};
pub(crate) use ledger::{Clearance, LedgerInput, Protection};
pub use maintenance::{
    FreeSpace, Maintenance, MaintenanceRequest, Round, RoundEnd, Stage, Step,
};
pub use membership::{Enrolled, LossCause, Membership, Reached, UnmanagedMember};
pub use placement::{
    AbandonedPlacement, AvoidedAgent, Fate, Holds, PlaceNotes, Placement, PlacementStage,
    Resize, ResizeStage,
};
pub use pods::{SlotId, Slots};
pub use reclaim::{AutomaticRound, Compaction, Reclaim};
pub use replaced::{DataCopy, ReplacedData, Staging, Upload};
pub(crate) use replacement::ReplaceInput;
pub use replacement::{
    NewPlace, ReplaceCause, ReplaceMethod, ReplaceOptions, ReplaceRequest, Replacement,
};
pub use restore::{MemberData, Restore, RestoreSource, RestoreStage};
pub use slot::Slot;
#[cfg(feature = "test-support")]
pub use test_support::SlotFields;
pub(crate) use transition::{ClusterInput, RestoreRequest};
pub use update::{FailureCause, FailureOutcome, Update, UpdateAttempt, UpdateFailure};
pub(crate) use update::{UpdateInput, UpdatePermit, UpdateRestart, UpdateStage};
pub use volume_fault::VolumeFault;

/// The format of the record that this release writes. The scheduler's state store converts the earlier ones.
pub const STATE_FORMAT: u32 = 5;

/// ZooKeeper, where the state can be stored, refuses values of 1 MB. A quarter of that
/// leaves time to react when the state grows.
pub const STATE_LIMIT_BYTES: usize = 256 * 1024;

/// The whole state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersistedState {
    /// See [`STATE_FORMAT`].
    pub format: u32,
    /// The framework's id, from the first subscription.
    pub framework_id: Option<FrameworkId>,
    /// The user of the first subscription, which Mesos does not let a framework change.
    /// Members run as the user of their place.
    #[serde(default)]
    pub framework_user: Option<String>,
    /// The target that the service is being brought to.
    pub target: TargetId,
    /// The cluster, with its newest restore.
    pub cluster: Cluster,
    /// The slots of all pods.
    pub slots: Slots,
    /// Old places that no pod uses any more. They are listed here so that they differ
    /// from unknown reservations. Their volumes are destroyed only by the rules of
    /// `places/giving_back`.
    pub abandoned: Vec<AbandonedPlacement>,
    /// Agents on which a place could not be reserved recently.
    #[serde(default)]
    pub avoided: BTreeMap<AgentId, AvoidedAgent>,
    /// Operators' commands to plans.
    #[serde(default)]
    pub overrides: Overrides,
    /// The newest rolling restart that an operator asked for.
    #[serde(default)]
    pub rolling_restart: Option<RollingRestart>,
    /// The defragmentation of databases.
    #[serde(default)]
    pub maintenance: Maintenance,
    /// The newest snapshot from before an upgrade.
    #[serde(default)]
    pub snapshot: Option<SnapshotTaken>,
    /// The cluster whose data that restore stages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staging: Option<Staging>,
    /// The data of replaced clusters that volumes still keep, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<ReplacedData>,
    /// The certificate authorities.
    #[serde(default)]
    pub authority: Authority,
    /// Whether the scheduler has switched on etcd's own users.
    #[serde(default)]
    pub authentication: bool,
    /// Whether etcd was asked to switch them, and has not answered yet.
    #[serde(default)]
    pub authentication_in_doubt: bool,
    /// Where the password of etcd's user `root` was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_password: Option<String>,
    /// The removal of the whole service. From then on nothing else is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uninstall: Option<Uninstall>,
    /// When the running service was taken over without a state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted: Option<Timestamp>,
    /// The framework that reservations name, if it is another one. Mesos compares labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserved_as: Option<FrameworkId>,
    /// Reservations of an earlier service that operators were shown. With `service.new_cluster`
    /// they are freed before the new service begins.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub shown_as_left: BTreeSet<ReservationId>,
    /// The voters' addresses before members began to move. Clients with a fixed list may know no others.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub client_addresses: BTreeSet<String>,
    /// Members that were added by hand. An etcd that starts without a quorum would not list them again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmanaged: Vec<UnmanagedMember>,
    /// The volumes on which etcd could not start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volume_faults: BTreeMap<ReservationId, VolumeFault>,
    /// Volumes that may have data of a replaced cluster, and that no executor has read since.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unread_volumes: BTreeSet<ReservationId>,
}

impl PersistedState {
    /// The state of a new service.
    pub fn new(target: TargetId) -> Self {
        PersistedState {
            format: STATE_FORMAT,
            framework_id: None,
            framework_user: None,
            target,
            cluster: Cluster::default(),
            slots: Slots::default(),
            abandoned: Vec::new(),
            avoided: BTreeMap::new(),
            overrides: Overrides::default(),
            rolling_restart: None,
            maintenance: Maintenance::default(),
            snapshot: None,
            staging: None,
            replaced: Vec::new(),
            authority: Authority::default(),
            authentication: false,
            authentication_in_doubt: false,
            root_password: None,
            uninstall: None,
            adopted: None,
            reserved_as: None,
            shown_as_left: BTreeSet::new(),
            client_addresses: BTreeSet::new(),
            unmanaged: Vec::new(),
            unread_volumes: BTreeSet::new(),
            volume_faults: BTreeMap::new(),
        }
    }

    /// Gives the framework and each reservation without a user this one. A new state has none, and neither has a volume
    /// that was adopted without a running task.
    pub fn name_users(&mut self, user: &str) {
        self.framework_user.get_or_insert_with(|| user.to_owned());
        for placement in self.placements_mut() {
            placement.user.get_or_insert_with(|| user.to_owned());
        }
    }

    /// The reservations of all slots, and then those that pods have left.
    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        let former = self.abandoned.iter().map(|former| &former.placement);
        self.slots
            .values()
            .filter_map(Slot::placement)
            .chain(former)
    }

    pub(crate) fn placements_mut(&mut self) -> impl Iterator<Item = &mut Placement> {
        let former = self
            .abandoned
            .iter_mut()
            .map(|former| &mut former.placement);
        self.slots
            .values_mut()
            .filter_map(Slot::placement_mut)
            .chain(former)
    }

    pub(crate) fn unmanaged_voters(&self) -> impl Iterator<Item = &UnmanagedMember> {
        self.unmanaged.iter().filter(|member| member.is_voter)
    }

    /// The reservation of a slot.
    pub fn reservation_of(&self, name: SlotName) -> Option<&ReservationId> {
        Some(&self.slots.get(name)?.placement.as_ref()?.reservation_id)
    }

    /// The slot of an executor. That knows only the name which the slot had at the launch.
    pub fn slot_of_executor(
        &self,
        name: SlotName,
        generation: PodGeneration,
    ) -> Option<SlotName> {
        let mut names = [name, name.current(), name.leaving()].into_iter();
        names.find(|name| self.is_present(*name, generation))
    }

    /// Whether a pod uses the reservation, or has left it and it is listed for that.
    pub fn has_reservation(&self, id: &ReservationId) -> bool {
        self.placements().any(|place| place.reservation_id == *id)
    }

    /// Whether anything was ever begun under this state.
    pub fn has_begun(&self) -> bool {
        self.cluster.phase() != ClusterPhase::Absent
            || self.uninstall.is_some()
            || self.slots.values().any(|slot| slot.generation.0 > 0)
    }

    /// Whether an operator has allowed a scheduler without state to adopt a minority of the volumes.
    #[must_use]
    pub fn may_adopt_minority(&self) -> bool {
        self.adopted.is_some() && !self.has_begun()
    }

    /// The volumes that an operator may give up. After the loss of the state, one of them may have a
    /// voter's data, until a quorum has told who the members are.
    pub(crate) fn kept_for_operator(&self) -> impl Iterator<Item = &AbandonedPlacement> {
        let places = self.abandoned.iter();
        places.filter(|it| it.fate == Fate::KeepForOperator && !self.cluster.is_unknown())
    }

    /// The volumes that an operator's command releases if it names their pod.
    pub(crate) fn releasable(&self) -> impl Iterator<Item = &AbandonedPlacement> {
        let others = self.abandoned.iter().filter(|former| match former.fate {
            Fate::KeepForOperator => false,
            Fate::Keep => self.is_held_by_restore(former),
            Fate::Superseded => true,
            Fate::GiveBack => self.is_unread(&former.placement.reservation_id),
        });
        self.kept_for_operator().chain(others)
    }

    /// Whether a former voter's volume outlasts a restore's need for its agent: the cluster that would let it go has
    /// stopped, or its data is not saved yet.
    pub(crate) fn is_held_by_restore(&self, former: &AbandonedPlacement) -> bool {
        let has_stopped = self.restore().is_some() && !self.cluster.is_formed();
        matches!(former.fate, Fate::Keep | Fate::Superseded)
            && (has_stopped || self.awaits_safety_backup(former))
    }

    /// Whether a restore has replaced a cluster that the volume has data of, and no backup has that cluster's data yet.
    pub(crate) fn awaits_safety_backup(&self, former: &AbandonedPlacement) -> bool {
        self.unsaved()
            .any(|data| former.has_data_of(data.cluster_id))
    }

    /// Whether the pod runs as it was found, and its options are not known.
    pub fn runs_as_found(&self, slot: &Slot) -> bool {
        let launch = slot.running();
        launch.is_some_and(|launch| self.adopted.is_some_and(|at| launch.issued <= at))
    }

    /// Whether an executor with this generation runs the pod now. That of an executor that was
    /// found is not known.
    pub fn is_present(&self, index: SlotName, generation: PodGeneration) -> bool {
        let slot = self.slots.get(index);
        !generation.is_reader()
            && slot.is_some_and(|slot| {
                slot.generation == generation || self.runs_as_found(slot)
            })
    }

    /// Whether initial members may still restore data with a first Raft index.
    pub fn advances_raft_index(&self) -> bool {
        let attempt = self.cluster.incarnation();
        self.cluster.phase() == ClusterPhase::Forming
            && attempt.is_some_and(|it| it.first_raft_index.is_some())
    }

    /// The newest restore or reseed. It may have ended.
    pub fn restore(&self) -> Option<&Restore> {
        self.cluster.restore()
    }

    /// What a cluster that is being restored begins with.
    pub(crate) fn restore_source(&self) -> Option<&RestoreSource> {
        self.restore()?.source()
    }

    /// Whether the cluster is being re-bootstrapped from the data in this member slot.
    pub(crate) fn is_reseed_source(&self, name: SlotName) -> bool {
        let source = self.restore().and_then(Restore::member);
        source.is_some_and(|source| self.slots.name_of(source.slot) == Some(name))
    }

    /// The slots whose hosts an operator has declared to be off for the current restore.
    pub(crate) fn fenced(&self) -> Vec<SlotName> {
        let ids = self
            .restore()
            .into_iter()
            .flat_map(|restore| &restore.fenced);
        ids.filter_map(|id| self.slots.name_of(*id)).collect()
    }

    pub(crate) fn lifecycle(&self) -> Lifecycle {
        self.cluster.lifecycle()
    }

    /// Whether a restore, reseed or rollback is in progress.
    pub fn is_restoring(&self) -> bool {
        self.cluster.is_restoring()
    }

    /// Whether the members of an unknown cluster may start or run, also while a restore is staged.
    pub(crate) fn is_adopting(&self) -> bool {
        self.cluster.is_formed() && self.cluster.is_unknown()
    }

    /// The cluster that has formed, unless it is still being adopted.
    pub fn known_cluster(&self) -> Option<ClusterId> {
        self.cluster.id().filter(|_| self.cluster.is_formed())
    }

    /// Gives the target another id. This happens when a new release stores more fields in
    /// the target than the previous one.
    pub fn rename_target(&mut self, to: &TargetId) {
        let from = std::mem::replace(&mut self.target, to.clone());
        let slots = self.slots.values_mut();
        let failed =
            slots.filter_map(|slot| Some(&mut slot.update_failure.as_mut()?.target));
        let snapshot = self.snapshot.as_mut().map(|taken| &mut taken.target);
        let overrides = &mut self.overrides;
        let approved = overrides.update_approved.as_mut();
        let approved = approved.into_iter().chain(overrides.tls_approved.as_mut());
        for target in failed.chain(snapshot).chain(approved) {
            if *target == from {
                target.clone_from(to);
            }
        }
    }

    /// The ids of a pod's present member, without the cluster's token.
    pub(crate) fn ids_of(&self, pod: SlotName) -> Option<SupersededIdentity> {
        Some(SupersededIdentity {
            cluster_id: self.cluster.reported_id()?,
            member_id: self.slots.get(pod)?.membership.member_id()?,
        })
    }

    /// The ids of a pod's present member. `None` before it has some.
    pub fn identity_of(&self, pod: SlotName) -> Option<Identity> {
        let ids = self.ids_of(pod)?;
        Some(Identity {
            token: self.cluster.token()?,
            cluster_id: ids.cluster_id,
            member_id: ids.member_id,
        })
    }
}

/// The id of a stored target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TargetId(pub String);

/// A rolling restart that an operator asked for. It covers all members that were launched
/// before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollingRestart {
    /// When it was asked for.
    pub since: Timestamp,
    /// The operator.
    pub by: String,
    /// Whether it is complete. A member that fails later belongs to the plan `recovery`.
    #[serde(default)]
    pub is_complete: bool,
}

/// The removal of the whole service. It cannot be cancelled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uninstall {
    /// When it was asked for.
    pub since: Timestamp,
    /// The operator.
    pub by: String,
    /// Whether lost agents are not waited for.
    pub skip_lost_agents: bool,
    /// Hosts of lost agents. They still have reservations and volumes of the service.
    pub left_behind: BTreeSet<Hostname>,
    /// Whether Mesos has removed the framework.
    pub complete: bool,
}

/// A snapshot on the scheduler's disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotTaken {
    /// The target of the update that the snapshot precedes.
    pub target: TargetId,
    /// The file.
    pub path: String,
    /// The lowest revision of the data that the snapshot can have.
    pub revision: i64,
    /// Its size in bytes.
    pub bytes: u64,
    /// When it was complete.
    pub at: Timestamp,
}
