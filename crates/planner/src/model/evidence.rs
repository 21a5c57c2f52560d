//! When each source last proved something, and what has happened to each member since the scheduler's start.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::LazyLock;

use etcd_launch::fault::Fault;
use etcd_launch::{MemberId, PodGeneration, PodIndex};

use super::interruptions::Interruptions;
use super::retries::Retries;
use super::revisions::RevisionLog;
use super::waits::Waits;
use crate::model::Model;
use crate::model::offer::{AgentId, ReservationId};
use crate::model::time::{Stopwatch, Timestamp};

/// Why a new client could not use a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientCheckError {
    /// The member's certificate leads only to a CA that has expired.
    CaExpired,
    /// Any other error, as the client got it.
    Failed(String),
    /// A read has succeeded, but only after this long.
    Stalled(std::time::Duration),
}

/// etcd's authentication, as it was read back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AuthState {
    /// Any client may do anything.
    Disabled,
    /// `root` has the configured password, if there is one.
    Enabled,
    /// It is enabled, and etcd refuses the configured password of `root`.
    RootPasswordDiffers,
}

/// It is lost with the scheduler, like all observations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Evidence {
    pub(crate) members: BTreeMap<ReservationId, MemberHistory>,
    /// Pods that have not served since a fault. By name, since a successor has another reservation.
    pub(crate) failed_pods: BTreeSet<PodIndex>,
    /// When the last event of the subscription came.
    pub(crate) master_heard_at: Option<Timestamp>,
    /// The newest reading since the scheduler's last change.
    pub(crate) authentication: Option<AuthState>,
    /// When that change ended.
    pub(crate) authentication_changed_at: Timestamp,
    pub(crate) revision: Option<RevisionSeen>,
    pub(crate) revisions: RevisionLog,
    /// When a member was last seen to be added or removed.
    pub(crate) members_changed_at: Timestamp,
    pub(crate) leader_moved_at: Option<Timestamp>,
    pub(crate) retries: Retries,
    pub(crate) waits: Waits,
    pub(crate) host: HostHistory,
    /// When the master was last asked for its agents, and those that it only remembers.
    pub(crate) recovered_agents: Option<(Timestamp, BTreeSet<AgentId>)>,
}

/// What has kept the scheduler itself from observing the members.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostHistory {
    /// The last pause, and those shortly before it.
    pub(crate) pauses: Vec<Range<Timestamp>>,
    /// When a connection has last failed for lack of a local resource, and why.
    pub(crate) error: Option<(Timestamp, String)>,
}

impl HostHistory {
    /// The end of the last pause. Without one, the earliest possible time.
    pub(crate) fn resumed_at(&self) -> Timestamp {
        self.pauses
            .last()
            .map(|pause| pause.end)
            .unwrap_or_default()
    }
}

/// The revision of the key space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RevisionSeen {
    pub(crate) revision: i64,
    pub(crate) first_read_at: Timestamp,
    pub(crate) last_read_at: Timestamp,
}

/// What is known of one member beyond its newest observations.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberHistory {
    /// The member that this is about.
    pub(crate) member_id: Option<MemberId>,
    /// Since when it has not been seen to serve.
    pub(crate) unavailable_since: Option<Timestamp>,
    /// When planned work last explained that.
    pub(crate) excused_at: Option<Timestamp>,
    /// The last launch in which it has served.
    pub(crate) served_in: Option<PodGeneration>,
    /// When its start last made progress.
    pub(crate) progress_at: Option<Timestamp>,
    /// Since when its task is told to stop.
    pub(crate) stopping_since: Option<Timestamp>,
    /// Since when it is behind, and has applied nothing.
    pub(crate) stalled_since: Option<Timestamp>,
    pub(crate) client_check_passed_at: Option<Timestamp>,
    /// Of the newest check.
    pub(crate) client_check_error: Option<ClientCheckError>,
    pub(crate) restarts: Restarts,
    /// Of the task's end that is applied next.
    pub(crate) fault: Option<Fault>,
    pub(crate) interruptions: Interruptions,
    /// The last term in which its current task had a leader.
    pub(crate) term: Option<u64>,
    /// Whether the newest probe has reached another cluster.
    pub(crate) other_cluster_answers: bool,
    /// Whether the member list in its newest answer differs from that in the one before.
    pub(crate) has_new_list: bool,
    /// The last pass in which Mesos did not reach its agent.
    pub(crate) unreachable_at: Option<Timestamp>,
    /// The times in which Mesos did not reach the agent of its current task.
    pub(crate) agent_losses: Interruptions,
    /// The part of its downtime that counts for `service.replace_after`.
    pub(crate) counted_downtime: Stopwatch,
}

/// The unplanned restarts of a member that this scheduler has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restarts {
    /// How many.
    pub count: u32,
    /// When the last one began.
    pub last_at: Option<Timestamp>,
    /// How many have followed each other closely, up to the last one.
    pub(crate) in_series: u32,
    /// How etcd or its task ended that time.
    pub(crate) last_reason: String,
}

impl Model {
    /// The unplanned restarts of a pod's member.
    #[must_use]
    pub fn restarts(&self, pod: PodIndex) -> &Restarts {
        &self.history(pod).restarts
    }

    pub(crate) fn history(&self, pod: PodIndex) -> &MemberHistory {
        static NOTHING: LazyLock<MemberHistory> = LazyLock::new(MemberHistory::default);
        let id = self.record.reservation_of(pod);
        id.and_then(|id| self.evidence.members.get(id))
            .unwrap_or(&NOTHING)
    }

    /// `None` for a pod without a reservation.
    pub(crate) fn history_mut(&mut self, pod: PodIndex) -> Option<&mut MemberHistory> {
        let seat = self.record.seats.get(pod)?;
        let id = &seat.placement.as_ref()?.reservation_id;
        let evidence = self.evidence.members.entry(id.clone()).or_default();
        let member_id = seat.membership.member_id();
        // A member that has left is stopped before its successor is added.
        if member_id.is_some() && evidence.member_id != member_id {
            *evidence = MemberHistory {
                member_id,
                ..MemberHistory::default()
            };
        }
        Some(evidence)
    }
}
