//! The cause of a member's fault may be beyond repair. So its advice ends with a way to do without that host.

use etcd_conditions::{Action, Code, Condition, Pod, Precondition, Remedy, accepted};
use etcd_launch::SlotName;

use crate::health::{alarms, links, planned};
use crate::model::Model;
use crate::model::assessment::Assessment;

pub(super) fn append_last_remedy(model: &Assessment<'_>, condition: &mut Condition) {
    let Some(pod) = faulty_member(model, condition) else {
        return;
    };
    let mut actions = accepted(&condition.remedies)
        .iter()
        .flat_map(|remedy| &remedy.actions);
    let has_way_out = actions
        .any(|action| matches!(action, Action::ReplacePod { .. } | Action::CancelUpdate));
    if has_way_out || !model.has_quorum() {
        return;
    }
    let remedy = way_out(model, pod).only_if(Precondition::NothingElseHelps);
    if super::refusal(model, &remedy).is_none() {
        condition
            .remedies
            .retain(|earlier| earlier.refused.is_none());
        condition.remedies.push(remedy);
    }
}

/// The member whose replacement would end this fault.
fn faulty_member(model: &Assessment<'_>, condition: &Condition) -> Option<SlotName> {
    let pod = condition.pod().filter(|_| condition.needs_operator())?;
    match condition.code {
        // A new member would not help if only the scheduler's view of this one is disturbed.
        Code::Degraded if model.finding(pod).is_only_cut_off() => None,
        Code::Flapping
            if model.status(pod).gap().is_some()
                && model.finding(pod).is_only_cut_off() =>
        {
            None
        }
        Code::Degraded | Code::Flapping | Code::RepeatedCrashes => Some(pod),
        // The fault may be at either end.
        Code::PeerLinkDown => {
            let sources = links::failed(model)
                .filter(|link| link.to == pod)
                .map(|link| link.from);
            [pod]
                .into_iter()
                .chain(sources)
                .find(|end| model.status(*end).is_fault())
        }
        Code::Overdue | Code::ExecutorSilent => {
            planned::is_stop_overdue(model, pod).then_some(pod)
        }
        _ => None,
    }
}

fn way_out(model: &Model, pod: SlotName) -> Remedy {
    let has_old_member = !pod.is_leaving() && model.state.slots().has(pod.leaving());
    let pod = Pod(pod);
    if has_old_member {
        Remedy::command(
            "If the fault stays, keep the old member with",
            Action::CancelReplacement { pod },
        )
    } else {
        Remedy::command("If the fault stays, run", Action::replace(pod.0))
    }
}

/// If a full database waits for a pod that has no voter to replace, that pod's next step ends the outage.
pub(super) fn explain_full_database(
    model: &Assessment<'_>,
    conditions: &mut [Condition],
) {
    let is_unadvised = |condition: &Condition| {
        condition.code == Code::NoSpace && condition.remedies.is_empty()
    };
    let Some(outage) = conditions.iter().position(is_unadvised) else {
        return;
    };
    let Some(pod) = alarms::blocking_member(model) else {
        return;
    };
    let of_pod = conditions
        .iter()
        .find(|condition| condition.pod() == Some(pod) && condition.needs_operator());
    let mut remedies = vec![Remedy::manual(format!(
        "Writes depend on {pod}, which has to serve first"
    ))];
    remedies.extend(
        of_pod
            .into_iter()
            .flat_map(|condition| condition.remedies.clone()),
    );
    conditions[outage].remedies = remedies;
}
