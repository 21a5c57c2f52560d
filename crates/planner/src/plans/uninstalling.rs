//! The plan that removes the service. It has the name `deploy`, since DC/OS waits for that
//! one before it deletes the scheduler.

use std::collections::BTreeMap;

use etcd_launch::SlotName;

use super::{PhaseView, PlanView, Status, StepView, Strategy};
use crate::model::Model;
use crate::model::overrides::{PhaseName, PlanName};
use crate::model::state::Uninstall;
use crate::waiting::WaitingReason;

/// The plan. Steps that are done are not listed.
pub(super) fn plan(
    model: &Model,
    uninstall: &Uninstall,
    waiting: &BTreeMap<SlotName, WaitingReason>,
) -> PlanView {
    let tasks = model
        .state
        .slots()
        .names()
        .map(|pod| StepView::new(pod, Status::Started, waiting.get(&pod).cloned()));
    let places = model.state.left_volumes().iter().map(|place| StepView {
        pod: place.pod().slot(),
        name: format!("unreserve-{}", place.placement().reservation_id.0),
        status: Status::Pending,
        waiting: None,
    });
    let phases = vec![
        phase("kill-tasks", tasks.collect()),
        phase("unreserve-resources", places.collect()),
        PhaseView {
            status: match uninstall.complete {
                true => Status::Complete,
                false => Status::Pending,
            },
            ..phase("deregister-service", Vec::new())
        },
    ];
    let statuses: Vec<Status> = phases.iter().map(|phase| phase.status).collect();
    PlanView {
        name: PlanName::Deploy.as_str(),
        strategy: Strategy::Serial,
        status: Status::of_parts(&statuses, true, false),
        waiting: None,
        phases,
        errors: Vec::new(),
        left_undone: Vec::new(),
    }
}

fn phase(name: &str, steps: Vec<StepView>) -> PhaseView {
    super::phase(PhaseName(name.to_owned()), Strategy::Parallel, steps, None)
}
