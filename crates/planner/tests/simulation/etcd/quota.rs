//! Simulates the size of etcd's databases, the space quota and the NOSPACE alarm.

use etcd_launch::MemberId;

use super::Cluster;

/// The space usage and alarm state that all members share. The size of each member's database file
/// is in [`super::Member::file_bytes`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Space {
    /// The size of the old revisions. A compaction frees this space inside the files, without
    /// shrinking them.
    pub(crate) history_bytes: u64,
    pub(crate) quota_bytes: Option<u64>,
    /// The member that has raised the NOSPACE alarm, if any. The alarm stays until it is disarmed.
    pub(crate) alarm: Option<MemberId>,
}

impl Cluster {
    /// Simulates clients that overwrite keys until the history fills the quota.
    pub(crate) fn fill_quota(&mut self, quota_bytes: u64) {
        self.space.quota_bytes = Some(quota_bytes);
        self.space.history_bytes = quota_bytes;
    }

    /// Grows each database file with the data, and raises the alarm if a running member's file has
    /// reached the quota. Files never shrink by themselves.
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

    pub(crate) fn accepts_writes(&self) -> bool {
        self.leader.is_some() && self.space.alarm.is_none()
    }

    /// Returns the active alarms, formatted as in a member's status response.
    pub(crate) fn alarms(&self) -> Vec<String> {
        let alarm = self.space.alarm.iter();
        alarm
            .map(|id| format!("memberID:{} alarm:NOSPACE ", id.0))
            .collect()
    }
}
