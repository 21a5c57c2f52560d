//! What was last seen of one slot. It is kept by reservation, whatever the slot is called.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use etcd_launch::SlotName;
use etcd_launch::health::HealthReport;
use etcd_launch::volume_jobs::VolumeReport;

use crate::model::Model;
use crate::model::history::{MemberHistory, ProbeHistory};
use crate::model::observed::{
    CertificatesSeen, DiskRoom, LearnerProgress, TaskSeen, Trial,
};
use crate::model::state::Reached;
use crate::model::time::Timestamp;

/// The observations of one slot.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// The newest status of its task.
    pub task: Option<TaskSeen>,
    /// The answers of its etcd.
    pub(crate) probes: ProbeHistory,
    /// How far the log has come. The state is not written anew for every entry.
    pub reached: Option<Reached>,
    /// How many bytes of the database file are in use, and since when.
    pub in_use: Option<(u64, Timestamp)>,
    /// How far a learner has come, and since when no further.
    pub learner: Option<LearnerProgress>,
    /// Why Mesos did not make the reservation or the volume.
    pub failed_operation: Option<String>,
    /// The trial of the target's launch configuration.
    pub trial: Option<Trial>,
    /// What the executor last told of the disk.
    pub disk_room: Option<DiskRoom>,
    /// The executor's newest report of peer links and files, and when it came.
    pub health: Option<(Timestamp, HealthReport)>,
    /// The executor's newest report of the jobs on its volume, and when it came.
    pub volume: Option<(Timestamp, VolumeReport)>,
    /// When it was last sent those jobs.
    pub volume_asked: Option<Timestamp>,
    /// The certificates that the member uses.
    pub certificates: Option<CertificatesSeen>,
    /// When the executor was last told to get new ones.
    pub renewal_asked: Option<Timestamp>,
    /// Why the scheduler gives it none.
    pub certificates_refused: Option<String>,
    /// When the member was last told to hand over the leadership.
    pub leader_move: Option<Timestamp>,
    /// When the task was told to leave load balancers before its stop.
    pub drained: Option<Timestamp>,
    /// Unlike the other fields, the history is reset when the reservation gets another member.
    pub(crate) history: MemberHistory,
}

impl Model {
    /// What was seen of the slot with this name.
    pub fn seen(&self, name: SlotName) -> &Seen {
        static NOTHING: LazyLock<Seen> = LazyLock::new(Seen::default);
        let id = self.state.reservation_of(name);
        id.and_then(|id| self.observed.slots.get(id))
            .unwrap_or(&NOTHING)
    }

    /// The same, mutable. Nothing can be seen of a slot without a reservation.
    pub fn seen_mut(&mut self, name: SlotName) -> Option<&mut Seen> {
        let id = self.state.reservation_of(name)?;
        Some(self.observed.slots.entry(id.clone()).or_default())
    }

    /// Notes something of a slot.
    pub fn see(&mut self, name: SlotName, note: impl FnOnce(&mut Seen)) {
        self.seen_mut(name).map(note);
    }

    /// One observation of all slots, by their names.
    pub fn seen_of_all<T>(
        &self,
        of: impl Fn(&Seen) -> Option<T>,
    ) -> BTreeMap<SlotName, T> {
        let names = self.state.slots().names();
        names
            .filter_map(|name| Some((name, of(self.seen(name))?)))
            .collect()
    }
}

/// The unplanned restarts of a member that this scheduler has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restarts {
    /// How many.
    pub count: u32,
    /// When the last one began.
    pub last_at: Option<Timestamp>,
    /// How many have followed each other closely, up to the last one.
    pub(crate) in_series: u32,
    /// How etcd or its task ended that time.
    pub(crate) last_reason: String,
}

impl Model {
    /// The unplanned restarts of a pod's member.
    #[must_use]
    pub fn restarts(&self, pod: SlotName) -> &Restarts {
        &self.history(pod).restarts
    }
}
