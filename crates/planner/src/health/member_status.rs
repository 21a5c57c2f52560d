//! Derives each member's status from its health finding and from the planned work on it.
//!
//! A member counts as serving only if a fresh probe proves it. Any other member has a fault, unless
//! planned work on this very member explains the outage, or the outage has been very brief. A new
//! kind of fault is therefore noticed without a check of its own.

use std::time::Duration;

use etcd_launch::{Phase, SlotName};

use crate::health::witness_table::WitnessTable;
use crate::health::{alarms, answers, finding, member_list, planned, quorum};
use crate::model::Model;
use crate::model::finding::{Finding, ProbeResult, Reason};
use crate::model::member_status::{MemberStatus, ObservationGap, PlannedWork, Symptom};
use crate::model::observed::MemberAnswer;
use crate::model::state::Slot;
use crate::model::time::Timestamp;

/// How long a member may fail to answer probes before that counts as a fault. A single lost answer
/// means nothing.
pub(super) const MISSED_PROBE_GRACE: Duration = Duration::from_secs(5);

/// How long a member may be without quorum before that counts as a fault. This allows for an
/// election with one or two split votes, and for the probe that sees the result.
const ELECTION_GRACE: Duration = Duration::from_secs(8);

/// The longest that the planner waits for a member's first probe after the scheduler has started or
/// resumed. Every member has been probed by then.
pub const FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// After a fault has lasted this long, a replacement or restart no longer waits for the member to return.
pub(crate) const DOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the current status of the pod's member.
#[must_use]
pub fn of(model: &Model, pod: SlotName) -> MemberStatus {
    from_finding(model, pod, finding::derive(&WitnessTable::of(model, pod)))
}

pub(super) fn from_finding(
    model: &Model,
    pod: SlotName,
    finding: Finding,
) -> MemberStatus {
    let Some(slot) = model.state.slots().get(pod) else {
        return MemberStatus::ABSENT;
    };
    if finding.probe == ProbeResult::Healthy {
        return MemberStatus::Serving;
    }
    let since = finding.since;
    let since = slot.down_since().map_or(since, |down| down.min(since));
    match planned::planned_work(model, pod, slot) {
        Some(
            operation @ (PlannedWork::Bootstrap
            | PlannedWork::Pause
            | PlannedWork::Shutdown),
        ) => MemberStatus::OutOfService { operation },
        Some(operation) if has_failed_before(model, pod, slot, operation) => {
            MemberStatus::Failing {
                symptom: Symptom::Recovering(operation),
                since,
            }
        }
        Some(operation) => MemberStatus::OutOfService { operation },
        None => unplanned_status(model, pod, finding, since),
    }
}

/// Whether a running member has not been probed since the scheduler started or resumed. Decisions
/// that depend on the member's health wait until a probe has ended, successfully or not.
#[must_use]
pub fn awaits_first_probe(model: &Model, pod: SlotName) -> bool {
    let table = WitnessTable::of(model, pod);
    finding::awaits_first_probe(&table, finding::derive(&table))
}

/// Returns the symptom that a probe response shows, or `None` if the response proves that the pod's
/// member is a voter that takes part in Raft.
pub(super) fn symptom_of_answer(
    model: &Model,
    pod: SlotName,
    answer: &MemberAnswer,
) -> Option<Symptom> {
    let is_ours = model.state.ids_of(pod).is_some_and(|ids| {
        (ids.cluster_id, ids.member_id) == (answer.cluster_id, answer.member_id)
    });
    let stalled_since = model.history(pod).stalled_since;
    let stalled_for = stalled_since.map(|since| model.clock.since(since));
    // Until an adopted cluster has a leader, the persisted state has no cluster and member IDs to
    // compare the response with.
    if !is_ours && model.state.is_adopting() && answer.leader.is_none() {
        Some(Symptom::NoLeader)
    } else if !is_ours {
        Some(Symptom::WrongIdentity)
    } else if alarms::is_corrupt(answer) {
        Some(Symptom::Corrupt)
    } else if answer.leader.is_none() {
        Some(Symptom::NoLeader)
    } else if stalled_for.is_some_and(|stalled| stalled >= DOWN_TIMEOUT) {
        Some(Symptom::AppliesNothing)
    } else if answer.linearizable && !answer.is_learner {
        None
    } else if stalled_for.is_none() && lag(model, pod) > Some(member_list::IN_SYNC_WITHIN)
    {
        Some(Symptom::CatchingUp)
    } else {
        Some(Symptom::NoReads)
    }
}

/// Returns how many committed Raft entries the member has not applied yet, based on the highest
/// commit index that any member reports. `None` if the member does not answer.
#[must_use]
pub fn lag(model: &Model, pod: SlotName) -> Option<u64> {
    let own = answers::current(model, pod)?;
    let committed = answers::all(model)
        .filter(|(_, answer)| answer.cluster_id == own.cluster_id)
        .map(|(_, answer)| answer.raft_index)
        .max()?;
    Some(committed.saturating_sub(own.raft_applied_index))
}

/// Whether the member already had a fault before `operation` began. Planned work on a faulty
/// member, such as a restart, must not hide the fault.
fn has_failed_before(
    model: &Model,
    pod: SlotName,
    slot: &Slot,
    operation: PlannedWork,
) -> bool {
    // Unlike `failed_pods`, the downtime is persisted, so this check also works after a scheduler
    // restart.
    let was_down_at_launch = || {
        let launch = slot.running().zip(slot.down_since());
        launch.is_some_and(|(launch, since)| since <= launch.issued)
            && !planned::is_new_cluster(model)
    };
    let is_relaunch = matches!(operation, PlannedWork::Start | PlannedWork::Join)
        && (slot.failures().in_a_row > 0 || was_down_at_launch());
    is_relaunch || model.observed.failed_pods.contains(&pod)
}

/// Returns the status of a member that should be serving but has no healthy probe, when no planned
/// work explains that.
fn unplanned_status(
    model: &Model,
    pod: SlotName,
    finding: Finding,
    since: Timestamp,
) -> MemberStatus {
    let (history, phase) = (model.history(pod), model.phase(pod));
    let probe_symptom = match finding.probe {
        ProbeResult::Faulty(symptom) => Some(symptom),
        ProbeResult::Healthy | ProbeResult::NoAnswer | ProbeResult::NotProbed => None,
    };
    let is_probed = finding.probe != ProbeResult::NotProbed;
    let slot = &model.state.slots()[pod];
    let failing = |symptom| MemberStatus::Failing { symptom, since };
    let unobserved = |gap| MemberStatus::Unobserved { gap, since };
    let is_within = |grace| {
        let grace_started_at = history
            .last_explained_at
            .max(history.progress_at)
            .unwrap_or_default();
        let since = finding.since.max(grace_started_at);
        model.clock.since(since) < grace && !model.observed.failed_pods.contains(&pod)
    };
    if slot.membership().is_lost() {
        return failing(Symptom::DataLost);
    }
    if !slot.runs() || model.state.volume_fault(pod).is_some() {
        return failing(Symptom::NotRunning);
    }
    if probe_symptom.is_none() && model.is_unreachable(pod) {
        return unobserved(ObservationGap::AgentUnreachable);
    }
    if slot.is_stop_requested() {
        return failing(Symptom::DoesNotStop);
    }
    match probe_symptom {
        Some(Symptom::NoLeader | Symptom::NoReads | Symptom::CatchingUp)
            if is_within(ELECTION_GRACE) =>
        {
            return unobserved(ObservationGap::Election);
        }
        Some(symptom) => return failing(symptom),
        None => {}
    }
    if history.other_cluster_answers && is_probed {
        return failing(Symptom::WrongIdentity);
    }
    if matches!(phase, Some(Phase::Crashed { .. } | Phase::Refused(_))) {
        return failing(Symptom::Crashed);
    }
    if !is_probed && is_within(FIRST_PROBE_TIMEOUT) {
        return unobserved(ObservationGap::NotProbedYet);
    }
    // Only a member that has answered before gets the grace period for a missed probe. A member
    // whose start is overdue has already used up its time.
    let has_answered = matches!(phase, None | Some(Phase::Answering { .. }))
        || history.last_served_generation == Some(slot.generation());
    match finding.reason {
        Reason::RejectsScheduler => unobserved(ObservationGap::NoAnswer),
        _ if has_answered && is_within(MISSED_PROBE_GRACE) => {
            unobserved(ObservationGap::MissedProbe)
        }
        _ if !finding.is_known_not_serving() => unobserved(ObservationGap::NoAnswer),
        _ => failing(match phase {
            None | Some(Phase::Answering { .. }) => Symptom::NoAnswer,
            Some(Phase::EtcdStarted)
                if slot.membership().is_learner() && quorum::leader(model).is_some() =>
            {
                Symptom::ReceivesNoData
            }
            Some(_) => Symptom::DoesNotStart,
        }),
    }
}
