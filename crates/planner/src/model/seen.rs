//! What was last seen of one seat. It is kept by reservation, whatever the seat is called.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use etcd_launch::PodIndex;
use etcd_launch::health::HealthReport;
use etcd_launch::volume_jobs::VolumeReport;

use crate::model::Model;
use crate::model::observed::{
    CertificatesSeen, DiskRoom, LearnerProgress, Probe, TaskSeen, Trial,
};
use crate::model::record::Reached;
use crate::model::time::Timestamp;

/// The observations of one seat.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// The newest status of its task.
    pub task: Option<TaskSeen>,
    /// The newest answer, or silence, of its etcd.
    pub probe: Option<Probe>,
    /// Since when etcd has answered without a break.
    pub answering_since: Option<Timestamp>,
    /// Since when the member has been a healthy voter. On a busy machine some answers come too
    /// late, which is no break.
    pub healthy_since: Option<Timestamp>,
    /// Since when etcd has not answered.
    pub silent_since: Option<Timestamp>,
    /// How far the log has come. The record is not written anew for every entry.
    pub reached: Option<Reached>,
    /// How many bytes of the database file are in use, and since when.
    pub in_use: Option<(u64, Timestamp)>,
    /// How far a learner has come, and since when no further.
    pub learner: Option<LearnerProgress>,
    /// Why Mesos did not make the reservation or the volume.
    pub failed_operation: Option<String>,
    /// The trial of the target's recipe.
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
}

impl Model {
    /// What was seen of the seat with this name.
    pub fn seen(&self, name: PodIndex) -> &Seen {
        static NOTHING: LazyLock<Seen> = LazyLock::new(Seen::default);
        let id = self.record.reservation_of(name);
        id.and_then(|id| self.observed.seats.get(id))
            .unwrap_or(&NOTHING)
    }

    /// The same, mutable. Nothing can be seen of a seat without a reservation.
    pub fn seen_mut(&mut self, name: PodIndex) -> Option<&mut Seen> {
        let id = self.record.reservation_of(name)?;
        Some(self.observed.seats.entry(id.clone()).or_default())
    }

    /// Notes something of a seat.
    pub fn see(&mut self, name: PodIndex, note: impl FnOnce(&mut Seen)) {
        self.seen_mut(name).map(note);
    }

    /// One observation of all seats, by their names.
    pub fn seen_of_all<T>(
        &self,
        of: impl Fn(&Seen) -> Option<T>,
    ) -> BTreeMap<PodIndex, T> {
        let names = self.record.seats.names();
        names
            .filter_map(|name| Some((name, of(self.seen(name))?)))
            .collect()
    }
}
