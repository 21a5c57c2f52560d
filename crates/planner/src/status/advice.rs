//! Completes the advice: marks the remedies that would be refused, and gives each fault a next step.

use etcd_conditions::{
    Action, Category, Code, Condition, Pod, Precondition, Remedy, Verdict,
    accepted_remedies,
};
use etcd_launch::SlotName;

use super::checks::{self, failing, open_files, overdue};
use super::facts::ManualRollback;
use super::input::Input;
use super::remedies::command_for;
use crate::health::{alarms, links, planned};
use crate::members::launch_config;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::command::Command;

/// Returns the conditions as operators see them, with their final remedies. The conditions for
/// overdue waits are added here and not by a check, because they are omitted for a subject that
/// already has an actionable remedy.
pub(super) fn with_final_remedies(
    input: &Input<'_>,
    mut conditions: Vec<Condition>,
) -> Vec<Condition> {
    if !input.control.is_state_trusted() {
        return conditions;
    }
    let model = input.model;
    for condition in &mut conditions {
        if let Some(remedies) = open_files::remedies(model, condition) {
            condition.remedies = remedies;
        }
        // Setup findings, which `doctor` shows, are not marked as refused. Their text already
        // states what their command needs first, such as another agent.
        if condition.code.category() != Category::Setup {
            mark_refused(model, &mut condition.remedies);
        }
    }
    conditions.extend(overdue::conditions(input, &conditions));
    checks::sort_by_urgency(&mut conditions);
    for condition in &mut conditions {
        append_last_resort_remedy(model, condition);
    }
    advise_on_full_database(model, &mut conditions);
    ensure_next_step(model, &mut conditions);
    use_manual_rollback(input, &mut conditions);
    conditions
}

fn mark_refused(model: &Assessment<'_>, remedies: &mut Vec<Remedy>) {
    for remedy in remedies.iter_mut() {
        remedy.refused = refusal_reason(model, remedy);
    }
    let refused_restart = remedies.iter().position(|remedy| {
        remedy.refused.is_some()
            && matches!(remedy.actions.last(), Some(Action::RestartPod { .. }))
    });
    // If no member serves, drop the refused restart and all remedies after it. The refusal would
    // claim that the restart loses the quorum, and name the other members as the ones to repair.
    if let Some(first) = refused_restart
        && !model.pods().any(|pod| model.is_seen_serving(pod))
    {
        remedies.truncate(first);
    }
}

/// Appends a last-resort remedy that does without the faulty member's host, because the cause of
/// the fault may be beyond repair.
fn append_last_resort_remedy(model: &Assessment<'_>, condition: &mut Condition) {
    let Some(pod) = faulty_member(model, condition) else {
        return;
    };
    let mut actions = accepted_remedies(&condition.remedies)
        .iter()
        .flat_map(|remedy| &remedy.actions);
    let has_last_resort = actions
        .any(|action| matches!(action, Action::ReplacePod { .. } | Action::CancelUpdate));
    if has_last_resort || !model.has_quorum() {
        return;
    }
    let remedy = replacement_remedy(model, pod).only_if(Precondition::NothingElseHelps);
    if refusal_reason(model, &remedy).is_none() {
        condition
            .remedies
            .retain(|earlier| earlier.refused.is_none());
        condition.remedies.push(remedy);
    }
}

/// Returns the member whose replacement would end the fault that `condition` describes.
fn faulty_member(model: &Assessment<'_>, condition: &Condition) -> Option<SlotName> {
    let pod = condition.pod()?;
    if !condition.needs_operator() {
        return None;
    }
    match condition.code {
        // Replacing the member would not help if only the scheduler's or Mesos' connection to it is
        // at fault.
        Code::Degraded if model.finding(pod).is_only_cut_off() => None,
        Code::Flapping
            if model.status(pod).gap().is_some()
                && model.finding(pod).is_only_cut_off() =>
        {
            None
        }
        Code::Degraded | Code::Flapping | Code::RepeatedCrashes => Some(pod),
        // The fault may be at either end of the peer link.
        Code::PeerLinkDown => {
            let sources = links::failed_links(model)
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

fn replacement_remedy(model: &Model, pod: SlotName) -> Remedy {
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

/// Adds remedies to a `NoSpace` condition that has none. If freeing space is blocked by a pod that
/// has no voter to replace, the remedies of that pod's own fault are what ends the outage.
fn advise_on_full_database(model: &Assessment<'_>, conditions: &mut [Condition]) {
    let is_unadvised = |condition: &Condition| {
        condition.code == Code::NoSpace && condition.remedies.is_empty()
    };
    let Some(outage_index) = conditions.iter().position(is_unadvised) else {
        return;
    };
    let Some(pod) = alarms::blocking_member(model) else {
        return;
    };
    let mut remedies = vec![Remedy::manual(format!(
        "Writes depend on {pod}, which has to serve first"
    ))];
    let mut pod_conditions = conditions
        .iter()
        .filter(|condition| condition.pod() == Some(pod));
    if let Some(fault) = pod_conditions.find(|condition| condition.needs_operator()) {
        remedies.extend_from_slice(&fault.remedies);
    }
    conditions[outage_index].remedies = remedies;
}

/// Makes sure that a service with a fault shows at least one actionable remedy. If no condition has
/// one, a remedy is added for each member that has been failing or starting for a long time, and
/// for each condition whose first remedy would be refused.
fn ensure_next_step(model: &Assessment<'_>, conditions: &mut [Condition]) {
    let mut relevant = conditions.to_vec();
    relevant.retain(|condition| !overdue::is_side_issue(condition));
    if relevant.iter().any(Condition::has_next_step)
        || Verdict::from_conditions(&relevant) < Verdict::Attention
    {
        return;
    }
    for condition in conditions {
        if condition.needs_operator() {
            condition.remedies.insert(0, fallback_remedy(condition));
            continue;
        }
        let (Code::Degraded | Code::MemberChanging, Some(pod)) =
            (condition.code, condition.pod())
        else {
            continue;
        };
        condition
            .remedies
            .extend(failing::generic_remedy(model, pod));
    }
}

/// Returns the fallback advice for a condition whose first remedy would be refused: to read the
/// logs or the events.
fn fallback_remedy(condition: &Condition) -> Remedy {
    let actions = condition.remedies.iter().flat_map(|remedy| &remedy.actions);
    let log = actions
        .filter(|action| matches!(action, Action::ShowLogs { .. }))
        .cloned()
        .chain(condition.pod().map(Action::logs))
        .next();
    match log {
        Some(log) => Remedy::command("Look for the cause in", log),
        None => Remedy::manual("Look for the cause in `events`"),
    }
}

/// Replaces the remedy `update cancel` with a manual rollback if that command cannot undo the
/// failed update.
fn use_manual_rollback(input: &Input<'_>, conditions: &mut [Condition]) {
    let components = input.facts.components.as_ref();
    let Some(rollback) = components.and_then(|facts| facts.manual_rollback.as_ref())
    else {
        return;
    };
    if !launch_config::has_failed_update(input.model) {
        return;
    }
    for remedy in conditions
        .iter_mut()
        .flat_map(|condition| &mut condition.remedies)
    {
        if remedy.actions.contains(&Action::CancelUpdate) {
            *remedy = rollback.remedy();
        }
    }
}

impl ManualRollback {
    /// Returns the remedy to show instead of `update cancel`.
    #[must_use]
    pub fn remedy(&self) -> Remedy {
        match self {
            ManualRollback::SetEtcd(options) => Remedy::command(
                "To return to the previous etcd, run",
                Action::SetOptions {
                    options: options.clone(),
                },
            ),
            ManualRollback::RestorePackage => Remedy::manual(
                "To return to the previous binaries, go back to the previous package version. \
                 `update package-versions` lists the versions",
            ),
            ManualRollback::RestoreBinaries => Remedy::manual(
                "To return to the previous binaries, put them back on the scheduler's host, and restart the scheduler",
            ),
            ManualRollback::Unknown => Remedy::manual(
                "No earlier options are known that all members ran. Correct the options with `update start`",
            ),
        }
    }
}

/// If the remedy ends with a command that repairs a pod, returns why the scheduler would refuse
/// that command now.
fn refusal_reason(model: &Model, remedy: &Remedy) -> Option<String> {
    let command = command_for(remedy.actions.last()?)?;
    let is_repair = matches!(
        command,
        Command::RestartPod { .. }
            | Command::ReplacePod { .. }
            | Command::ForceRestartPod { .. }
            | Command::CancelReplace { .. }
    );
    if !is_repair {
        return None;
    }
    let refusal = command.validate(model, String::new()).err()?;
    Some(refusal.to_string())
}
