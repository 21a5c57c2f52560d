//! Members that the target no longer wants leave the cluster, one at a time, the highest
//! pod first, while all members are healthy. Their volumes are kept until an operator
//! gives them up.

use etcd_launch::SlotName;

use crate::members::{giving_up, removal};
use crate::model::state::{PersistedState, Slots};
use crate::model::target::Target;
use crate::procedure::Procedure;
use crate::reconcile::draft::Draft;

pub(crate) struct DecommissionPlan;

impl Procedure for DecommissionPlan {
    /// Who has left does not leave again.
    fn repeat(&self, _: &mut Slots, _: SlotName) {}
}

/// Pods that the target does not want. The next one to leave is first.
pub(crate) fn surplus(state: &PersistedState, target: &Target) -> Vec<SlotName> {
    let slots = state.slots().names().rev();
    slots.filter(|index| !target.wants(*index)).collect()
}

/// Removes pods whose member has left. If a member has voted on the volume, an operator
/// decides about the volume.
pub(crate) fn remove_decommissioned_pods(draft: &mut Draft<'_>) {
    for index in surplus(&draft.state, &draft.model.target) {
        if !giving_up::has_left(draft, index) {
            continue;
        }
        let had_place = draft.slot(index).placement().is_some();
        giving_up::abandon_placement(draft, index, removal::DECOMMISSIONED);
        draft.state.slots_mut().remove(index);
        let left = draft.state.left_volumes_mut().last_mut();
        if let Some(volume) =
            left.filter(|volume| had_place && volume.awaits_replacement())
        {
            volume.retain_for_operator();
        }
    }
}
