//! Shuts out clients for a moment, so that a copy of the data has every write.

use etcd_client::{AlarmAction, AlarmOptions, AlarmType};

use crate::EtcdError;
use crate::member::MemberClient;

/// No member has this id: it is the word "restore".
pub const HOLDS_WRITES: u64 = 0x0072_6573_746f_7265;

impl MemberClient {
    /// Has the whole cluster refuse writes, and returns the newest revision. Reads and snapshots go
    /// on. All writes with an answer are older.
    ///
    /// etcd refuses writes while it has the alarm CORRUPT. It is raised for a member that does not
    /// exist, and etcd takes it in between two writes. [`MemberClient::disarm`] lets clients write
    /// again. The alarm is part of the data, also of that in a snapshot.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoQuorum`]; see [`EtcdError::may_have_happened`].
    #[deprecated(
        note = "a restore saves the current data after the members have stopped"
    )]
    pub async fn hold_writes(&self) -> Result<i64, EtcdError> {
        let mut maintenance = self.client.maintenance_client();
        let mut options = AlarmOptions::new();
        options.with_member(HOLDS_WRITES);
        let raise =
            maintenance.alarm(AlarmAction::Activate, AlarmType::Corrupt, Some(options));
        self.change("alarm activate", raise).await?;
        self.linearizable_read().await
    }
}
