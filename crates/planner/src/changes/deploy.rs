//! The plans that start members: `deploy` for their first start, and `recovery` for every later
//! one.

use etcd_config::DeployStrategy;
use etcd_launch::SlotName;

use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::overrides::{Approval, PhaseName, PlanName, PlanPart};
use crate::model::state::{PersistedState, Slots};
use crate::model::target::Target;
use crate::procedure::Procedure;
use crate::quorum_guard::plan_order;
use crate::waiting::WaitingReason;

pub(crate) struct DeployPlan;

impl Procedure for DeployPlan {
    fn awaited_approval(
        &self,
        model: &Assessment<'_>,
        state: &PersistedState,
    ) -> Option<WaitingReason> {
        let part = PlanPart::phase(PlanName::Deploy, PhaseName::agents());
        plan_order::awaits_approval(state, &model.target)
            .then_some(WaitingReason::AwaitsApproval { part })
    }

    fn approve(&self, model: &mut Model) {
        let approved = &mut model.state.overrides_mut().approved;
        *approved = match approved {
            Approval::Nothing => Approval::First,
            Approval::First | Approval::All => Approval::All,
        };
    }

    fn repeat(&self, slots: &mut Slots, step: SlotName) {
        if let Some(slot) = slots.get_mut(step) {
            slot.repeat_deployment();
        }
        RecoveryPlan.repeat(slots, step);
    }

    fn strategy(&self, target: &Target) -> DeployStrategy {
        target.deploy_strategy
    }

    fn errors(&self, model: &Model) -> Vec<String> {
        model.observed.target_errors.clone()
    }
}

pub(crate) struct RecoveryPlan;

impl Procedure for RecoveryPlan {}
