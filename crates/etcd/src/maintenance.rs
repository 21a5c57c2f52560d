//! Compaction, defragmentation and alarms: what keeps a database below its quota, and
//! what brings it back there. Also downgrades by one minor version.
//!
//! The caller has to keep the order: compact, defragment one member after the other with
//! the leader last, check all sizes again, and only then disarm.

use std::time::Duration;

use etcd_client::{
    AlarmAction, AlarmOptions, AlarmType, CompactionOptions, DowngradeOptions,
};

use crate::EtcdError;
use crate::member::MemberClient;

/// The message of etcd 3.5 when there is no downgrade to cancel.
const NOT_ON_ITS_WAY: &str = "no inflight downgrade job";

/// Whether a member can hash its database without harm. It answers no client meanwhile. That takes about
/// a second for each gigabyte in memory, and half a minute for each that it reads from its disk. Most of
/// a member's memory may be in use for other things.
pub fn is_hashed_quickly(database_bytes: u64, memory_bytes: u64) -> bool {
    database_bytes <= memory_bytes / 4
}

impl MemberClient {
    /// Returns the free room in the member's database file to its disk. The member does
    /// not serve meanwhile. Its disk needs free room for a copy of the live data.
    ///
    /// etcd continues after `limit`, and still does not serve. So a short limit does not
    /// stop it, and only hides when it ends.
    ///
    /// # Errors
    ///
    /// [`EtcdError::TimedOut`]: the defragmentation may continue.
    /// [`EtcdError::Unreachable`].
    pub async fn defragment(&self, limit: Duration) -> Result<(), EtcdError> {
        let mut maintenance = self.client.maintenance_client();
        self.bounded("defragment", limit, maintenance.defragment())
            .await?;
        Ok(())
    }

    /// Deletes old versions of keys from before `revision` in the whole cluster. Returns when
    /// this member has removed them. The other members do so at about the same time, without a
    /// report.
    ///
    /// Watches and backups that need older revisions fail.
    ///
    /// # Errors
    ///
    /// [`EtcdError::Compacted`], [`EtcdError::FutureRevision`], [`EtcdError::NoQuorum`];
    /// see [`EtcdError::may_have_happened`]. [`EtcdError::TimedOut`] if the member needs more
    /// time.
    pub async fn compact_and_clear(
        &self,
        revision: i64,
        limit: Duration,
    ) -> Result<(), EtcdError> {
        let mut kv = self.client.kv_client();
        let options = CompactionOptions::new().with_physical();
        let compact = kv.compact(revision, Some(options));
        self.bounded("compact", limit, compact).await?;
        Ok(())
    }

    /// Asks the whole cluster to downgrade by one minor version to `minor`, such as
    /// `3.5`. From then on it works as that version, and every member converts its data.
    /// [`MemberClient::status`] shows the progress. Once all members run the older
    /// version, etcd ends the downgrade by itself.
    ///
    /// This works from 3.6 on. 3.5 has the call but does not complete it.
    ///
    /// # Errors
    ///
    /// [`EtcdError::Other`] if etcd refuses: it downgrades only by one minor version, and
    /// only once at a time. [`EtcdError::NoQuorum`], after which the downgrade may still
    /// have begun.
    pub async fn enable_downgrade(&self, minor: &str) -> Result<(), EtcdError> {
        self.ask_for_downgrade(DowngradeOptions::Enable(minor.to_owned()))
            .await
    }

    /// Cancels a downgrade. It is no error if there is none. Newer versions may report
    /// success although nothing was cancelled, so check [`MemberClient::status`].
    ///
    /// # Errors
    ///
    /// [`EtcdError::Unreachable`], [`EtcdError::TimedOut`], [`EtcdError::NoQuorum`].
    pub async fn cancel_downgrade(&self) -> Result<(), EtcdError> {
        match self.ask_for_downgrade(DowngradeOptions::Cancel).await {
            Err(EtcdError::Other { message, .. }) if message.contains(NOT_ON_ITS_WAY) => {
                Ok(())
            }
            other => other,
        }
    }

    async fn ask_for_downgrade(&self, what: DowngradeOptions) -> Result<(), EtcdError> {
        let mut maintenance = self.client.maintenance_client();
        self.change("downgrade", maintenance.downgrade(what)).await
    }

    /// The alarms of the whole cluster that this member knows: the member of each one, or 0 if
    /// etcd cannot say which it is, and the alarm's name, such as `NOSPACE`.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`], since the call needs a quorum.
    pub async fn alarms(&self) -> Result<Vec<(u64, &'static str)>, EtcdError> {
        let mut maintenance = self.client.maintenance_client();
        let ask = maintenance.alarm(AlarmAction::Get, AlarmType::None, None);
        let answer = self.bounded("alarm list", self.limits.quorum, ask).await?;
        let alarms = answer.alarms().iter();
        let mut alarms: Vec<_> = alarms
            .map(|alarm| (alarm.member_id(), alarm.alarm().as_str_name()))
            .collect();
        alarms.sort_unstable();
        Ok(alarms)
    }

    /// Clears one alarm of one member. It is no error if the alarm does not exist.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`]; see [`EtcdError::may_have_happened`].
    /// [`EtcdError::Other`] for an alarm that this release does not know.
    pub async fn disarm(&self, member_id: u64, alarm: &str) -> Result<(), EtcdError> {
        let alarm = AlarmType::from_str_name(alarm);
        let alarm = alarm.ok_or_else(|| EtcdError::Other {
            endpoint: self.endpoint().to_owned(),
            call: "disarm",
            message: "this release does not know the alarm".to_owned(),
        })?;
        let mut options = AlarmOptions::new();
        options.with_member(member_id);
        let mut maintenance = self.client.maintenance_client();
        let disarm = maintenance.alarm(AlarmAction::Deactivate, alarm, Some(options));
        self.change("disarm", disarm).await
    }
}
