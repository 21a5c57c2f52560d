//! What procedures may know of a member's answer to a probe: its identity, version, size, position and alarms.
//!
//! Whether the member has a leader or confirms reads is left out on purpose. That is one witness' word on whether it
//! serves, and `finding.rs` alone weighs those.

use etcd_launch::{ClusterId, EtcdVersion, LogPosition, MemberId, SlotName};

use super::{alarms, answers};
use crate::model::Model;
use crate::model::observed::MemberAnswer;
use crate::model::time::Timestamp;

/// The readings of a probe that has not expired.
#[derive(Clone, Copy)]
pub(crate) struct Readings<'m> {
    /// When the probe began.
    pub(crate) at: Timestamp,
    answer: &'m MemberAnswer,
}

impl Model {
    /// `None` if the member does not respond to the scheduler.
    pub(crate) fn readings(&self, pod: SlotName) -> Option<Readings<'_>> {
        let (at, answer) = answers::current_with_time(self, pod)?;
        Some(Readings { at, answer })
    }

    /// Those of all members that respond.
    pub(crate) fn all_readings(&self) -> impl Iterator<Item = (SlotName, Readings<'_>)> {
        self.pods()
            .filter_map(|pod| Some((pod, self.readings(pod)?)))
    }

    /// Whether the member's etcd responds to the scheduler. It need not serve for that.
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

    /// The oldest minor version that could read its data. etcd reports it from 3.6 on.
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

    /// The last entry that it knows to be committed.
    pub(crate) fn committed(self) -> LogPosition {
        LogPosition {
            term: self.answer.raft_term,
            index: self.answer.raft_index,
        }
    }

    pub(crate) fn applied_index(self) -> u64 {
        self.answer.raft_applied_index
    }

    /// Whether etcd has raised the alarm CORRUPT for it.
    pub(crate) fn is_corrupt(self) -> bool {
        alarms::is_corrupt(self.answer)
    }
}
