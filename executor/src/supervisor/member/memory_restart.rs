//! Restarts etcd if the Raft entries that it keeps in memory would soon exhaust the container's
//! memory.

use std::time::Duration;

use etcd_admin::EtcdError;
use etcd_admin::member::{Member as Listed, MemberClient};

use super::{LIMITS, Member};
use crate::process::log_in_memory::{
    EntryLimits, wait_for_imminent_oom_kill, wait_for_restart_slot,
    wait_until_log_fills_memory,
};
use crate::supervisor::reporter::Reporter;

/// The grace period for stopping etcd when an OOM kill is imminent. It is long enough to transfer
/// the leadership, but no longer, because Raft entries keep arriving while etcd stops.
const GRACE_BEFORE_OOM_KILL: Duration = Duration::from_secs(1);

impl<R: Reporter> Member<'_, R> {
    /// Waits until etcd must be restarted to keep fewer Raft entries in memory. Returns the grace
    /// period for stopping etcd.
    ///
    /// All members replicate the same entries, so they all need a restart at about the same time.
    /// To keep the quorum, each member waits for its own time slot. A member restarts outside its
    /// time slot only if the kernel is about to kill it for lack of memory.
    pub(super) async fn wait_until_memory_requires_restart(
        &self,
        entry_limits: EntryLimits,
        client: &MemberClient,
    ) -> Duration {
        let in_time_slot = async {
            let why = tokio::select! {
                () = entry_limits.wait_until_limit_is_too_high(self.data(), self.version, &self.spec.tuning) => {
                    "clients write large values; starting etcd again with fewer entries in memory"
                }
                () = wait_until_log_fills_memory(self.data()) => {
                    "the raft log fills the memory; starting etcd again while the others serve"
                }
            };
            while !self.may_stop_in_next_time_slot(client).await {
                self.reporter.end_drain();
            }
            why
        };
        let announce = |why| {
            tracing::warn!("{why}");
            self.reporter.restarts(why);
            self.reporter.end_drain();
        };
        tokio::select! {
            why = in_time_slot => {
                announce(why);
                self.default_grace()
            }
            () = wait_for_imminent_oom_kill(self.data()) => {
                announce("the raft log fills the memory; starting etcd again before the kernel kills it");
                GRACE_BEFORE_OOM_KILL
            }
        }
    }

    /// Waits for this member's next time slot for a restart, and drains the member from load
    /// balancers. Returns whether all members served requests both before and after the wait, so
    /// that this member may stop.
    async fn may_stop_in_next_time_slot(&self, client: &MemberClient) -> bool {
        let members = client.members().await.unwrap_or_default();
        let has_lower_id = |it: &&Listed| it.id < self.spec.identity.member_id.0;
        let all_served =
            !members.is_empty() && self.check_all_serve(&members).await.is_ok();
        wait_for_restart_slot(members.iter().filter(has_lower_id).count(), members.len())
            .await;
        if all_served && self.reporter.drain() {
            tokio::time::sleep(etcd_launch::DRAIN_TIME).await;
        }
        all_served && self.check_all_serve(&members).await.is_ok()
    }

    async fn check_all_serve(&self, members: &[Listed]) -> Result<(), EtcdError> {
        let tls = self.tls_files();
        for url in members
            .iter()
            .filter_map(|member| member.client_urls.first())
        {
            let client = MemberClient::connect_with(url, tls.as_ref(), LIMITS).await?;
            client.serves().await?;
        }
        Ok(())
    }
}
