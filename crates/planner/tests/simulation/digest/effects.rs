//! Extracts, for the digest, the arguments of an effect that reach Mesos, an executor or etcd, but
//! that its `Display` text leaves out.

use etcd_planner::Effect;
use etcd_planner::model::effect::OfferOperation;
use etcd_planner::model::programs::Programs;
use etcd_planner::model::state::Placement;
use serde_json::{Value, json};

pub(super) fn arguments(effect: &Effect) -> Value {
    match effect {
        Effect::Accept {
            offer_id,
            operations,
            ..
        } => {
            let operations: Vec<Value> =
                operations.iter().map(operation_arguments).collect();
            json!([offer_id.0, operations])
        }
        Effect::Release {
            offer_id,
            placement,
            has_volume,
            shown,
            ..
        } => {
            json!([
                offer_id.0,
                describe_reservation(placement),
                has_volume,
                shown.to_string()
            ])
        }
        Effect::Decline { offers, .. } => offers.iter().map(|id| id.0.as_str()).collect(),
        Effect::Reconcile { tasks } => tasks
            .iter()
            .map(|(task, agent)| format!("{task} {agent}"))
            .collect(),
        Effect::Kill {
            task_id,
            agent_id,
            is_short,
            ..
        } => json!([task_id.0, agent_id.0, is_short]),
        Effect::ChangePeerUrl { member_id, .. } => json!(member_id.to_string()),
        Effect::RenewCertificates {
            agent_id,
            executor_id,
            ..
        }
        | Effect::EndDrain {
            agent_id,
            executor_id,
            ..
        }
        | Effect::Drain {
            agent_id,
            executor_id,
            ..
        } => json!([agent_id.0, executor_id.0]),
        Effect::AskVolume {
            agent_id,
            executor_id,
            request,
            ..
        } => json!([agent_id.0, executor_id.0, request]),
        Effect::RunTrial {
            agent_id,
            executor_id,
            id,
            program,
            tuning,
            user,
            ..
        } => {
            let program = program.as_ref().map(etcd_version);
            json!([agent_id.0, executor_id.0, id, program, tuning, user])
        }
        Effect::Defragment { limit, .. } => json!(limit.as_secs_f64()),
        Effect::BackUpBeforeStop { since } => json!(since.0),
        Effect::TakeSnapshot { target } => json!(target.0),
        Effect::PrepareRestore {
            must_save,
            without_saving,
            ..
        } => json!([must_save, without_saving]),
        Effect::VerifyBackup {
            offer_id,
            role,
            verification,
            task,
            executor,
            programs,
            ..
        } => json!([
            offer_id.0,
            role,
            verification.task_id.0,
            task.to_string(),
            executor.to_string(),
            etcd_version(programs)
        ]),
        Effect::SwitchAuthentication {
            password, revokes, ..
        } => json!([password, revokes]),
        Effect::Suppress
        | Effect::Revive
        | Effect::ReconcileAll
        | Effect::AddLearner { .. }
        | Effect::Promote { .. }
        | Effect::RemoveMember { .. }
        | Effect::Disarm { .. }
        | Effect::Compact { .. }
        | Effect::EnableDowngrade { .. }
        | Effect::CancelDowngrade
        | Effect::TearDown
        | Effect::MoveLeader { .. } => Value::Null,
    }
}

fn operation_arguments(operation: &OfferOperation) -> Value {
    match operation {
        OfferOperation::Reserve(placement) | OfferOperation::CreateVolume(placement) => {
            describe_reservation(placement)
        }
        OfferOperation::ReserveMore { id, placement, .. }
        | OfferOperation::UnreserveSurplus { id, placement, .. }
        | OfferOperation::ResizeVolume { id, placement, .. } => {
            json!([id.0, describe_reservation(placement)])
        }
        OfferOperation::Launch(order) => json!([
            order.task_id.0,
            order.executor_id.0,
            describe_reservation(&order.placement),
            etcd_version(&order.programs),
            order.spec
        ]),
    }
}

fn describe_reservation(placement: &Placement) -> Value {
    let needs = &placement.needs;
    json!(format!(
        "{} {} {}: {} CPUs, {} of memory, {} of disk, ports {} and {}",
        placement.agent_id,
        placement.reservation_id,
        placement.volume_id,
        needs.cpus,
        needs.mem,
        needs.volume,
        needs.client_port,
        needs.peer_port
    ))
}

fn etcd_version(binaries: &Programs) -> Option<String> {
    binaries.version.map(|version| version.to_string())
}
