//! The size of the databases, and the alarm NOSPACE.

use etcd_launch::MemberId;

use super::Cluster;

/// What is the same on all members. The size of each file is in [`super::Member::file_bytes`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Space {
    /// Old revisions, which a compaction frees within the files.
    pub(crate) history_bytes: u64,
    pub(crate) quota_bytes: Option<u64>,
    /// The member that has raised the alarm. It stays until it is disarmed.
    pub(crate) alarm: Option<MemberId>,
}

impl Cluster {
    /// Clients overwrite keys until the history fills the quota.
    pub(crate) fn fill(&mut self, quota_bytes: u64) {
        self.space.quota_bytes = Some(quota_bytes);
        self.space.history_bytes = quota_bytes;
    }

    /// Files grow with the data and never shrink by themselves. A write raises the alarm on a full one.
    pub(super) fn check_quota(&mut self) {
        for (id, member) in &mut self.members {
            member.file_bytes = member.file_bytes.max(self.space.history_bytes);
            if member.running.is_some()
                && self
                    .space
                    .quota_bytes
                    .is_some_and(|quota| member.file_bytes >= quota)
            {
                self.space.alarm.get_or_insert(*id);
            }
        }
    }

    pub(crate) fn takes_writes(&self) -> bool {
        self.leader.is_some() && self.space.alarm.is_none()
    }

    /// As in a member's status.
    pub(crate) fn alarms(&self) -> Vec<String> {
        let alarm = self.space.alarm.iter();
        alarm
            .map(|id| format!("memberID:{} alarm:NOSPACE ", id.0))
            .collect()
    }
}
