//! The latest observations of each slot. They are keyed by reservation, so they are kept when the
//! slot's name changes.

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
use crate::model::state::WalHighWaterMark;
use crate::model::time::Timestamp;

/// The latest observations of one slot: its task, its executor's reports and its etcd's probes.
#[derive(Clone, Debug, Default)]
pub struct SlotObservations {
    /// The latest Mesos status of the slot's task.
    pub task: Option<TaskSeen>,
    pub(crate) probes: ProbeHistory,
    /// The latest known position of the member's WAL. It is kept in memory, because the persisted
    /// state is not rewritten for every Raft entry.
    pub wal_high_water_mark: Option<WalHighWaterMark>,
    /// How many bytes of the database file are in use, and since when that number has been
    /// unchanged.
    pub db_bytes_in_use: Option<(u64, Timestamp)>,
    /// How far a learner has caught up, and when it last made progress.
    pub learner: Option<LearnerProgress>,
    /// Why Mesos failed to create the reservation or the volume.
    pub failed_operation: Option<String>,
    /// The trial of the target's launch configuration, in which the executor runs a second etcd
    /// with empty data.
    pub trial: Option<Trial>,
    /// The executor's latest report of disk usage and free space.
    pub disk_space_report: Option<DiskRoom>,
    /// The executor's latest report of peer links and data files, with its time of arrival.
    pub health_report: Option<(Timestamp, HealthReport)>,
    /// The executor's latest report of the jobs on its volume, with its time of arrival.
    pub volume_report: Option<(Timestamp, VolumeReport)>,
    /// When the scheduler last sent the executor the jobs to run on its volume.
    pub jobs_requested_at: Option<Timestamp>,
    /// The certificates that the member uses.
    pub certificates: Option<CertificatesSeen>,
    /// When the scheduler last asked the executor to renew its certificates.
    pub renewal_requested_at: Option<Timestamp>,
    /// Why the scheduler refuses to issue certificates to this member.
    pub certificate_refusal: Option<String>,
    /// When the scheduler last asked the member to transfer its leadership.
    pub leader_transfer_requested_at: Option<Timestamp>,
    /// When the scheduler asked the task to drain from the load balancers before its stop.
    pub drain_requested_at: Option<Timestamp>,
    /// The member's health history. Unlike the other fields, it is reset when the reservation gets
    /// a new member.
    pub(crate) history: MemberHistory,
}

impl Model {
    /// Returns the latest observations of the named slot. They are empty if the slot has no
    /// reservation or was never observed.
    pub fn seen(&self, name: SlotName) -> &SlotObservations {
        static EMPTY: LazyLock<SlotObservations> =
            LazyLock::new(SlotObservations::default);
        let id = self.state.reservation_of(name);
        id.and_then(|id| self.observed.slots.get(id))
            .unwrap_or(&EMPTY)
    }

    /// Returns the observations of the named slot for updating, or `None` if the slot has no
    /// reservation.
    pub fn seen_mut(&mut self, name: SlotName) -> Option<&mut SlotObservations> {
        let id = self.state.reservation_of(name)?;
        Some(self.observed.slots.entry(id.clone()).or_default())
    }

    /// Updates the observations of the named slot with a closure. Does nothing if the slot has no
    /// reservation.
    pub fn update_seen(
        &mut self,
        name: SlotName,
        update: impl FnOnce(&mut SlotObservations),
    ) {
        self.seen_mut(name).map(update);
    }

    /// Extracts one value from the observations of each slot, and returns the values by slot name.
    /// Slots for which `extract` returns `None` are left out.
    pub fn seen_by_slot<T>(
        &self,
        extract: impl Fn(&SlotObservations) -> Option<T>,
    ) -> BTreeMap<SlotName, T> {
        let names = self.state.slots().names();
        names
            .filter_map(|name| Some((name, extract(self.seen(name))?)))
            .collect()
    }
}

/// The unplanned restarts of a member that this scheduler has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restarts {
    pub count: u32,
    /// When the last restart began.
    pub last_at: Option<Timestamp>,
    /// The number of crashes in the latest crash series, in which each follows the previous one
    /// closely.
    pub(crate) crashes_in_series: u32,
    /// Why etcd or its task ended before the last restart.
    pub(crate) last_reason: String,
}

impl Model {
    #[must_use]
    pub fn restarts(&self, pod: SlotName) -> &Restarts {
        &self.history(pod).restarts
    }
}
