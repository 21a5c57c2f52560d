//! The part of a member's probe response that procedures may use: its identity, version, database
//! size, Raft position and alarms.
//!
//! Whether the member has a leader or serves linearizable reads is left out on purpose. The probe
//! is only one of several sources on whether a member serves, and only `finding.rs` may weigh those
//! sources against each other.

use etcd_launch::{ClusterId, EtcdVersion, LogPosition, MemberId, SlotName};

use super::{alarms, answers};
use crate::model::Model;
use crate::model::observed::MemberAnswer;
use crate::model::time::Timestamp;

/// The values that a member has reported in its latest probe, which has not expired.
#[derive(Clone, Copy)]
pub(crate) struct Readings<'m> {
    /// When the probe began.
    pub(crate) at: Timestamp,
    answer: &'m MemberAnswer,
}

impl Model {
    /// Returns the values from the member's latest probe, or `None` if the member does not respond
    /// to the scheduler.
    pub(crate) fn readings(&self, pod: SlotName) -> Option<Readings<'_>> {
        let (at, answer) = answers::current_with_time(self, pod)?;
        Some(Readings { at, answer })
    }

    /// Returns the latest probe values of every member that responds to the scheduler.
    pub(crate) fn all_readings(&self) -> impl Iterator<Item = (SlotName, Readings<'_>)> {
        self.pods()
            .filter_map(|pod| Some((pod, self.readings(pod)?)))
    }

    /// Whether the member's etcd responds to the scheduler's probes. A member can respond without
    /// serving clients.
    pub(crate) fn responds(&self, pod: SlotName) -> bool {
        self.readings(pod).is_some()
    }
}

impl<'m> Readings<'m> {
    pub(crate) fn cluster_id(self) -> ClusterId {
        self.answer.cluster_id
    }

    pub(crate) fn member_id(self) -> MemberId {
        self.answer.member_id
    }

    pub(crate) fn is_learner(self) -> bool {
        self.answer.is_learner
    }

    pub(crate) fn version(self) -> &'m str {
        &self.answer.version
    }

    /// The oldest etcd minor version that can read the member's data. etcd reports this from 3.6
    /// on.
    pub(crate) fn storage_version(self) -> Option<EtcdVersion> {
        self.answer.storage_version
    }

    /// The minor version that the cluster is being downgraded to. etcd reports it from 3.6 on.
    pub(crate) fn downgrade_target(self) -> Option<EtcdVersion> {
        self.answer.downgrade_to
    }

    pub(crate) fn db_size_bytes(self) -> u64 {
        self.answer.db_size_bytes
    }

    pub(crate) fn db_size_in_use_bytes(self) -> u64 {
        self.answer.db_size_in_use_bytes
    }

    /// The position of the last Raft entry that the member knows to be committed.
    pub(crate) fn committed(self) -> LogPosition {
        LogPosition {
            term: self.answer.raft_term,
            index: self.answer.raft_index,
        }
    }

    pub(crate) fn applied_index(self) -> u64 {
        self.answer.raft_applied_index
    }

    /// Whether etcd has raised the CORRUPT alarm for this member.
    pub(crate) fn is_corrupt(self) -> bool {
        alarms::is_corrupt(self.answer)
    }
}
