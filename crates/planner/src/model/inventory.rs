//! What the scheduler has learned about data that no running member uses: backups, and volumes
//! without a member. None of this is persisted.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::volume_jobs::Job;
use etcd_launch::{ClusterId, LogPosition, MemberId, PodGeneration, PodIndex, SlotName};

use super::backup_proof::KnownBackups;
use super::offer::{AgentId, ExecutorId, ReservationId, TaskId};
use super::state::{Failures, Holds};
use super::task_list::TaskListCache;
use super::time::Timestamp;

/// The best backup of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredBackup {
    /// The cluster from which the backup was taken.
    pub cluster_id: ClusterId,
    /// The ID of the backup or recovery point.
    pub id: String,
    /// When the cluster was last backed up while it was serving, in milliseconds of Unix time. A
    /// safety backup does not count, since it is taken after the cluster has stopped.
    pub served_at_ms: Option<u64>,
    /// The last Raft entry in the backup. It is read from the archive only if a volume has data of
    /// the same cluster.
    pub position: Option<LogPosition>,
    /// The installation that has taken the backup. Several installations may share the store and
    /// the service name, for example in a recovery drill or a migration.
    pub installation: Option<String>,
    /// Why the backup's Raft position cannot be read. The backup still proves that its cluster has
    /// existed.
    pub read_error: Option<String>,
    /// Why the backup store refuses the changes that the continuous backup has recorded after this
    /// recovery point.
    pub unstored_changes: Option<String>,
}

impl StoredBackup {
    #[must_use]
    pub fn new(cluster_id: ClusterId, id: String) -> Self {
        StoredBackup {
            cluster_id,
            id,
            served_at_ms: None,
            position: None,
            installation: None,
            read_error: None,
            unstored_changes: None,
        }
    }
}

/// The best backup of each of the service's clusters in the backup store. The scheduler lists them
/// only while no cluster serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredBackups {
    /// The store has not been listed yet.
    Pending,
    /// The store cannot be read, for this reason.
    Unreadable(String),
    /// One backup for each cluster.
    Listed(Vec<StoredBackup>),
}

impl Default for StoredBackups {
    fn default() -> Self {
        StoredBackups::Listed(Vec::new())
    }
}

/// The in-memory knowledge of backups, of volumes without a member, and of the tasks that Mesos
/// lists.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inventory {
    pub(crate) backups: StoredBackups,
    /// When the scheduler's listing of the backups last reported. The timeout for that listing
    /// counts from this time.
    pub(crate) backups_reported_at: Timestamp,
    /// The number of the requested restore, and the backup that the scheduler is checking for it.
    pub(crate) restore_candidate: Option<(u32, super::state::RestoreSource)>,
    /// The etcd version that the update was heading for when the persisted pre-update snapshot was
    /// taken, if known.
    pub(crate) snapshot_target_version: Option<etcd_launch::EtcdVersion>,
    /// The state of each volume that a reader task is inspecting, or has inspected.
    pub(crate) readers: BTreeMap<ReservationId, Reader>,
    /// The catalog's state of the backups that hold the data of copies on volumes.
    pub(crate) known_backups: KnownBackups,
    /// Since when the initial members of a restore with `--delete-old-data` have been waiting for a
    /// listing of the store that confirms the safety backup.
    pub(crate) awaits_proof_since: Option<Timestamp>,
    /// How many bytes of data the executor on each slot's volume has set aside.
    pub(crate) set_aside_bytes: BTreeMap<ReservationId, u64>,
    /// The volumes that the scheduler has asked Mesos to destroy.
    pub(crate) destroyed_volumes: BTreeSet<ReservationId>,
    /// The service's tasks as the master lists them, with the cluster ID in each task's labels.
    pub(crate) task_list: TaskListCache,
    /// The target for which an operator has allowed the update to continue even if a trial cannot
    /// fetch the new etcd.
    pub(crate) trial_waived_for: Option<super::state::TargetId>,
    /// Whether an operator has restored the CAs of the lost persisted state.
    pub(crate) has_restored_cas: bool,
    /// The `node.count` that an adoption needs, if the cluster's member list has more members than
    /// the target allows.
    pub(crate) required_node_count: Option<u16>,
    /// When the scheduler last discovered another volume or agent. The timeout for reading unread
    /// volumes counts from this time.
    pub(crate) last_discovery_at: Timestamp,
    /// Whether the master's last agent list showed a volume of this service that is not in the
    /// persisted state.
    pub(crate) has_unknown_volumes: bool,
    /// Every reservation that this scheduler has ever had. An outdated agent list may still show
    /// one that was released.
    pub(crate) known_reservations: BTreeSet<ReservationId>,
}

impl Inventory {
    /// Whether a reader task is using the volume. Mesos does not offer the volume meanwhile.
    pub(crate) fn has_reader_task(&self, volume: &ReservationId) -> bool {
        let reader = self.readers.get(volume);
        reader.is_some_and(|reader| reader.task.is_some())
    }

    /// Returns the member whose data a reader task has found in the volume's active data directory.
    /// `None` until the reader has also listed the volume's other data.
    pub(crate) fn member_on(&self, volume: &ReservationId) -> Option<(MemberId, Holds)> {
        let reader = self.readers.get(volume)?;
        if !reader.has_listed {
            return None;
        }
        reader.live_data_member
    }

    /// Whether a reader task has listed the volume's data since this scheduler started. An older
    /// listing may miss what a member has written since.
    pub(crate) fn has_read(&self, volume: &ReservationId) -> bool {
        self.readers
            .get(volume)
            .is_some_and(|reader| reader.has_listed)
    }
}

/// The progress of inspecting a volume on which no member runs. A separate task, the reader,
/// reports which data the volume holds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reader {
    /// Since when the volume has continuously needed a reader task.
    pub(crate) needed_since: Timestamp,
    pub(crate) task: Option<ReaderTask>,
    /// The member whose data is in the volume's active data directory, as opposed to set aside.
    pub(crate) live_data_member: Option<(MemberId, Holds)>,
    /// The highest pod index in the member list of the database in the active data directory.
    pub(crate) last_pod: Option<PodIndex>,
    /// Whether a reader task has listed the volume's data, and the result is in the persisted table
    /// of volumes.
    pub(crate) has_listed: bool,
    /// Whether the reader's listing leaves out the active data directory, because an adoption may
    /// still start a member on it.
    pub(crate) omits_live_data: bool,
    /// The state of the export job, which uploads a copy as a backup, in the reader's last report.
    pub(crate) export: Option<Job>,
    pub(crate) failures: Failures,
}

#[derive(Clone, Debug)]
pub(crate) struct ReaderTask {
    pub(crate) pod: SlotName,
    pub(crate) generation: PodGeneration,
    pub(crate) task_id: TaskId,
    pub(crate) executor_id: ExecutorId,
    pub(crate) agent_id: AgentId,
    /// Whether the reader's executor has started, and so accepts requests.
    pub(crate) is_running: bool,
    /// When the reader task last reported, or was launched if it has not reported yet.
    pub(crate) last_report_at: Timestamp,
    pub(crate) last_request_at: Option<Timestamp>,
}

impl Reader {
    /// Whether the reader task's executor has started, and so accepts requests.
    pub(crate) fn is_running(&self) -> bool {
        self.task.as_ref().is_some_and(|task| task.is_running)
    }
}
