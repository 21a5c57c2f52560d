//! Checks the state of each member and its host, regardless of what its pod is waiting for.

use etcd_conditions::{
    Action, Code, Condition, PlanCommand, Precondition, Remedy, Verdict,
};
use etcd_launch::SlotName;

use super::failing::{self, ADVICE_DELAY};
use super::{certificates, evidence, flapping, waiting};
use crate::changes::agents;
use crate::changes::lifecycle::rollback;
use crate::health::{defragmenting, quorum, quorum_loss};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::member_status::{MemberStatus, PlannedWork};
use crate::model::overrides::PlanName;
use crate::model::state::{MembersPhase, Slot, VolumeFault};
use crate::status::input::Input;
use crate::status::remedies::hosts;
use crate::waiting::WaitingReason;

pub(super) fn conditions(input: &Input<'_>) -> Vec<Condition> {
    let (model, trouble) = (input.model, input.host_trouble.as_ref());
    let (mut conditions, mut serving) = (Vec::new(), Vec::new());
    let impact = impact_on_clients(model);
    for (pod, slot) in model.state.slots().iter() {
        let (unreachable, flapping) = (
            unreachable_agent(model, pod, slot),
            flapping::agent_condition(model, pod),
        );
        // Once the member is confirmed to be down, flapping is no longer the likely explanation:
        // the host may really be lost, or etcd has a fault of its own.
        conditions.extend(if model.is_confirmed_down(pod) {
            unreachable
        } else {
            flapping.or(unreachable)
        });
        let waiting_code = input
            .facts
            .waiting
            .get(&pod)
            .map(WaitingReason::condition_code);
        conditions.extend(
            volume_fault(model, pod).filter(|fault| Some(fault.code) != waiting_code),
        );
        if let Some(host) = slot.hostname() {
            conditions.extend(certificates::fault(
                model,
                pod,
                &format!("on agent {host}"),
            ));
        }
        let is_defragmenting =
            defragmenting::busy(model, &model.state, model.clock) == Some(pod);
        let mut condition = match model.status(pod) {
            // The member only appears to serve, because its last response predates the
            // defragmentation.
            MemberStatus::Serving if is_defragmenting => Condition::new(
                Code::MemberChanging,
                pod,
                PlannedWork::Defragmentation.to_string(),
            ),
            MemberStatus::Serving => {
                serving.push(pod);
                conditions.extend(failing::repeated_crashes(model, pod));
                continue;
            }
            status if !status.is_fault() => changing_condition(model, pod),
            _ => {
                conditions.extend(failing::repeated_crashes(model, pod));
                if trouble.is_some_and(|trouble| trouble.explains_silence(model, pod)) {
                    continue;
                }
                failing::condition(model, pod)
            }
        };
        condition.impact = condition.impact.max(impact);
        conditions.push(condition);
    }
    conditions.extend(evidence::conditions(model, &serving, trouble));
    let unplaced = (0..model.target.members)
        .map(SlotName::of)
        .filter(|pod| !model.state.slots().has(*pod));
    conditions.extend(
        unplaced.map(|pod| Condition::new(Code::MemberChanging, pod, "has no agent yet")),
    );
    conditions
}

/// Returns `Down` if too few voters are left for a quorum, even if that is planned, and `Healthy`
/// otherwise.
fn impact_on_clients(model: &Assessment<'_>) -> Verdict {
    let voters = quorum::voters(&model.state);
    let unobserved = voters.iter().filter_map(|voter| model.status(*voter).gap());
    let mut pods = model.pods();
    if unobserved.count() < quorum::majority(voters.len())
        && !pods.any(|pod| model.is_seen_serving(pod))
    {
        Verdict::Down
    } else {
        Verdict::Healthy
    }
}

/// Returns the condition of a member that is out of service for planned work, or has briefly not
/// been observed.
fn changing_condition(model: &Assessment<'_>, pod: SlotName) -> Condition {
    let (slot, status) = (&model.state.slots()[pod], model.status(pod));
    if slot.is_being_compared() {
        return Condition::new(Code::MemberChanging, pod, "reads its volume");
    }
    let is_slow_bootstrap = model.state.cluster().phase() == MembersPhase::Forming
        && model
            .state
            .cluster()
            .since()
            .is_some_and(|since| model.clock.since(since) >= ADVICE_DELAY);
    if !is_slow_bootstrap {
        return Condition::new(Code::MemberChanging, pod, status.to_string());
    }
    Condition::new(Code::MemberChanging, pod, failing::describe(model, pod))
        .with_remedies(failing::remedies(model, pod))
}

fn unreachable_agent(
    model: &Assessment<'_>,
    pod: SlotName,
    slot: &Slot,
) -> Option<Condition> {
    let placement = slot.placement()?;
    let host = &placement.hostname;
    let cause = if slot.runs() && model.is_unreachable(pod) {
        let etcd = if model.status(pod).is_serving() {
            "serves"
        } else {
            "may still run"
        };
        format!("agent {host} is unreachable. Its etcd {etcd}")
    } else if !slot.runs() && is_unlisted(model, slot) {
        format!("Mesos does not list agent {host}")
    } else {
        return None;
    };
    Some(
        Condition::new(Code::AgentUnreachable, pod, cause)
            .with_remedies(restore_rollback_remedy(model, slot))
            .with_remedies(missing_host_remedies(model, pod, slot)),
    )
}

fn restore_rollback_remedy(model: &Model, slot: &Slot) -> Option<Remedy> {
    rollback::would_unblock(model, slot).then(|| {
        Remedy::command(
            "The restore waits for this member to stop. To serve the previous data without it, run",
            Action::plan(PlanCommand::Stop, PlanName::Restore),
        )
    })
}

/// Whether the pod's agent is unreachable or unlisted in Mesos, and no operator has declared its
/// host gone.
pub(super) fn is_agent_away(model: &Assessment<'_>, pod: SlotName) -> bool {
    let slot = &model.state.slots()[pod];
    !slot.reservation_flags().host_gone && unreachable_agent(model, pod, slot).is_some()
}

fn is_unlisted(model: &Model, slot: &Slot) -> bool {
    // A new reservation does not count as unlisted, because the list of agents may be older than
    // its agent.
    let offered = slot
        .placement()
        .and_then(|placement| model.observed.volumes_seen.get(&placement.reservation_id));
    let is_new = slot.launch().is_none()
        && offered.is_none_or(|volume| model.clock.since(volume.newest) < ADVICE_DELAY);
    let is_member_without_offer =
        offered.is_none() && slot.membership().enrolled().is_some();
    if is_new && !is_member_without_offer {
        return false;
    }
    let agents = model.observed.agents.as_ref();
    agents
        .zip(slot.placement())
        .is_some_and(|(agents, placement)| !agents.contains_key(&placement.agent_id))
}

/// Returns the remedies for a pod whose agent is away. Empty if an operator has already declared
/// the host gone.
pub(super) fn missing_host_remedies(
    model: &Assessment<'_>,
    pod: SlotName,
    slot: &Slot,
) -> Vec<Remedy> {
    let Some(host) = slot.hostname() else {
        return Vec::new();
    };
    if slot.reservation_flags().host_gone {
        return Vec::new();
    }
    let finding = model.finding(pod);
    if finding.is_up() || finding.is_only_cut_off() {
        let member = if finding.is_up() {
            "Its member still serves"
        } else {
            "The other members still reach its member"
        };
        let check = format!(
            "Bring back agent {host}, or its connection to the Mesos master. {member}"
        );
        return vec![Remedy::new(check, [Action::CheckNetwork])];
    }
    // A joining member has no vote yet, so the scheduler abandons it without an operator's
    // permission.
    if model.has_quorum() && slot.membership().is_joining() {
        let text = format!(
            "Bring back agent {host}. Otherwise the scheduler gives this new member up after about 1 min, and tries another agent"
        );
        return vec![Remedy::manual(text)];
    }
    let can_declare_gone = agents::validate_agent_gone(model, &host).is_ok();
    let host = host.0;
    // Advise a replacement only if there is a quorum. Without one, any member may have the last
    // copy of a write.
    let give_up = if model.has_quorum() && !slot.is_to_be_replaced() {
        Action::replace(pod)
    } else if can_declare_gone && !hosts::is_recovery_paused(model) {
        Action::AgentGone { host: host.clone() }
    } else {
        return vec![Remedy::manual(format!("Bring back agent {host}"))];
    };
    vec![
        Remedy::manual(format!("Bring back agent {host}")),
        Remedy::command("If the host is permanently lost, run", give_up)
            .only_if(Precondition::HostLost { host }),
    ]
}

/// Returns the condition for a fault of the pod's volume. Unlike the waiting reason for that fault,
/// it is also reported while the pod is being relaunched.
fn volume_fault(model: &Assessment<'_>, pod: SlotName) -> Option<Condition> {
    let fault = quorum_loss::volume_fault(model, pod)?;
    let slot = &model.state.slots()[pod];
    let cause = match &slot.failures().last {
        Some(last) if matches!(fault, VolumeFault::Unusable | VolumeFault::Foreign) => {
            format!("{}: {last}", fault.as_str())
        }
        _ => fault.as_str().to_owned(),
    };
    let condition = |code| Condition::new(code, pod, cause);
    Some(match fault {
        VolumeFault::Missing if model.state.lifecycle().lacks_source() => return None,
        VolumeFault::Missing => condition(Code::DataMissing)
            .with_remedies(hosts::volume_repair_remedies(model, [pod])),
        _ if slot.is_to_be_replaced() || slot.membership().enrolled().is_none() => {
            return None;
        }
        VolumeFault::Damaged => {
            waiting::with_remedies(model, pod, condition(Code::DataDamaged))
        }
        VolumeFault::Unwritable | VolumeFault::Unusable | VolumeFault::Foreign => {
            waiting::with_remedies(model, pod, condition(Code::VolumeUnusable))
        }
    })
}
