//! The results of the scheduler's own probes and checks, which reach the model with the time at
//! which each check began.
//!
//! An observation's age counts from that time, however long it was queued for the event loop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_launch::{EtcdVersion, SlotName};

use super::adoption::FoundReservation;
use super::backup_proof::{BackupChecks, BackupProof};
use super::evidence::{AuthState, ClientCheckError};
use super::inventory::StoredBackups;
use super::observed::{HashSeen, MemberAnswer, NoAnswer};
use super::offer::AgentId;
use super::revisions::HistoryReading;
use super::task_list::TaskList;
use super::time::Timestamp;

/// A reading of the planner's monotonic clock, which never steps, and keeps counting while the host
/// is suspended.
///
/// There is deliberately no conversion from [`Timestamp`], which may also hold a wall-clock time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MonotonicTime(Timestamp);

impl MonotonicTime {
    /// Returns the time at `elapsed` after the clock's `start`. `start` is a wall-clock time, so
    /// that new times are comparable with the persisted ones.
    #[must_use]
    pub fn new(start: Timestamp, elapsed: Duration) -> Self {
        MonotonicTime(start.plus(elapsed))
    }

    #[must_use]
    pub fn timestamp(self) -> Timestamp {
        self.0
    }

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
    /// The member's executor is restarting etcd to keep it within the memory limit.
    AnnouncedRestart(SlotName),
    /// A member has served a read, but was slow and took this long.
    SlowRead(SlotName, Duration),
    /// Whether a new client could connect to a member and commit a request.
    ClientCheck(SlotName, Result<(), ClientCheckError>),
    /// The revision of the key space, from a linearizable read.
    Revision(i64),
    /// The range of revisions that etcd has, and the scheduler's work that depends on them.
    History(HistoryReading),
    /// The state of authentication, as read from etcd.
    Authentication(AuthState),
    /// Each member's hash of its key space at this revision.
    Hashes(i64, BTreeMap<SlotName, HashSeen>),
    /// The scheduler's host lacks a resource that connections need, such as file descriptors. The
    /// text is for operators.
    HostError(String),
    /// A failed check was discarded, because the scheduler was too busy to run it in time.
    Overload,
    /// A failed probe of this member was discarded because the scheduler was overloaded, so the
    /// member's health is unknown.
    ProbeDiscarded(SlotName),
    /// The scheduler process did not run from the time of this observation until now.
    Pause,
    /// The best backup of each of the service's clusters in the backup store.
    Backups(StoredBackups),
    /// The reservations of this service's framework that the master lists on its agents.
    Reservations(Vec<FoundReservation>),
    /// The etcd version that the update was heading for when the pre-update snapshot was taken. The
    /// persisted state identifies that update only by its target ID.
    SnapshotPrecedes(EtcdVersion),
    /// The catalog's state of the backups that hold the data of copies on volumes, when the last
    /// listing of the store has not succeeded.
    VolumeBackups(BackupChecks),
    /// A successful listing of the store, with the state of the backups that hold the data of
    /// copies on volumes.
    BackupProof(BackupProof),
    /// The service's tasks, as the master lists them.
    Tasks(TaskList),
    /// The agents that a newly elected master has recovered from its registry, and that have not
    /// registered with it yet.
    RecoveredAgents(BTreeSet<AgentId>),
}
