//! What the scheduler has learned about data that no running member has. None of it is in the state.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::volume_jobs::Job;
use etcd_launch::{ClusterId, LogPosition, MemberId, PodGeneration, PodIndex, SlotName};

use super::backup_proof::KnownBackups;
use super::offer::{AgentId, ExecutorId, ReservationId, TaskId};
use super::state::{Failures, Holds};
use super::task_list::Labels;
use super::time::Timestamp;

/// The best backup of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredBackup {
    /// The cluster that it was taken of.
    pub cluster_id: ClusterId,
    /// Its ID, or that of the recovery point.
    pub id: String,
    /// When the cluster was last backed up while it served, in milliseconds of Unix time. A safety backup is taken
    /// later, and does not count.
    pub served_at_ms: Option<u64>,
    /// The last Raft entry that it contains. The archive is read for that only if a volume has the same cluster.
    pub position: Option<LogPosition>,
    /// Which installation has taken it. A drill or a migration may share the store and the service's name.
    pub installation: Option<String>,
    /// Why its position cannot be read. The backup still shows that its cluster has existed.
    pub read_error: Option<String>,
    /// Why the store refuses the changes that the continuous backup has recorded after this point.
    pub unstored_changes: Option<String>,
}

impl StoredBackup {
    /// A backup whose time and position are not known.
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

/// What the backup store has of all clusters of the service. The scheduler looks only while no cluster serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredBackups {
    /// The store has not been listed yet.
    Pending,
    /// Why the store cannot be read.
    Unreadable(String),
    /// One backup for each cluster.
    Listed(Vec<StoredBackup>),
}

impl Default for StoredBackups {
    fn default() -> Self {
        StoredBackups::Listed(Vec::new())
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Inventory {
    pub(crate) backups: StoredBackups,
    /// When the reader of the backups has last reported. A wait for it counts from then.
    pub(crate) backups_reported_at: Timestamp,
    /// The backup that the scheduler is checking, and the number of its restore.
    pub(crate) restore_candidate: Option<(u32, super::state::RestoreSource)>,
    /// The etcd version of the update that the recorded snapshot precedes, if that is known.
    pub(crate) snapshot_precedes: Option<etcd_launch::EtcdVersion>,
    /// The volumes that are being read, or have been.
    pub(crate) readers: BTreeMap<ReservationId, Reader>,
    /// What the catalog has said of the backups that the table of volumes names.
    pub(crate) known_backups: KnownBackups,
    /// Since when the initial members of a restore with `--delete-old-data` have waited for the proof of its safety backup.
    pub(crate) awaits_proof_since: Option<Timestamp>,
    /// How many bytes of data the executor on each slot's volume has set aside.
    pub(crate) set_aside_bytes: BTreeMap<ReservationId, u64>,
    /// The volumes that Mesos was told to destroy.
    pub(crate) destroyed: BTreeSet<ReservationId>,
    /// Which clusters the service's tasks name.
    pub(crate) labels: Labels,
    /// The target that an operator lets go on where its trial cannot get the new etcd.
    pub(crate) waived_trials: Option<super::state::TargetId>,
    /// Whether an operator has restored the CAs of the lost state.
    pub(crate) has_restored_cas: bool,
    /// The `node.count` that an adoption needs, since a quorum has named more members than the target has.
    pub(crate) needed_count: Option<u16>,
    /// When a volume last came within reach. A wait for unread volumes counts from then.
    pub(crate) grown_at: Timestamp,
    /// Whether the master's last list of agents had a volume of this service that the state lacks.
    pub(crate) has_unknown_volumes: bool,
    /// Every reservation that this scheduler has had. An outdated list of agents may still show a released one.
    pub(crate) known_reservations: BTreeSet<ReservationId>,
}

impl Inventory {
    /// Whether a reader task uses the volume, which no offer shows meanwhile.
    pub(crate) fn has_reader_task(&self, volume: &ReservationId) -> bool {
        let reader = self.readers.get(volume);
        reader.is_some_and(|reader| reader.task.is_some())
    }

    /// The member whose data a reader has found in place, once it has listed the rest too.
    pub(crate) fn member_on(&self, volume: &ReservationId) -> Option<(MemberId, Holds)> {
        self.readers
            .get(volume)
            .filter(|reader| reader.has_listed)?
            .in_place
    }

    /// Whether a reader has listed the volume for this scheduler. An older listing may miss what a member has written since.
    pub(crate) fn has_read(&self, volume: &ReservationId) -> bool {
        self.readers
            .get(volume)
            .is_some_and(|reader| reader.has_listed)
    }
}

/// The reading of one volume on which no member runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reader {
    /// Since when the volume has needed a reader without a break.
    pub(crate) wanted_since: Timestamp,
    pub(crate) task: Option<ReaderTask>,
    /// The member whose data is in place, if there is one.
    pub(crate) in_place: Option<(MemberId, Holds)>,
    /// The highest pod that the database in place lists as a member.
    pub(crate) last_pod: Option<PodIndex>,
    /// Whether the table has what a reader task has reported.
    pub(crate) has_listed: bool,
    /// Whether that listing leaves out the data in place, on which an adoption may start a member.
    pub(crate) omits_in_place: bool,
    /// The export of the last report.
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
    /// Whether its executor has started, and so takes requests.
    pub(crate) is_running: bool,
    /// When it was launched, or has last reported.
    pub(crate) heard_at: Timestamp,
    pub(crate) asked_at: Option<Timestamp>,
}

impl Reader {
    /// Whether its executor takes requests.
    pub(crate) fn is_running(&self) -> bool {
        self.task.as_ref().is_some_and(|task| task.is_running)
    }
}
