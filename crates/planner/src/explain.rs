//! Finds the reason why a pod is not a healthy voter, if no other module has set one.

use std::collections::BTreeMap;

use etcd_launch::{OpenFiles, Phase, SlotName};

use crate::changes::{corruption, pause};
use crate::health::readings::Readings;
use crate::health::{
    alarms, member_list, other_clusters, planned, quorum_loss, risks, serving,
};
use crate::members::launch_config;
use crate::model::assessment::Assessment;
use crate::model::finding::{ProbeResult, Reason};
use crate::model::member_status::{MemberStatus, PlannedWork, Symptom};
use crate::model::observed::{TaskSeen, TaskState};
use crate::model::offer::Hostname;
use crate::model::state::{Membership, PlacementStage, Slot};
use crate::placement::placing;
use crate::quorum_guard::plan_order;
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, LaunchStep, ServiceFault, WaitingReason};

/// etcd accepts no client any more when it has so many files less than its limit. It opens some for a
/// moment only.
const FILES_IN_RESERVE: u64 = 5;

/// Sets a reason for every unhealthy pod that has none yet. Also for the service, if it
/// has lost quorum.
pub(crate) fn explain(draft: &mut Draft<'_>) {
    if other_clusters::is_state_outdated(draft.model) {
        draft.service_waiting = Some(WaitingReason::Fault(ServiceFault::OutdatedState));
    } else if draft.service_waiting.is_none() {
        draft.service_waiting = service_fault(draft.model);
    }
    if draft.state.is_stopped() {
        return;
    }
    if let Some((pod, _)) = launch_config::failed_update_pod(draft.model, &draft.state)
        && draft.status(pod).is_serving()
        && let Some(failure) = draft.slot(pod).update_failure().cloned()
    {
        draft.wait(
            pod,
            WaitingReason::UpdateFailed {
                why: failure.why.clone(),
                is_rolled_back: failure.is_rolled_back(),
            },
        );
    }
    for index in draft.slot_names() {
        if draft.waiting.contains_key(&index) || draft.status(index).is_serving() {
            continue;
        }
        if let Some(reason) = reason(draft, index) {
            draft.wait(index, reason);
        }
    }
}

/// An outage comes first, since the remedies for a full database and for inconsistent data need a quorum.
fn service_fault(model: &Assessment<'_>) -> Option<WaitingReason> {
    if let Some(outage) = quorum_loss::unplanned_outage(model) {
        return Some(outage.into_reason());
    }
    let fault = if corruption::difference(model).is_some() {
        ServiceFault::DataDiffers
    } else if !alarms::full_members(model).is_empty() {
        ServiceFault::DatabaseFull
    } else {
        risks::most_urgent_fault(model)?
    };
    Some(WaitingReason::Fault(fault))
}

fn reason(draft: &Draft<'_>, index: SlotName) -> Option<WaitingReason> {
    let slot = draft.slot(index);
    let hostname = slot.hostname();
    if let Some(reason) = held_back(draft, index) {
        return Some(reason);
    }
    if let Some(paused) = pause::reason(draft, index) {
        return Some(paused);
    }
    if !slot.runs() {
        let stage = slot.placement()?.stage;
        return hostname.map(|hostname| match stage {
            PlacementStage::Requested(_) => {
                WaitingReason::ReservationUnconfirmed { hostname }
            }
            PlacementStage::Confirmed | PlacementStage::GivenUp => {
                WaitingReason::OwnResourcesNotOffered { hostname }
            }
        });
    }
    if let Some(why) = draft.model.seen(index).certificate_refusal.as_ref() {
        let why = why.clone();
        return Some(WaitingReason::NoCertificates { why });
    }
    // A launch's failure stays the cause until a launch works.
    if draft.model.is_retrying_launch(index)
        && draft.state.volume_fault(index).is_none()
        && let Some(why) = &slot.failures().last
    {
        return Some(WaitingReason::LaunchingAgain { why: why.clone() });
    }
    let just_launched =
        draft.accepts.contains_key(&index) || draft.accept_in_flight(index);
    match draft.model.task(index) {
        None if just_launched => Some(WaitingReason::Launching {
            phase: LaunchStep::Accepting,
        }),
        None => Some(WaitingReason::Reconciling),
        Some(seen) => Some(reason_of_task(draft, index, seen, hostname)),
    }
}

/// Why the pod's next step may not begin.
fn held_back(draft: &Draft<'_>, index: SlotName) -> Option<WaitingReason> {
    let (state, target) = (&draft.state, &draft.model.target);
    match draft.slot(index).membership() {
        Membership::Absent => {
            let reason = plan_order::obstacle(state, target, index)?;
            Some(or_cannot_be_placed(draft, index, reason))
        }
        Membership::Lost { .. } => plan_order::obstacle_to_repair(state, index),
        Membership::InitialMember(_)
        | Membership::Adding { .. }
        | Membership::Learner(_)
        | Membership::Voter(_) => plan_order::obstacle_to_launch(state, index),
    }
}

/// If there can never be a place for all members, pods whose turn comes later also report
/// that now.
fn or_cannot_be_placed(
    draft: &Draft<'_>,
    index: SlotName,
    reason: WaitingReason,
) -> WaitingReason {
    let comes_later = matches!(reason, WaitingReason::EarlierStep { .. });
    if !comes_later || draft.slot(index).placement().is_some() {
        return reason;
    }
    match placing::impossible(draft.model) {
        None => reason,
        Some(why) => WaitingReason::CannotBePlaced {
            why,
            refusals: BTreeMap::new(),
        },
    }
}

fn reason_of_task(
    draft: &Draft<'_>,
    index: SlotName,
    seen: &TaskSeen,
    hostname: Option<Hostname>,
) -> WaitingReason {
    match seen.state {
        TaskState::Unreachable | TaskState::Unknown => WaitingReason::AgentUnreachable {
            hostname: hostname.unwrap_or_else(Hostname::unknown),
        },
        TaskState::Killing => WaitingReason::Stopping,
        TaskState::Staging => WaitingReason::Launching {
            phase: LaunchStep::PreparingContainer,
        },
        TaskState::Starting | TaskState::Running
            // Without a quorum, nothing removes it.
 if planned::is_being_removed(draft.model, index) && draft.model.observed.without_quorum_since.is_none() =>
        {
            // Until its removal is requested, the member may go on for long, as when another host has failed.
            if draft.slot(index).votes() && !member_list::is_changing(draft.model) {
                let why = Cause::NoMemberList;
                WaitingReason::RemovalBlocked { why }
            } else {
                WaitingReason::Stopping
            }
        }
        TaskState::Starting | TaskState::Running => {
            let phase = match draft.model.phase(index) {
                None if seen.state == TaskState::Starting => {
                    LaunchStep::PreparingEtcd
                }
                Some(Phase::Answering { .. })
                    if matches!(
                        draft.status(index),
                        MemberStatus::OutOfService {
                            operation: PlannedWork::Start
                        }
                    ) =>
                {
                    LaunchStep::AwaitingService
                }
                // Mesos repeats no reports to a scheduler that has restarted.
                None | Some(Phase::Answering { .. }) => return not_healthy(draft, index),
                Some(phase @ Phase::EtcdStarted) => {
                    wait_for_initial_members(draft).unwrap_or_else(|| LaunchStep::Executor(phase.clone()))
                }
                Some(phase) => LaunchStep::Executor(phase.clone()),
            };
            WaitingReason::Launching { phase }
        }
    }
}

/// What a started member of a new cluster waits for, if so many others have failed that they cannot elect a leader.
fn wait_for_initial_members(draft: &Draft<'_>) -> Option<LaunchStep> {
    let slots = draft.state.slots().values();
    let initial_members: Vec<&Slot> = slots
        .filter(|slot| matches!(slot.membership(), Membership::InitialMember(_)))
        .collect();
    let is_failing = |slot: &&&Slot| match draft.model.phase(slot.name()) {
        Some(Phase::EtcdStarted | Phase::Answering { .. }) => false,
        Some(Phase::Crashed { .. }) => true,
        _ => slot.failures().in_a_row > 0,
    };
    let failing = initial_members.iter().filter(is_failing);
    let failing: Vec<SlotName> = failing.map(|slot| slot.name()).collect();
    let is_blocked = !failing.is_empty()
        && initial_members.len() - failing.len() <= initial_members.len() / 2;
    is_blocked.then_some(LaunchStep::AwaitingMajority { failing })
}

/// Why a member is not healthy although its etcd has answered before.
fn not_healthy(draft: &Draft<'_>, index: SlotName) -> WaitingReason {
    let told = draft.model.seen(index).disk_space_report;
    let files = told.and_then(|told| told.etcd?.open_files);
    let is_full = |files: &OpenFiles| files.used + FILES_IN_RESERVE >= files.limit;
    if let Some(files) = files.filter(is_full) {
        let why = Cause::OutOfFiles { limit: files.limit };
        return WaitingReason::NotHealthy { why };
    }
    let finding = draft.model.finding(index);
    let is_learner = draft
        .model
        .readings(index)
        .is_some_and(Readings::is_learner);
    let cause = match finding.probe {
        ProbeResult::NotProbed => Cause::NotProbedYet(index),
        _ if finding.reason == Reason::RejectsScheduler => Cause::RejectsScheduler,
        _ if let Some(error) = serving::probe_error(draft.model, index) => {
            Cause::Silent(error.to_owned())
        }
        ProbeResult::Faulty(symptom) if is_learner && symptom != Symptom::NoLeader => {
            return WaitingReason::StillLearner;
        }
        ProbeResult::Faulty(symptom) => Cause::Symptom { symptom },
        ProbeResult::Healthy | ProbeResult::NoAnswer => Cause::Symptom {
            symptom: Symptom::NoAnswer,
        },
    };
    WaitingReason::NotHealthy { why: cause }
}
