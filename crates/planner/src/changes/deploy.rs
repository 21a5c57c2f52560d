//! The plans that start members: `deploy` for the first time, `recovery` from then on.

use etcd_config::DeployStrategy;
use etcd_launch::PodIndex;

use crate::floor::plan_order;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::overrides::{Approval, PhaseName, PlanName, PlanPart};
use crate::model::record::{Record, Seats};
use crate::model::target::Target;
use crate::procedure::Procedure;
use crate::words::WaitingReason;

pub(crate) struct Plan;

impl Procedure for Plan {
    fn awaits(&self, model: &Assessment<'_>, record: &Record) -> Option<WaitingReason> {
        let part = PlanPart::phase(PlanName::Deploy, PhaseName::agents());
        plan_order::awaits_approval(record, &model.target)
            .then_some(WaitingReason::AwaitsApproval { part })
    }

    fn approve(&self, model: &mut Model) {
        let approved = &mut model.record.overrides.approved;
        *approved = match approved {
            Approval::Nothing => Approval::First,
            Approval::First | Approval::All => Approval::All,
        };
    }

    fn repeat(&self, seats: &mut Seats, step: PodIndex) {
        if let Some(seat) = seats.get_mut(step) {
            seat.deployed = false;
        }
        Recovery.repeat(seats, step);
    }

    fn strategy(&self, target: &Target) -> DeployStrategy {
        target.deploy_strategy
    }

    fn errors(&self, model: &Model) -> Vec<String> {
        model.observed.target_errors.clone()
    }
}

pub(crate) struct Recovery;

impl Procedure for Recovery {}
