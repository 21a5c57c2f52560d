//! The table of all requests that the scheduler sends to members, with each request's side effects,
//! safe etcd versions and cost.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_admin::member::KvHash;
use etcd_admin::watching::{AuthStatus, Watch};
use etcd_admin::{EtcdError, Member, MemberStatus, SnapshotStream};
use etcd_keys::report::KeyRemark;
use etcd_keys::restoring::Write;
use etcd_launch::verification::Content;

use self::Access::{Change, Commit, Read};
use self::Cost::{Constant, Grows, GrowsInPlan};
use super::Connection;
use super::versions::{self, SafetyCheck, always};
use crate::adapters::members::breaker::Request::{self, CatchUp, Hash, Snapshot};
use crate::adapters::members::breaker::RequestPermit;

/// The side effects of a request. Only the scheduler that holds the leader lock may send anything
/// but a `Read`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    /// The request changes the member, but commits no Raft entry of its own.
    Change,
    /// The request commits a Raft entry, which every member applies, including members that are
    /// currently down.
    Commit,
}

/// What a request costs the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cost {
    Constant,
    /// The cost grows with the data, so the circuit breaker suspends this kind of request after it
    /// has killed a member.
    Grows(Request),
    /// The cost grows with the data, but the circuit breaker is not needed: the request is a step
    /// of a plan that stops at the first member that fails.
    GrowsInPlan,
}

/// The properties of a request that decide whether it may be sent. It is one row of the `requests!`
/// table.
#[derive(Clone, Copy)]
pub(super) struct RequestRule {
    pub(super) access: Access,
    pub(super) safety: SafetyCheck,
    pub(super) cost: Cost,
}

const fn rule(access: Access, safety: SafetyCheck, cost: Cost) -> RequestRule {
    RequestRule {
        access,
        safety,
        cost,
    }
}

/// Declares a method of [`Connection`] for each row of the table. The methods are documented on
/// [`etcd_admin::MemberClient`].
macro_rules! requests {
    ($($access:ident, $safety:path, $cost:expr => $name:ident($($argument:ident: $Type:ty),*) -> $Answer:ty;)+) => {
        impl Connection {
            $(pub(crate) async fn $name(&self, $($argument: $Type),*) -> Result<$Answer, EtcdError> {
                self.send(rule($access, $safety, $cost), self.etcd.$name($($argument),*)).await
            })+
        }
    };
}

requests! {
    Read,   always,                    Constant    => status() -> MemberStatus;
    Read,   always,                    Constant    => linearizable_read() -> i64;
    Read,   always,                    Constant    => serves() -> ();
    Read,   always,                    Constant    => members() -> Vec<Member>;
    Read,   always,                    Constant    => members_as_this_one_knows() -> Vec<Member>;
    Read,   always,                    Constant    => check_not_compacted(revision: i64) -> ();
    Read,   always,                    Constant    => granted_ttl(lease: i64) -> Option<i64>;
    Read,   always,                    Constant    => lease_ids() -> BTreeSet<i64>;
    Read,   always,                    Constant    => are_keys_leased(keys: &[(Vec<u8>, i64)]) -> bool;
    Read,   always,                    Grows(Hash) => hash_kv(revision: i64) -> KvHash;
    Read,   always,                    Grows(Hash) => count_keys(revision: i64) -> u64;
    Read,   always,                    Grows(Hash) => content(revision: i64) -> Content;

    // The next five requests look like reads, but each commits a Raft entry.
    Commit, versions::for_alarm_list,  Constant    => alarms() -> Vec<(u64, &'static str)>;
    Commit, versions::for_auth_status, Constant    => auth_status() -> AuthStatus;
    Commit, always,                    Constant    => users() -> Vec<(String, bool)>;
    Commit, always,                    Constant    => requires_login() -> bool;
    Commit, versions::for_login,       Constant    => refuses_root_password(password: &str) -> bool;

    Commit, always,                    Constant    => add_learner(peer_url: &str) -> Member;
    Commit, always,                    Constant    => promote(member_id: u64) -> ();
    Commit, always,                    Constant    => remove(member_id: u64) -> ();
    Commit, always,                    Constant    => update_peer_urls(member_id: u64, peer_urls: &[String]) -> ();
    Change, always,                    Constant    => move_leader(member_id: u64) -> ();

    Commit, versions::for_password,    Constant    => enable_authentication(password: Option<&str>) -> ();
    Commit, always,                    Constant    => disable_authentication() -> ();
    Commit, always,                    Constant    => enable_downgrade(minor: &str) -> ();
    Commit, always,                    Constant    => cancel_downgrade() -> ();
    Commit, always,                    Constant    => disarm(member_id: u64, alarm: &str) -> ();
    Commit, always,                    Constant    => grant_lease(seconds: i64) -> i64;
    Commit, always,                    Constant    => write_if_unchanged(writes: &[Write]) -> Result<(), KeyRemark>;

    Commit, always,                    GrowsInPlan => compact_and_clear(revision: i64, limit: Duration) -> ();
    Change, versions::for_defragment,  GrowsInPlan => defragment(limit: Duration) -> ();
}

const SNAPSHOT_RULE: RequestRule = rule(Read, always, Grows(Snapshot));
const WATCH_RULE: RequestRule = rule(Read, always, Grows(CatchUp));
pub(super) const V2_PUT_RULE: RequestRule = rule(Commit, always, Constant);

/// Streaming requests. A stream outlives the call that opens it, so the caller must report on the
/// returned `Permit` when the expensive part has succeeded.
impl Connection {
    pub(crate) async fn snapshot(
        &self,
    ) -> Result<(SnapshotStream, RequestPermit), EtcdError> {
        let permit = self.admit(SNAPSHOT_RULE, None).await?;
        Ok((self.etcd.snapshot().await?, permit))
    }

    /// Watches all keys from `start_revision`. The member loads all changes since that revision
    /// into its memory, and `backlog_bytes` is their size.
    pub(crate) async fn watch(
        &self,
        start_revision: i64,
        backlog_bytes: u64,
        max_response_bytes: usize,
    ) -> Result<(Watch, RequestPermit), EtcdError> {
        let permit = self.admit(WATCH_RULE, Some(backlog_bytes)).await?;
        Ok((
            self.etcd.watch_bounded(start_revision, max_response_bytes),
            permit,
        ))
    }
}
