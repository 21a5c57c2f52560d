//! Whether a voter may stop now, decided from the members' answers.

use std::time::Duration;

use etcd_launch::{MemberId, SlotName};

use crate::health::links;
use crate::health::{answers, assess, tolerance};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::state::PersistedState;
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;
use crate::waiting::StopWouldCostQuorum;

/// The longest time between an executor's report and the scheduler's first probe that counts as no break.
const MAX_UNOBSERVED_TIME: Duration = Duration::from_secs(1);

/// Whether a member's etcd has answered without a break for at least this long.
pub(crate) fn has_answered_for(
    draft: &Draft<'_>,
    index: SlotName,
    time: Duration,
) -> bool {
    let since = draft.model.seen(index).answering_since();
    since.is_some_and(|since| draft.now().since(since) >= time)
}

/// Returns since when a member has answered without a break, counting the time before this scheduler's
/// start if the executor's own reads vouch for it.
///
/// On DC/OS each update begins with a new scheduler, which would otherwise watch members that
/// have served for months as if they had just started.
pub(crate) fn settling_since(model: &Model, pod: SlotName) -> Option<Timestamp> {
    let since = model.seen(pod).answering_since()?;
    // The last report of an earlier task says nothing about one that this scheduler has launched.
    let launched_at = model.running(pod).map(|launch| launch.issued);
    let predates_scheduler = launched_at.is_some_and(|at| Some(at) < model.started);
    if predates_scheduler
        && !model.seen(pod).has_seen_break()
        && let Some(served) = links::served_executor_during(model, pod)
        && since <= served.end.plus(MAX_UNOBSERVED_TIME)
    {
        return Some(since.min(served.start));
    }
    Some(since)
}

/// How many healthy voters the cluster needs to accept writes.
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Whether some member's newest answer was confirmed by a quorum.
pub(crate) fn is_confirmed(model: &Model) -> bool {
    answers::all(model).any(|(_, answer)| answer.linearizable)
}

/// The pods whose members are voters.
pub fn voters(state: &PersistedState) -> Vec<SlotName> {
    state
        .slots()
        .iter()
        .filter(|(_, slot)| slot.membership().has_vote())
        .map(|(index, _)| index)
        .collect()
}

/// The number of voters in etcd's member list, including those that were added by hand.
pub fn voter_count(state: &PersistedState) -> usize {
    voters(state).len() + state.unmanaged_voters().count()
}

/// What every decision about the quorum counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VoterCount {
    /// The other voters that serve, reach each other, and are not about to stop.
    pub(crate) serving: usize,
    pub(crate) voters: usize,
}

impl VoterCount {
    pub(crate) fn of(
        model: &Assessment<'_>,
        state: &PersistedState,
        serves: impl Fn(SlotName) -> bool,
    ) -> Self {
        let mut pods = voters(state);
        pods.retain(|pod| serves(*pod) && !is_going_down(state, *pod));
        VoterCount {
            serving: tolerance::largest_connected_group(model, &pods),
            voters: voter_count(state),
        }
    }

    pub(crate) fn is_majority(self) -> bool {
        self.serving >= majority(self.voters)
    }

    /// Whoever runs one member accepts an outage during its restart.
    pub(crate) fn allows_stop(self) -> Result<(), StopWouldCostQuorum> {
        if self.voters <= 1 || self.is_majority() {
            return Ok(());
        }
        Err(StopWouldCostQuorum {
            healthy_without: self.serving,
            voters: self.voters,
        })
    }
}

pub(crate) fn count_without(
    model: &Assessment<'_>,
    state: &PersistedState,
    pod: SlotName,
) -> VoterCount {
    let serves = |other| other != pod && model.status(other).is_serving();
    VoterCount::of(model, state, serves)
}

impl Draft<'_> {
    pub(crate) fn count_without(&self, pod: SlotName) -> VoterCount {
        count_without(self.model, &self.state, pod)
    }
}

/// Whether a pod's member was told to stop, or an operator has paused it.
pub(crate) fn is_going_down(state: &PersistedState, index: SlotName) -> bool {
    let slot = state.slots().get(index);
    slot.is_some_and(|slot| slot.paused().is_some() || slot.is_stop_requested())
}

/// Whether the cluster still accepts writes while this pod is stopped.
///
/// A cluster with one member may always stop it. Whoever runs such a cluster accepts an
/// outage during a restart.
pub fn may_stop(
    model: &Model,
    state: &PersistedState,
    index: SlotName,
) -> Result<(), StopWouldCostQuorum> {
    count_without(&assess(model), state, index).allows_stop()
}

/// Whether a pod's member leads.
pub(crate) fn leads(model: &Model, state: &PersistedState, index: SlotName) -> bool {
    let slot = state.slots().get(index);
    let member_id = slot.and_then(|slot| slot.membership().member_id());
    member_id.is_some() && leader(model) == member_id
}

/// The leader, according to the fresh answer with the newest raft term.
pub fn leader(model: &Model) -> Option<MemberId> {
    answers::all(model)
        .map(|(_, answer)| answer)
        .filter(|answer| answer.leader.is_some())
        // A member that was cut off still names the leader of an old term.
        .max_by_key(|answer| answer.raft_term)
        .and_then(|answer| answer.leader)
}

/// The voters that may serve clients. Empty only if so many were seen not to, or are `fenced`, that the others
/// have no majority: then no write is acknowledged that is not on the disks.
pub(crate) fn possible_quorum(
    model: &Assessment<'_>,
    fenced: &[SlotName],
) -> Vec<SlotName> {
    // A lost member may have been a learner.
    let voting = model.state.slots().values().filter(|slot| slot.votes());
    let mut voters = voters(&model.state);
    voters.retain(|pod| {
        !fenced.contains(pod) && !model.finding(*pod).is_known_not_serving()
    });
    if voters.len() < majority(voting.count())
        && !voters.iter().any(|pod| model.is_seen_serving(*pod))
    {
        voters.clear();
    }
    voters
}
