//! Reports why the scheduler is not managing the members as usual.

use etcd_conditions::{Code, Condition, Subject};

use super::{other_clusters, waiting};
use crate::changes::shutdown;
use crate::model::Model;
use crate::model::adoption::AdoptionRefusal;
use crate::model::observed::MesosLink;
use crate::status::input::{Control, Input};
use crate::waiting::WaitingReason;

pub(super) fn conditions(input: &Input<'_>) -> Vec<Condition> {
    let model = input.model;
    let mut conditions = match input.control {
        Control::OutdatedState => {
            return Vec::from_iter(other_clusters::outdated_state_condition(model));
        }
        Control::AdoptionHeld => {
            let cause = "the members have a quorum, and are not managed yet";
            return vec![Condition::of_service(Code::NotManaged, cause)];
        }
        Control::EarlierService => vec![earlier_service_condition(model)],
        // The stop is reported here in case the service's waiting reason is something else, such as
        // a missing Mesos master.
        Control::Stopped => {
            let reason = shutdown::waiting_reason(model)
                .filter(|reason| input.facts.service_waiting.as_ref() != Some(reason));
            Vec::from_iter(
                reason.map(|reason| waiting::condition(Subject::Service, &reason)),
            )
        }
        Control::Uninstalling | Control::Managed => Vec::new(),
    };
    conditions.extend(other_clusters::earlier_cluster_conditions(model));
    // The uninstall has no waiting reason of its own while the service waits for something else, such as a master.
    let is_reported = matches!(
        input.facts.service_waiting,
        Some(WaitingReason::Uninstalling { .. } | WaitingReason::Uninstalled { .. })
    );
    if model.state.uninstall().is_some() && !is_reported {
        conditions.push(Condition::of_service(
            Code::Uninstalling,
            "the service is being uninstalled",
        ));
    }
    conditions
}

/// Reports that members of an earlier service may still run. A scheduler without state probes no
/// member, so it cannot report the service as down.
fn earlier_service_condition(model: &Model) -> Condition {
    let mut cause = "no member is managed yet, and those of an earlier service may still serve clients".to_owned();
    if let Some(AdoptionRefusal::HasScheduler(_)) = model.observed.not_adopted
        && let MesosLink::Disconnected { why } = &model.observed.mesos
    {
        cause += &format!(" ({why})");
    }
    Condition::of_service(Code::NotManaged, cause)
}
