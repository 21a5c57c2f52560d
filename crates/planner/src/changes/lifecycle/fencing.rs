//! Lets a restore proceed without the hosts that an operator has declared to be off (fenced).
//!
//! A fence takes effect only once all other members have stopped. So a restore that ends before
//! then leaves no host fenced.

use etcd_launch::SlotName;

use super::rollback;
use crate::health::{links, quorum, quorum_loss};
use crate::members::giving_up;
use crate::model::state::{Lifecycle, Slot, SwitchStep};
use crate::reconcile::draft::Draft;

/// Whether an operator has declared the pod's host to be off, with `--fenced` or `agent gone`.
pub(crate) fn is_fenced(fenced: &[SlotName], slot: &Slot) -> bool {
    slot.reservation_flags().host_gone || fenced.contains(&slot.name())
}

/// While members stop for a restore or rollback, stops waiting for the tasks that cannot confirm
/// their stop. If such a task returns, it is killed as a stray.
pub(super) fn abandon_unreachable_hosts(draft: &mut Draft<'_>) {
    let is_stopping = matches!(
        draft.state.lifecycle(),
        Lifecycle::Switching(SwitchStep::Stopping)
            | Lifecycle::RollingBack(SwitchStep::Stopping)
    );
    if !is_stopping {
        return;
    }
    let (fenced, others): (Vec<SlotName>, Vec<SlotName>) =
        draft.state.slots().names().partition(|pod| {
            is_fenced(&draft.state.fenced_slots(), draft.slot(*pod))
                && is_silent(draft, *pod)
        });
    let running: Vec<SlotName> = others
        .into_iter()
        .filter(|pod| draft.slot(*pod).runs())
        .collect();
    // Unreachable members that are not fenced can be left behind if they are a minority, which
    // commits nothing. That is unsafe if their cluster has served, because they could still answer
    // reads with the replaced data.
    let can_leave_behind = !rollback::can_resume(&draft.state)
        && running.len() < quorum::majority(quorum::voter_count(&draft.state))
        && running.iter().all(|pod| !draft.is_reachable(*pod));
    if !running.is_empty() && !can_leave_behind {
        return;
    }
    for pod in running.iter().chain(&fenced) {
        draft.slot_mut(*pod).forget_launch();
    }
    for pod in fenced {
        giving_up::abandon_placement(draft, pod, "an operator has fenced it");
    }
    // The fences applied to the abandoned hosts, and must not apply to the next hosts of these
    // pods.
    draft.state.cluster_mut().clear_fences();
}

/// Whether a pod's host is unreachable, or its task has been asked to stop and shows no sign of
/// life. The second check is needed because Mesos takes minutes to notice a lost host. A fenced pod
/// that still responds is stopped like any other.
fn is_silent(draft: &Draft<'_>, pod: SlotName) -> bool {
    let (model, slot) = (draft.model, draft.slot(pod));
    let is_unresponsive = slot.runs()
        && slot.is_stop_requested()
        && !links::is_reporting(model, pod)
        && !model.responds(pod);
    is_unresponsive || quorum_loss::is_host_away(model, pod)
}
