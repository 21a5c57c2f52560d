//! The in-memory health history of each member. Only `health/history.rs` writes it.

#[cfg(feature = "test-support")]
mod test_support;

use std::collections::BTreeMap;

use etcd_launch::{MemberId, PodGeneration, SlotName};

use crate::model::Model;
use crate::model::evidence::ClientCheckError;
use crate::model::interruptions::Interruptions;
use crate::model::observed::{MemberAnswer, Probe};
use crate::model::seen::{Restarts, SlotObservations};
use crate::model::time::{Stopwatch, Timestamp};

/// The latest probe of the member on one reservation, and since when that member has been
/// answering, healthy or silent.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProbeHistory {
    pub(crate) last: Option<Probe>,
    pub(crate) answering_since: Option<Timestamp>,
    pub(crate) healthy_since: Option<Timestamp>,
    pub(crate) silent_since: Option<Timestamp>,
    pub(crate) has_seen_break: bool,
}

impl SlotObservations {
    /// Returns the latest probe of the slot's etcd, whether it succeeded or failed.
    ///
    /// A probe alone does not establish whether a member serves, so layers other than `health/` use
    /// `Assessment::finding` or `Model::readings`.
    pub(crate) fn last_probe(&self) -> Option<&Probe> {
        self.probes.last.as_ref()
    }

    /// Whether this scheduler has seen any break in the answers: a failed probe, or the end of etcd.
    pub(crate) fn has_seen_break(&self) -> bool {
        self.probes.has_seen_break
    }

    /// Since when etcd has answered every probe.
    pub fn answering_since(&self) -> Option<Timestamp> {
        self.probes.answering_since
    }

    /// Since when the member has been a healthy voter. A briefly missed probe does not reset this
    /// time, since some answers arrive too late on a busy machine.
    pub fn healthy_since(&self) -> Option<Timestamp> {
        self.probes.healthy_since
    }

    /// Since when etcd has not answered any probe.
    pub fn silent_since(&self) -> Option<Timestamp> {
        self.probes.silent_since
    }
}

/// The health history of one member: what the scheduler remembers in addition to the latest
/// observations.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberHistory {
    /// The member that this history belongs to.
    pub(crate) member_id: Option<MemberId>,
    pub(crate) unavailable_since: Option<Timestamp>,
    /// When the member's unavailability was last explained by planned work, or by a pause of the
    /// scheduler.
    pub(crate) last_explained_at: Option<Timestamp>,
    /// The generation of the last launch in which the member has served.
    pub(crate) last_served_generation: Option<PodGeneration>,
    /// When the member last made progress while starting.
    pub(crate) progress_at: Option<Timestamp>,
    /// Since when the scheduler has been stopping the member's task.
    pub(crate) stopping_since: Option<Timestamp>,
    /// Since when the member has been behind without applying any Raft entry.
    pub(crate) stalled_since: Option<Timestamp>,
    pub(crate) client_check_passed_at: Option<Timestamp>,
    /// The error of the latest client check. `None` if that check passed, or there was none.
    pub(crate) client_check_error: Option<ClientCheckError>,
    pub(crate) restarts: Restarts,
    /// When the member's executor last announced a deliberate restart of etcd. A later crash clears
    /// this.
    pub(crate) restart_announced_at: Option<Timestamp>,
    pub(crate) interruptions: Interruptions,
    /// The last Raft term in which the member, in its current task, knew a leader.
    pub(crate) term: Option<u64>,
    /// Whether the latest probe was answered by a member of another cluster.
    pub(crate) other_cluster_answers: bool,
    /// Whether the member list in the member's latest answer differs from the list in its previous
    /// answer.
    pub(crate) has_member_list_changed: bool,
    /// The time of the last planner pass in which Mesos reported the member's agent as unreachable.
    pub(crate) unreachable_at: Option<Timestamp>,
    /// The periods in which Mesos could not reach the agent of the member's current task.
    pub(crate) agent_losses: Interruptions,
    /// The part of the member's downtime that counts towards `service.replace_after`.
    pub(crate) counted_downtime: Stopwatch,
}

impl MemberHistory {
    /// Since when the member has not been seen to serve.
    pub(crate) fn unavailable_since(&self) -> Option<Timestamp> {
        self.unavailable_since
    }
}

impl Model {
    /// Returns each pod's latest probe, for the state that is published to the API. No decision may
    /// be based on these probes.
    pub fn probes_to_publish(&self) -> BTreeMap<SlotName, Probe> {
        self.seen_by_slot(|seen| seen.last_probe().cloned())
    }

    /// Returns each member's response to its latest probe, however old. Use these only for
    /// warnings, never for a decision.
    pub(crate) fn last_answers(&self) -> impl Iterator<Item = (SlotName, &MemberAnswer)> {
        self.pods().filter_map(|pod| {
            Some((pod, self.seen(pod).last_probe()?.answer.as_ref().ok()?))
        })
    }

    pub(crate) fn history(&self, pod: SlotName) -> &MemberHistory {
        &self.seen(pod).history
    }

    /// Returns the history of the pod's member, after resetting it if the slot has a new member.
    /// `None` for a pod without a reservation.
    pub(crate) fn history_mut(&mut self, pod: SlotName) -> Option<&mut MemberHistory> {
        let member_id = self.state.slots().get(pod)?.membership().member_id();
        let history = &mut self.seen_mut(pod)?.history;
        // A former member is stopped before its successor is added, so everything recorded from
        // here on is about the new member.
        if member_id.is_some() && history.member_id != member_id {
            *history = MemberHistory {
                member_id,
                ..MemberHistory::default()
            };
        }
        Some(history)
    }
}
