//! What scheduler and executor send each other.
//!
//! The two may be of different releases: an executor outlives many schedulers, and a new
//! scheduler takes over tasks of an old one. So this crate has only plain data with a
//! format number, and no decisions.
//!
//! * [`LaunchSpec`] is in `TaskInfo.data`: what to run, and as which member.
//! * [`Report`] is in `TaskStatus.data`: the progress of the launch.
//! * [`TrialRequest`] and [`TrialAnswer`] are messages: whether etcd would accept other
//!   options.
//! * [`verification`] has the task that verifies a backup.
//! * [`certificates`] has the messages by which members get certificates.
//! * `sealed_snapshot` has how a snapshot travels to an agent.
//! * [`RoomReport`] is a message: how much free space the disk has.
//! * [`volume_jobs`] has the messages by which a restore is staged, and replaced data is saved.
//! * [`Guard`] is a file on the volume: whose data is there.
//! * [`ids`] has the names of all these things.

pub mod certificates;
mod executable_file;
pub mod fault;
pub mod guard;
pub mod health;
pub mod ids;
mod private_file;
pub mod report;
pub mod reuse;
pub mod room;
#[cfg(feature = "sealing")]
pub mod sealed_snapshot;
pub mod spec;
pub mod status_labels;
pub mod trial;
pub mod verification;
pub mod version;
pub mod volume_jobs;

pub use executable_file::write_executable;
pub use guard::Guard;
pub use ids::{
    ClusterId, ClusterToken, MemberId, PodGeneration, PodIndex, Sha256, SlotName,
};
pub use private_file::write_private;
pub use report::{Phase, Refusal, Report};
pub use room::{EtcdSigns, ExecutorMessage, OpenFiles, RoomReport};
pub use spec::{
    AutoCompaction, ClusterStart, DataHistory, EtcdProgram, Identity, InitialMember,
    LaunchSpec, LogPosition, NEW_REVISIONS, SNAPSHOT_FILE, SupersededIdentity, TlsStage,
    Tuning,
};
pub use trial::{TrialAnswer, TrialConfig, TrialProgram, TrialRequest, TrialVerdict};
pub use version::EtcdVersion;

/// The newest format of [`LaunchSpec`], [`Report`] and [`Guard`] that this release
/// writes. Readers refuse a higher number.
pub const FORMAT: u32 = 1;

/// The persistent volume's path in the sandbox, which is also etcd's data directory.
/// Operators and the original package use this name.
pub const DATA_DIRECTORY: &str = "etcd-data";

/// A marker file in the data directory: the data is ready for use. In the original
/// package's manual recovery, operators create it by hand.
pub const INITIALIZED_MARKER: &str = "initialized";

/// How long a member is unhealthy before a planned stop. dcos-net polls its agent every 2 s.
pub const DRAIN_TIME: std::time::Duration = std::time::Duration::from_secs(3);

/// A member that still runs this long after a drain was not removed after all, and is healthy again.
pub const DRAIN_EXPIRES_AFTER: std::time::Duration = std::time::Duration::from_secs(20);

/// In an executor's environment, if the masters have TLS: the certificates of `scheduler.mesos_ca`, in PEM format.
pub const MESOS_CA_VARIABLE: &str = "FRAMEWORK_MESOS_CA";

/// Beside [`MESOS_CA_VARIABLE`]: the name under which the agent is registered.
pub const AGENT_HOSTNAME_VARIABLE: &str = "FRAMEWORK_AGENT_HOSTNAME";
