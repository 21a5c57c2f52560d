//! Derives the [`Assessment`] from each member's history and newest observations.

use std::time::Duration;

use etcd_launch::SlotName;

use super::witness_table::WitnessTable;
use super::{answers, finding, member_status, planned};
use crate::model::Model;
use crate::model::assessment::{Assessment, MemberHealth};
use crate::model::member_status::Symptom;
use crate::model::state::Slot;

/// The kill is repeated if a task still runs after this long, since the first kill may not have
/// reached the agent.
pub(crate) const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// A member that keeps failing and returning counts as down once its replacement has waited this long.
const STABILITY_TIMEOUT: Duration = Duration::from_secs(30);

/// Derives the health of all members from the observations in the model.
pub fn assess(model: &Model) -> Assessment<'_> {
    let slots = model.state.slots().iter();
    let members = slots.map(|(pod, slot)| (pod, health(model, pod, slot)));
    let members = members.collect();
    Assessment { model, members }
}

fn health(model: &Model, pod: SlotName, slot: &Slot) -> MemberHealth {
    let table = WitnessTable::of(model, pod);
    let finding = finding::derive(&table);
    let status = member_status::from_finding(model, pod, finding);
    let is_unprobed = finding::awaits_first_probe(&table, finding);
    // An etcd may well serve although Mesos does not reach its agent.
    let is_unreachable = model.is_unreachable(pod) && !is_unprobed;
    // The kill of a failed member is overdue sooner than that of a healthy member, because a failed
    // member has no clients to drain.
    let is_late =
        |since| status.is_fault() && model.clock.since(since) >= KILL_RETRY_INTERVAL;
    let ignores_kill = slot.is_stop_requested()
        && slot.runs()
        && !model.is_unreachable(pod)
        && (model.history(pod).stopping_since.is_some_and(is_late)
            || planned::is_stop_overdue(model, pod));
    let has_lasting_fault = status
        .has_failed_for(member_status::DOWN_TIMEOUT, model.clock)
        || status.is_fault()
            && slot.is_to_be_replaced()
            && has_exceeded_stability_timeout(model, pod);
    // A member in a planned restart does not count as down while it has no task. Otherwise a
    // replacement would remove it between its two tasks, before its successor has joined.
    let is_clearly_down = is_unreachable
        || !slot.runs() && !planned::is_restarting(slot, status)
        || !slot.membership().has_vote()
        || status.symptom() == Some(Symptom::Corrupt);
    MemberHealth {
        status,
        finding,
        // A member that was asked to stop and is hung or unreachable is down even if it still
        // serves, because the quorum guard has counted it as down since the kill.
        is_down: ignores_kill
            || slot.is_stop_requested() && is_unreachable
            || !status.is_serving()
                && (is_clearly_down
                    || has_lasting_fault && !awaits_quorum(model, pod) && !is_unprobed),
        ignores_kill,
    }
}

fn has_exceeded_stability_timeout(model: &Model, pod: SlotName) -> bool {
    let wait = model.waits.get(&pod.into());
    wait.is_some_and(|wait| wait.elapsed.values().sum::<Duration>() >= STABILITY_TIMEOUT)
}

/// Whether the member responds but no member has a quorum. Such a member may be healthy and only
/// waiting for the others.
fn awaits_quorum(model: &Model, pod: SlotName) -> bool {
    model.responds(pod) && !answers::all(model).any(|(_, answer)| answer.linearizable)
}
