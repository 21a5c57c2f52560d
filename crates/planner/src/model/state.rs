//! What must survive a crash of the scheduler.
//!
//! That is the framework ID, the cluster's IDs and lifecycle, and each member slot with its reservation, member, newest
//! launch and failures. Offers, task states and the members' responses are observed again after a restart.
//!
//! The fields are private. `view.rs` reads them, and `edits.rs` changes them. Parts with their own transitions, such
//! as the cluster and each slot, have their own modules.
//!
//! The state is one value. It is replaced as a whole by compare-and-swap, and kept
//! small: [`STATE_LIMIT_BYTES`].

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::{ClusterId, Identity, PodGeneration, SlotName, SupersededIdentity};
use serde::{Deserialize, Serialize};

use crate::model::offer::{AgentId, FrameworkId, Hostname, ReservationId};
use crate::model::overrides::Overrides;
use crate::model::time::Timestamp;
mod authority;
mod cluster;
mod contents;
mod custody;
mod desired;
mod edits;
mod initiator;
mod launch;

mod maintenance;
mod membership;
mod operations;
mod placement;
mod pods;
mod previous_targets;
mod reclaim;
mod replaced;
mod replacement;
mod restore;
mod shutdown;
mod slot;
#[cfg(feature = "test-support")]
mod test_support;
mod times;
mod transition;
mod update;
mod view;
mod volume;
mod volume_fault;
mod volumes;

pub use authority::{Authority, Rotation, RotationStage};
pub use cluster::{Cluster, Incarnation, MembersPhase};
pub(crate) use cluster::{Lifecycle, SwitchStep};
pub use contents::{
    Contents, Custody, DataCopy, Listing, Origin, Successor, Upload, VolumeBackup,
};
pub use custody::Export;
pub use desired::{Paused, RestartRequest};
pub use initiator::Initiator;
pub(crate) use launch::backoff_delay;
pub use launch::{EndKind, Failures, Launch, LaunchEnd, StopCause};
pub use maintenance::{
    FreeSpace, Maintenance, MaintenanceRequest, Round, RoundEnd, Stage, Step,
};
pub use membership::{
    EnrolledMember, LossCause, Membership, UnmanagedMember, WalHighWaterMark,
};
pub(crate) use operations::describe_update;
pub use operations::{
    Goal, Operation, OperationId, OperationResult, Operations, PodGoal, UpdateGoal,
};
pub use placement::{
    AvoidedAgent, Holds, IdLabel, PlaceNotes, Placement, PlacementStage, Resize,
    ResizeStage,
};
pub use pods::{SlotId, Slots};
pub use previous_targets::PreviousTargets;
pub use reclaim::{AutomaticRound, Compaction, Reclaim};
pub use replaced::{ReplacedCluster, ReplacedCopies, Staging};
pub(crate) use replacement::ReplaceInput;
pub use replacement::{
    ReplaceCause, ReplaceLocation, ReplaceMethod, ReplaceOptions, ReplaceRequest,
    Replacement,
};
pub use restore::{MemberData, Restore, RestoreSource, RestoreStage};
pub use shutdown::{Shutdown, ShutdownStage};
pub use slot::Slot;
#[cfg(feature = "test-support")]
pub use test_support::SlotFields;
pub(crate) use transition::{ClusterInput, RestoreRequest};
pub use update::{FailureCause, FailureOutcome, Update, UpdateAttempt, UpdateFailure};
pub(crate) use update::{UpdateInput, UpdatePermit, UpdateRestart, UpdateStage};
pub use volume::{Departure, Owner, ReleaseDecision, Retention, Volume};
pub use volume_fault::VolumeFault;

/// The format of the state that this release writes. The scheduler's state store converts the earlier ones.
pub const STATE_FORMAT: u32 = 6;

/// ZooKeeper, where the state can be stored, refuses values of 1 MB. A quarter of that
/// leaves time to react when the state grows.
pub const STATE_LIMIT_BYTES: usize = 256 * 1024;

/// The whole state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersistedState {
    /// See [`STATE_FORMAT`].
    format: u32,
    framework_id: Option<FrameworkId>,
    framework_user: Option<String>,
    target: TargetId,
    previous_targets: PreviousTargets,
    cluster: Cluster,
    slots: Slots,
    /// The rows of the table of volumes that no slot has, in the order in which their pods have left them.
    left_volumes: Vec<Volume>,
    #[serde(default)]
    avoided: BTreeMap<AgentId, AvoidedAgent>,
    #[serde(default)]
    overrides: Overrides,
    rolling_restart: Option<RollingRestart>,
    #[serde(default)]
    maintenance: Maintenance,
    snapshot: Option<SnapshotTaken>,
    staging: Option<Staging>,
    #[serde(default)]
    replaced: Vec<ReplacedCluster>,
    #[serde(default)]
    authority: Authority,
    #[serde(default)]
    authentication: bool,
    #[serde(default)]
    authentication_in_doubt: bool,
    root_password: Option<String>,
    uninstall: Option<Uninstall>,
    adopted: Option<Timestamp>,
    reserved_as: Option<FrameworkId>,
    #[serde(default)]
    shown_as_left: BTreeSet<ReservationId>,
    #[serde(default)]
    client_addresses: BTreeSet<String>,
    #[serde(default)]
    unmanaged: Vec<UnmanagedMember>,
    #[serde(default, skip_serializing_if = "Operations::is_empty")]
    operations: Operations,
}

impl PersistedState {
    /// The state of a new service.
    pub fn new(target: TargetId) -> Self {
        PersistedState {
            format: STATE_FORMAT,
            framework_id: None,
            framework_user: None,
            target,
            previous_targets: PreviousTargets::default(),
            cluster: Cluster::default(),
            slots: Slots::default(),
            left_volumes: Vec::new(),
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
            operations: Operations::default(),
        }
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
    /// The etcd version that the members get next, if it is known. Each step of an upgrade has a snapshot of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub precedes: Option<etcd_launch::EtcdVersion>,
    /// The file.
    pub path: String,
    /// The lowest revision of the data that the snapshot can have.
    pub revision: i64,
    /// Its size in bytes.
    pub bytes: u64,
    /// When it was complete.
    pub at: Timestamp,
}
