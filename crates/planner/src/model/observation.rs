//! What the scheduler sees by itself, with the time at which it began to look.
//!
//! An observation ages from that time, however long it has waited for the event loop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_launch::{EtcdVersion, SlotName};

use super::adoption::PlaceFound;
use super::backup_proof::{BackupChecks, BackupProof};
use super::evidence::{AuthState, ClientCheckError};
use super::inventory::StoredBackups;
use super::observed::{HashSeen, MemberAnswer, NoAnswer};
use super::offer::AgentId;
use super::revisions::HistoryReading;
use super::task_list::TaskList;
use super::time::Timestamp;

/// A reading of the planner's clock, which never steps and which includes a suspension of the host.
///
/// A [`Timestamp`] may also be a calendar time, so none converts into this type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MonotonicTime(Timestamp);

impl MonotonicTime {
    /// `elapsed` after the `start` of the clock. The start is a calendar time, which continues the persisted times.
    #[must_use]
    pub fn new(start: Timestamp, elapsed: Duration) -> Self {
        MonotonicTime(start.plus(elapsed))
    }

    /// This time as the model keeps it.
    #[must_use]
    pub fn timestamp(self) -> Timestamp {
        self.0
    }

    /// The time that has passed since `earlier`.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.0.since(earlier.0)
    }
}

/// The input of [`Model::observe`](crate::Model::observe).
#[derive(Clone, Debug)]
pub enum Observation {
    /// A member's answer to a probe, or why there was none.
    Probe(SlotName, Result<MemberAnswer, NoAnswer>),
    /// An executor restarts its etcd to keep it within the memory limit.
    AnnouncedRestart(SlotName),
    /// A member has served a read, but only after this long.
    SlowRead(SlotName, Duration),
    /// Whether a new client could connect to a member and commit a request.
    ClientCheck(SlotName, Result<(), ClientCheckError>),
    /// The revision of the key space, from a linearizable read.
    Revision(i64),
    /// The revisions that etcd has, and the work that needs them.
    History(HistoryReading),
    /// etcd's authentication, as it was read back.
    Authentication(AuthState),
    /// The hashes of the members' keys at this revision.
    Hashes(i64, BTreeMap<SlotName, HashSeen>),
    /// The scheduler's host lacks what a connection needs, such as file descriptors. The text is for operators.
    HostError(String),
    /// A failed check was discarded, because the scheduler was too busy to run it in time.
    Overload,
    /// That check was this member's probe, so nothing current is known of it.
    ProbeDiscarded(SlotName),
    /// The scheduler has not run since the time of this observation.
    Pause,
    /// What the backup store has of the service's clusters.
    Backups(StoredBackups),
    /// The reservations of this service's framework that the master lists on its agents.
    Reservations(Vec<PlaceFound>),
    /// The etcd version of the update that the recorded snapshot precedes. The state has only the ID of that target.
    SnapshotPrecedes(EtcdVersion),
    /// What the catalog says of the backups that the table of volumes names, while the last listing has not succeeded.
    VolumeBackups(BackupChecks),
    /// What a successful listing has shown of the backups that the table of volumes names.
    BackupProof(BackupProof),
    /// The service's tasks, as the master lists them.
    Tasks(TaskList),
    /// The agents that the master only remembers from before its election. They have not registered with it.
    RecoveredAgents(BTreeSet<AgentId>),
}
