//! What the model remembers of each member. Only `health/history.rs` writes it.

#[cfg(feature = "test-support")]
mod test_support;

use std::collections::BTreeMap;

use etcd_launch::{MemberId, PodGeneration, SlotName};

use crate::model::Model;
use crate::model::evidence::ClientCheckError;
use crate::model::interruptions::Interruptions;
use crate::model::observed::{MemberAnswer, Probe};
use crate::model::seen::{Restarts, Seen};
use crate::model::time::{Stopwatch, Timestamp};

/// What the probes of one reservation have shown.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProbeHistory {
    pub(crate) last: Option<Probe>,
    pub(crate) answering_since: Option<Timestamp>,
    pub(crate) healthy_since: Option<Timestamp>,
    pub(crate) silent_since: Option<Timestamp>,
}

impl Seen {
    /// The newest answer, or silence, of its etcd. One witness does not say whether a member serves, so layers other than
    /// `health/` use `Assessment::finding` or `Model::readings`.
    pub(crate) fn last_probe(&self) -> Option<&Probe> {
        self.probes.last.as_ref()
    }

    /// Since when etcd has answered without a break.
    pub fn answering_since(&self) -> Option<Timestamp> {
        self.probes.answering_since
    }

    /// Since when the member has been a healthy voter. On a busy machine some answers come too late, which is no break.
    pub fn healthy_since(&self) -> Option<Timestamp> {
        self.probes.healthy_since
    }

    /// Since when etcd has not answered.
    pub fn silent_since(&self) -> Option<Timestamp> {
        self.probes.silent_since
    }
}

/// What is known of one member beyond its newest observations.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberHistory {
    /// The member that this is about.
    pub(crate) member_id: Option<MemberId>,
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
    /// When its executor last announced a restart of etcd. A crash since then clears it.
    pub(crate) restart_announced_at: Option<Timestamp>,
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

impl MemberHistory {
    /// Since when it has not been seen to serve.
    pub(crate) fn unavailable_since(&self) -> Option<Timestamp> {
        self.unavailable_since
    }
}

impl Model {
    /// Each pod's newest probe, for the published state. No decision may rest on it.
    pub fn probes_to_publish(&self) -> BTreeMap<SlotName, Probe> {
        self.seen_of_all(|seen| seen.last_probe().cloned())
    }

    /// Each member's answer to its newest probe, whatever its age. Only warnings may rest on it, and no decision.
    pub(crate) fn last_answers(&self) -> impl Iterator<Item = (SlotName, &MemberAnswer)> {
        self.pods().filter_map(|pod| {
            Some((pod, self.seen(pod).last_probe()?.answer.as_ref().ok()?))
        })
    }

    pub(crate) fn history(&self, pod: SlotName) -> &MemberHistory {
        &self.seen(pod).history
    }

    /// `None` for a pod without a reservation.
    pub(crate) fn history_mut(&mut self, pod: SlotName) -> Option<&mut MemberHistory> {
        let member_id = self.state.slots().get(pod)?.membership().member_id();
        let history = &mut self.seen_mut(pod)?.history;
        // A member that has left is stopped before its successor is added.
        if member_id.is_some() && history.member_id != member_id {
            *history = MemberHistory {
                member_id,
                ..MemberHistory::default()
            };
        }
        Some(history)
    }
}
