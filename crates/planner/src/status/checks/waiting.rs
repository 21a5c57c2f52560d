//! Converts waiting reasons into conditions, and adds the remedies that depend on the state of the
//! pod and the cluster.

use etcd_conditions::{
    Action, Code, Condition, Pod, Precondition, Remedy, Report, Subject,
};
use etcd_launch::SlotName;

use super::failing::ADVICE_DELAY;
use super::role;
use crate::changes::update;
use crate::changes::volumes::retained;
use crate::health::planned;
use crate::model::Model;
use crate::model::adoption::AdoptionRefusal;
use crate::model::assessment::Assessment;
use crate::model::overrides::PlanName;
use crate::model::state::VolumeFault;
use crate::model::state::{ReplaceLocation, Slot};
use crate::placement::placing::fit;
use crate::status::input::{Control, Input};
use crate::waiting::{RetainedVolume, WaitingReason, restored_cas_cause_and_remedies};

pub(super) fn condition(
    subject: impl Into<Subject>,
    reason: &WaitingReason,
) -> Condition {
    let (cause, remedies) = reason.cause_and_remedies();
    Condition::new(reason.condition_code(), subject, cause).with_remedies(remedies)
}

pub(super) fn service_conditions(input: &Input<'_>) -> Vec<Condition> {
    let (model, Some(reason)) = (input.model, &input.facts.service_waiting) else {
        return Vec::new();
    };
    let remedy = match reason {
        // Service faults and shut-outs have checks of their own, which report every instance.
        WaitingReason::Fault(_) | WaitingReason::ShutOut { .. } => return Vec::new(),
        WaitingReason::NotConnected { .. } if planned::is_subscribing(model) => {
            return vec![Condition::of_service(
                Code::Subscribing,
                "connecting to a Mesos master",
            )];
        }
        WaitingReason::NotAdopted {
            why: AdoptionRefusal::CasMissing(framework),
        } if model.inventory.has_restored_cas => {
            let (cause, remedies) = restored_cas_cause_and_remedies(framework);
            return vec![
                Condition::of_service(Code::NotAdopted, cause).with_remedies(remedies),
            ];
        }
        WaitingReason::NotConnected { .. } => Some(Remedy::manual(
            "Check the Mesos masters, and the option scheduler.masters",
        )),
        WaitingReason::NoStore { .. } => Some(Remedy::manual(
            "Check the state store: ZooKeeper, or the disk of scheduler.state_dir",
        )),
        WaitingReason::CannotBePlaced { .. } => Some(Remedy::new(
            "Add agents, or change node.placement_constraint",
            [Action::AddAgent],
        )),
        _ => None,
    };
    vec![condition(Subject::Service, reason).with_remedies(remedy)]
}

/// Returns the conditions for the waiting reasons of whole plans and phases.
pub(super) fn plan_conditions(input: &Input<'_>) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for plan in input.plans.iter().filter(|plan| plan.is_active()) {
        for reason in plan.waiting_reasons() {
            if !matches!(reason, WaitingReason::RetainedVolume(_)) {
                conditions.push(condition(Subject::Plan(plan.name.to_owned()), reason));
            }
        }
    }
    conditions
}

pub(super) fn retained_volume_conditions(input: &Input<'_>) -> Vec<Condition> {
    retained::awaiting_operator(input.model)
        .map(|volume| volume_condition(&volume))
        .collect()
}

pub(super) fn volume_condition(volume: &RetainedVolume) -> Condition {
    let (cause, remedies) = volume.cause_and_remedies();
    Condition::new(volume.code(), volume.pod, cause).with_remedies(remedies)
}

pub(super) fn pod_conditions(input: &Input<'_>) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for (pod, reason) in input.waiting {
        let is_about_outdated_state = input.control == Control::OutdatedState
            && matches!(reason, WaitingReason::LaterClusterRuns { .. });
        if input.control.is_state_trusted() || is_about_outdated_state {
            conditions.extend(
                pod_condition(input.model, *pod, reason)
                    .map(|wait| role::with_quota(input, wait)),
            );
        }
    }
    conditions
}

fn pod_condition(
    model: &Assessment<'_>,
    pod: SlotName,
    reason: &WaitingReason,
) -> Option<Condition> {
    let plan_condition =
        |plan: PlanName| condition(Subject::Plan(plan.to_string()), reason);
    Some(match reason.condition_code() {
        // These conditions are reported by checks of their own.
        Code::DataDeleted
        | Code::AgentUnreachable
        | Code::ClockSkew
        | Code::UpdateFailed => return None,
        Code::NoRoomToGrow | Code::NoPlaceToMove | Code::CannotMove => {
            let (cause, remedies) = reason.cause_and_remedies();
            let cause = update::changed_options::append_to_cause(
                &cause,
                &model.state,
                &model.target,
                pod,
            );
            with_remedies(
                model,
                pod,
                Condition::new(reason.condition_code(), pod, cause)
                    .with_remedies(remedies),
            )
        }
        // If a restore has no data source, mounting the disk would not help: no member is launched
        // before the next restore.
        Code::DataMissing if model.state.lifecycle().lacks_source() => return None,
        Code::EarlierService => condition(Subject::Service, reason),
        Code::ClientsSwitch => plan_condition(PlanName::SwitchTls),
        Code::ClientsRenew => plan_condition(PlanName::RotateCa),
        _ => with_remedies(model, pod, condition(pod, reason)),
    })
}

/// Adds the remedies that depend on the model, which a waiting reason cannot supply by itself.
pub(super) fn with_remedies(
    model: &Assessment<'_>,
    slot_name: SlotName,
    mut condition: Condition,
) -> Condition {
    let pod = Pod(slot_name);
    let host = model.state.slots().get(slot_name).and_then(Slot::hostname);
    let host = host.map(|host| host.0).unwrap_or_default();
    let replace = Action::replace(pod.0);
    let logs = Action::logs(pod.0);
    let cancel = |alternative: &str| {
        Remedy::command(
            format!("{alternative}, or roll back the options with"),
            Action::CancelUpdate,
        )
    };
    let remedies = match condition.code {
        // Do not advise a reset without a quorum, because any member may then have the last copy of
        // a write.
        Code::DataDamaged | Code::DataBehind if !model.has_quorum() => {
            vec![Remedy::command("Read the member's log:", logs)]
        }
        Code::DataDamaged | Code::DataBehind => {
            let reset = Action::ResetPod { pod };
            let text = format!(
                "If the data of {pod} is not needed, run {reset}. It copies that of the others"
            );
            vec![Remedy::new(text, [reset]).only_if(Precondition::DataNotNeeded)]
        }

        Code::BackOff | Code::VolumeUnusable
            if model.has_quorum()
                && model.state.volume_fault(slot_name) == Some(VolumeFault::Foreign) =>
        {
            let reset = Action::ResetPod { pod };
            let text = format!(
                "If the other member's data on that volume is not needed, run {reset}. It copies the cluster's data"
            );
            vec![Remedy::new(text, [reset]).only_if(Precondition::DataNotNeeded)]
        }
        Code::BackOff if is_starting_with_new_options(model, slot_name) => {
            vec![Remedy::command(
                "If the new options are the cause, roll them back with",
                Action::CancelUpdate,
            )]
        }
        Code::BackOff if may_recover_by_itself(model, slot_name) => Vec::new(),
        Code::BackOff | Code::VolumeUnusable => {
            let restart = Action::RestartPod { pod };
            let logs = Action::executor_logs(slot_name);
            let text = format!(
                "Correct the failure that {logs} shows on agent {host}, then run {restart}"
            );
            vec![
                Remedy::new(text, [logs, Action::RepairHost { host }, restart]),
                Remedy::command("If you cannot, run", replace)
                    .only_if(Precondition::NothingElseHelps),
            ]
        }
        Code::NoAgentLeft if is_replaced_in_place(model, slot_name) => {
            condition.remedies.clear();
            let text = format!(
                "Bring back agent {host}. To use another agent instead, first run"
            );
            vec![Remedy::command(text, Action::CancelReplacement { pod })]
        }
        Code::AgentDrained => vec![Remedy::command(
            format!("Reactivate agent {host} in Mesos, or run"),
            replace,
        )],
        Code::AgentDeactivated => {
            vec![Remedy::manual(format!("Reactivate agent {host} in Mesos"))]
        }
        Code::CannotBePlaced | Code::NoSuitableOffer => {
            let mut slots = model.state.slots().values();
            let is_updating = slots.any(|slot| update::differs(model, slot));
            let cancel = Remedy::command(
                "If the new options fit no agent, roll them back with",
                Action::CancelUpdate,
            );
            let cancel =
                is_updating.then(|| cancel.only_if(Precondition::NothingElseHelps));
            let add = (condition.code == Code::CannotBePlaced).then(|| {
                let text = if fit::has_agent_for_each_member(model) {
                    fit::WIDEN_CONSTRAINT
                } else {
                    "Add an agent, or bring one back"
                };
                Remedy::new(text, [Action::AddAgent])
            });
            let offers = Remedy::command(
                "See why each offer was refused:",
                Action::Show {
                    report: Report::Offers,
                },
            );
            [offers].into_iter().chain(add).chain(cancel).collect()
        }
        Code::NoCertificates => {
            vec![Remedy::command(
                "Check the certificates:",
                Action::Show {
                    report: Report::Certificates,
                },
            )]
        }
        Code::ProgramMissing => vec![Remedy::manual(
            "Check scheduler.etcd_dir and etcd.uri, and restart the scheduler",
        )],
        Code::EtcdRefused => vec![Remedy::manual(
            "Start the scheduler with another version of etcd",
        )],
        Code::GrowthRefused => {
            vec![super::refusals::mesos_remedy(Some("reserve_resources"))]
        }
        Code::CannotMove => vec![cancel("Add members")],
        Code::NoRoomToGrow if condition.remedies.is_empty() => {
            vec![cancel("Free up resources there")]
        }
        Code::NoPlaceToMove => vec![cancel("Free up capacity on an agent")],
        _ => Vec::new(),
    };
    condition.with_remedies(remedies)
}

/// Whether the pod's failures are still few and recent enough to need no remedy. A relaunch usually
/// fixes a failure, such as a killed executor, and two failures in a row can still be a
/// coincidence.
fn may_recover_by_itself(model: &Assessment<'_>, pod: SlotName) -> bool {
    let slot = model.state.slots().get(pod);
    slot.is_some_and(|slot| slot.failures().in_a_row <= 2)
        && !model.status(pod).has_failed_for(ADVICE_DELAY, model.clock)
}

fn is_replaced_in_place(model: &Model, pod: SlotName) -> bool {
    let request = model
        .state
        .slots()
        .get(pod)
        .and_then(|slot| slot.replacement().request());
    request.is_some_and(|request| request.how.place == ReplaceLocation::InPlace)
}

/// Whether the pod is launching the new member that an update has created. The update fails after
/// the third failed launch.
fn is_starting_with_new_options(model: &Model, pod: SlotName) -> bool {
    let slot = model.state.slots().get(pod).filter(|slot| !slot.votes());
    slot.is_some_and(|slot| slot.is_moved_by_update())
}
