//! One file for each procedure that changes members. Those that operators see as a plan say there
//! what is special about it ([`Procedure`]).

pub mod agents;
pub(crate) mod authentication;
pub(crate) mod corruption;
pub(crate) mod decommission;
pub mod defragment;
pub(crate) mod deploy;
pub(crate) mod downgrade;
pub(crate) mod lifecycle;
pub mod pause;
pub mod planned_maintenance;
pub(crate) mod progress;
pub mod replacement;
pub mod restart;
pub mod restore;
pub(crate) mod rolling_restart;
pub mod rollout;
pub(crate) mod rotate_ca;
pub mod shutdown;
pub(crate) mod switch_tls;
pub(crate) mod undone_steps;
pub(crate) mod uninstall;
pub(crate) mod update;
pub(crate) mod upgrade;
pub mod verification;
pub mod volumes;

use etcd_launch::SlotName;

use crate::changes::update::rolling::{self, PendingRestart};
use crate::model::assessment::Assessment;
use crate::model::overrides::PlanName;
use crate::model::state::PersistedState;
use crate::procedure::Procedure;
use crate::reconcile::draft::Draft;

/// The procedure behind a plan.
pub(crate) fn of(plan: PlanName) -> &'static dyn Procedure {
    match plan {
        PlanName::Deploy => &deploy::DeployPlan,
        PlanName::Recovery => &deploy::RecoveryPlan,
        PlanName::Update => &update::UpdatePlan,
        PlanName::RollingRestart => &rolling_restart::RollingRestartPlan,
        PlanName::Decommission => &decommission::DecommissionPlan,
        PlanName::Maintenance => &defragment::MaintenancePlan,
        PlanName::SwitchTls => &switch_tls::SwitchTlsPlan,
        PlanName::RotateCa => &rotate_ca::RotateCaPlan,
        PlanName::Restore => &restore::RestorePlan,
    }
}

/// Whether a pod must be restarted for this plan, whatever other plans want of it.
pub(crate) fn is_due(
    model: &Assessment<'_>,
    state: &PersistedState,
    plan: PlanName,
    index: SlotName,
) -> bool {
    let slot = state.slots().get(index);
    slot.is_some_and(|slot| of(plan).is_due(model, state, slot))
        && !state.overrides().is_forced(plan, index.current())
        && !update::is_spared(model, index)
}

/// All pods that must be restarted now, each for the first plan that wants it.
pub(crate) fn all_due(draft: &Draft<'_>) -> Vec<PendingRestart> {
    let pods = draft.state.slots().names();
    let due = pods
        .filter(|pod| !shutdown::starts_unchanged(draft, *pod))
        .filter_map(|pod| {
            let mut plans = PlanName::ALL.into_iter();
            let plan =
                plans.find(|plan| is_due(draft.model, &draft.state, *plan, pod))?;
            Some(PendingRestart {
                pod,
                plan,
                procedure: of(plan),
            })
        });
    due.collect()
}

/// Whether a pod is through with a plan that restarts one member after the other. What an
/// operator said about its step can then be forgotten.
pub(crate) fn is_done(
    model: &Assessment<'_>,
    state: &PersistedState,
    plan: PlanName,
    index: SlotName,
) -> bool {
    let Some(pod) = state.slots().get(index) else {
        return true;
    };
    let stops = rolling::is_stopping(pod);
    let is_left = of(plan).has_work_left(model, state, index);
    let is_left = is_left.unwrap_or_else(|| stops || is_due(model, state, plan, index));
    !is_left || state.overrides().is_forced(plan, index) && !stops
}
