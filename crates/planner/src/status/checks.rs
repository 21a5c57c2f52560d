//! All conditions that follow from the model. The scheduler adds those of its own state.

mod escalation;
mod evidence;
mod failed_update;
mod failing;
mod flapping;
mod members;
pub mod notes;
mod notices;
mod open_files;
mod overdue;
mod refusals;
mod replace_after;
mod scheduler_host;
mod settings;
mod waiting;

use std::collections::BTreeMap;

use etcd_conditions::{Action, Code, Condition, PlanCommand, Pod, Remedy};
use etcd_launch::SlotName;
pub use waiting::of_service;

use self::scheduler_host::HostTrouble;
use crate::changes::corruption;
use crate::changes::lifecycle::{advice, candidates};
use crate::commands::judging::Command;
use crate::floor::plan_order;
use crate::health::{alarms, assess, clocks, planned};
use crate::model::Model;
use crate::model::adoption::{self, NotAdopted};
use crate::model::assessment::Assessment;
use crate::model::observed::MesosLink;
use crate::model::offer::Hostname;
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::plan_command::PlanVerb;
use crate::model::state::{Lifecycle, NewPlace};
use crate::plans::PlanView;
use crate::view::{kept_volumes, other_clusters, risks};
use crate::waiting::WaitingReason;

/// Every condition that holds, the most urgent first.
///
/// `waiting` and `service_waiting` are those of the decision that `model` has absorbed, and
/// `plans` is the view of both.
#[must_use]
pub fn all(
    model: &Model,
    waiting: &BTreeMap<SlotName, WaitingReason>,
    service_waiting: Option<&WaitingReason>,
    plans: &[PlanView],
) -> Vec<Condition> {
    let model = &assess(model);
    let unmanaged = earlier_members(model);
    let is_managed = model.state.uninstall().is_none() && unmanaged.is_none();
    let trouble = HostTrouble::find(model).filter(|_| is_managed);
    let mut conditions = Vec::from_iter(match service_waiting {
        Some(reason)
            if reason.condition_code() == Code::NotConnected
                && planned::is_subscribing(model) =>
        {
            Some(Condition::of_service(
                Code::Subscribing,
                "connecting to a Mesos master",
            ))
        }
        Some(WaitingReason::NotAdopted {
            why: NotAdopted::NoAuthorities(framework),
        }) if model.inventory.has_restored_cas => {
            Some(adoption::silent_with_restored_cas(framework))
        }
        reason => reason.and_then(of_service),
    });
    if let Some(later) = other_clusters::of_outdated_state(model) {
        // All else follows from a state that may be out of date, and its remedies could destroy the current data.
        conditions.push(later);
        let held = waiting
            .iter()
            .filter(|(_, reason)| reason.condition_code() == Code::OtherCluster);
        conditions.extend(
            held.filter_map(|(pod, reason)| waiting::of_pod(model, *pod, reason)),
        );
        conditions.sort_by_key(|condition| condition.code);
        return conditions;
    }
    let is_held = matches!(service_waiting, Some(WaitingReason::NotAdopted { .. }));
    if is_held && model.state.is_adopting() && model.inventory.needed_count.is_some() {
        // The state lacks the members' IDs, so every other condition would take them for failed.
        let cause = "the members have a quorum, and are not managed yet";
        conditions.push(Condition::of_service(Code::NotManaged, cause));
        return conditions;
    }
    conditions.extend(other_clusters::of_earlier_clusters(model));
    conditions.extend(unmanaged);
    if model.state.uninstall().is_some()
        && !conditions.iter().any(|condition| {
            [Code::Uninstalling, Code::Uninstalled].contains(&condition.code)
        })
    {
        conditions.push(Condition::of_service(
            Code::Uninstalling,
            "the service is being uninstalled",
        ));
    }
    if is_managed {
        conditions.extend(of_cluster(model, trouble.as_ref()));
        conditions.extend(clocks::conditions(model));
        conditions.extend(flapping::conditions(model));
        conditions.extend(replace_after::conditions(model));
        conditions.extend(failed_update::condition(model));
        conditions.extend(evidence::disputed_member_list(model));
        conditions.extend(settings::conditions(model));
        conditions.extend(risks::conditions(model));
        conditions.extend(kept_volumes::conditions(model));
    }
    conditions.extend(refusals::conditions(model));
    let of_pods = waiting
        .iter()
        .filter_map(|(pod, reason)| waiting::of_pod(model, *pod, reason));
    conditions.extend(of_pods);
    if is_managed {
        conditions.extend(waiting::of_plans(model, plans));
        let of_members = members::conditions(model, &conditions, trouble.as_ref());
        conditions.extend(of_members);
        conditions.extend(match trouble {
            Some(trouble) => Some(trouble.into_condition(model)),
            None => scheduler_host::pauses(model),
        });
    }
    conditions.extend(notices::conditions(model));
    settings::explain_failed_links(&mut conditions);
    open_files::explain_faults(model, &mut conditions);

    let by_urgency = |one: &Condition, other: &Condition| {
        (one.code, &one.subject).cmp(&(other.code, &other.subject))
    };
    conditions.sort_by(by_urgency);
    conditions.dedup_by(|later, first| {
        let is_same_fault = later.is_current()
            && (later.code, &later.subject) == (first.code, &first.subject);
        is_same_fault && later.cause == first.cause
    });
    for remedy in conditions
        .iter_mut()
        .flat_map(|condition| &mut condition.remedies)
    {
        remedy.refused = refusal(model, remedy);
    }
    if !model.pods().any(|pod| model.is_seen_serving(pod)) {
        conditions.iter_mut().for_each(drop_refused_restart);
    }
    // No member is launched before the next restore, whatever is mounted.
    if model.state.lifecycle().lacks_source() {
        conditions.retain(|condition| condition.code != Code::DataMissing);
    }
    conditions.extend(overdue::conditions(model, &conditions));
    conditions.sort_by(by_urgency);
    for condition in &mut conditions {
        escalation::append_last_remedy(model, condition);
    }
    escalation::explain_full_database(model, &mut conditions);
    members::ensure_next_step(model, &mut conditions);
    conditions
}

/// A scheduler without state asks no member, so it cannot call the service down.
fn earlier_members(model: &Model) -> Option<Condition> {
    let mut cause = "no member is managed yet, and those of an earlier service may still serve clients".to_owned();
    match (
        model
            .observed
            .not_adopted
            .as_ref()
            .filter(|_| !model.state.has_begun())?,
        &model.observed.mesos,
    ) {
        (NotAdopted::VolumesMissing { .. }, _) => return None,
        (NotAdopted::HasScheduler(_), MesosLink::Disconnected { why }) => {
            cause += &format!(" ({why})")
        }
        _ => {}
    }
    Some(Condition::of_service(Code::NotManaged, cause))
}

/// What keeps the cluster as a whole from taking writes.
fn of_cluster(model: &Assessment<'_>, trouble: Option<&HostTrouble>) -> Vec<Condition> {
    let outage =
        advice::outage(model).map(|outage| with_resume(model, outage.condition()));
    let outage = outage
        .filter(|outage| !trouble.is_some_and(|trouble| trouble.explains_outage(outage)));
    let mut conditions = Vec::from_iter(outage.map(|outage| match outage.code {
        Code::NoQuorum => candidates::attach(model, outage),
        _ => outage,
    }));
    conditions.extend(alarms::full_databases(model, &model.state));
    conditions.extend(corruption::difference(model));
    if !corruption::corrupt_members(model).is_empty() {
        let cause = "etcd has raised the alarm CORRUPT, and refuses writes";
        conditions.push(Condition::of_service(Code::CorruptAlarm, cause));
    }
    conditions.extend(without_cluster(model));
    conditions
}

/// What the service does while it has no cluster.
fn without_cluster(model: &Model) -> Option<Condition> {
    let cause = match model.state.lifecycle() {
        Lifecycle::Adopting
        | Lifecycle::Running
        | Lifecycle::Staging
        | Lifecycle::Joining => {
            return None;
        }
        Lifecycle::Absent if model.observed.not_adopted.is_some() => {
            "the members of an earlier service are down"
        }
        Lifecycle::Absent if !model.state.has_begun() && model.session().is_none() => {
            "the scheduler has no state, and has yet to look for earlier members"
        }
        Lifecycle::Absent | Lifecycle::Bootstrapping | Lifecycle::AbandoningBootstrap => {
            "no cluster yet"
        }
        Lifecycle::Switching(_) | Lifecycle::CheckingSource(_) => {
            "the members restart for a restore"
        }
        Lifecycle::RollingBack(_) => "the members restart to roll a restore back",
        Lifecycle::AwaitingSource(_) => {
            // Only an operator ends this, so it comes before what single pods wait for.
            let cause = "a restore has failed after the members had stopped for it";
            let failed = Condition::of_service(Code::NoQuorum, cause)
                .with(advice::remedies(model));
            return Some(candidates::attach(model, failed));
        }
    };
    Some(Condition::of_service(Code::NoCluster, cause))
}

/// A paused member is the vote that is easiest to bring back. While `recovery` is paused, no member comes back by itself.
fn with_resume(model: &Assessment<'_>, mut outage: Condition) -> Condition {
    let mut slots = model.state.slots().iter();
    let paused = slots.find(|(_, slot)| waiting::paused_by(slot).is_some());
    if outage.code != Code::NoQuorum {
        return outage;
    }
    if let Some((pod, _)) = paused {
        outage.remedies =
            vec![Remedy::command("Run", Action::ResumePod { pod: Pod(pod) })];
        return outage;
    }
    let is_away = |pod| members::is_agent_away(model, pod);
    let held = model.pods().find_map(|pod| {
        if is_away(pod) {
            plan_order::obstacle_to_repair(&model.state, pod)
        } else {
            plan_order::obstacle_to_launch(&model.state, pod).filter(|_| !model.runs(pod))
        }
    });
    let Some(WaitingReason::Interrupted { part, .. }) = held else {
        return outage;
    };
    let resume = part.resume_action();
    if model.pods().any(is_away) {
        // With a quorum, service.replace_after would replace a member whose host is only late.
        let text = format!(
            "Stopped members start only after {resume}. Run that once all agents are back, or if one is permanently lost"
        );
        outage
            .remedies
            .insert(outage.remedies.len().min(1), Remedy::manual(text));
    } else {
        outage.remedies.insert(
            0,
            Remedy::command("Let the stopped members start with", resume),
        );
    }
    outage
}

/// Without a quorum, a refusal would say that the restart loses it, and name the other members as the ones to repair.
fn drop_refused_restart(condition: &mut Condition) {
    let refused = condition.remedies.iter().position(|remedy| {
        remedy.refused.is_some()
            && matches!(remedy.actions.last(), Some(Action::RestartPod { .. }))
    });
    if let Some(first) = refused {
        condition.remedies.truncate(first);
    }
}

/// Why the repair of a pod that a remedy ends with would be refused now.
fn refusal(model: &Model, remedy: &Remedy) -> Option<String> {
    let command = command_for(remedy.actions.last()?)?;
    let is_repair = matches!(
        command,
        Command::RestartPod { .. }
            | Command::ReplacePod { .. }
            | Command::ForceRestartPod { .. }
            | Command::CancelReplace { .. }
    );
    let refusal = is_repair
        .then(|| command.judge(model, String::new()).err())
        .flatten()?;
    Some(refusal.to_string())
}

/// The command that the planner gets for an action, if it is one of the planner's.
#[must_use]
pub fn command_for(action: &Action) -> Option<Command> {
    Some(match action {
        Action::RestartPod { pod } => Command::RestartPod { pod: pod.0 },
        Action::ReplacePod {
            pod,
            elsewhere: false,
        } => Command::replace(pod.0, NewPlace::Any),
        Action::ReplacePod {
            pod,
            elsewhere: true,
        } => Command::replace(pod.0, NewPlace::Elsewhere),
        Action::ForceRestartPod { pod } => Command::ForceRestartPod { pod: pod.0 },
        Action::CancelReplacement { pod } => Command::CancelReplace { pod: pod.0 },
        Action::ResetPod { pod } => Command::replace(pod.0, NewPlace::InPlace),
        Action::ResumePod { pod } => Command::ResumePod { pod: pod.0 },
        Action::AgentGone { host } => Command::AgentGone {
            host: Hostname(host.clone()),
        },
        Action::Reseed { pod } => Command::Reseed {
            pod: pod.0,
            fenced: Vec::new(),
        },
        Action::Restore {
            backup,
            without_saving,
        } => Command::Restore {
            backup: backup.clone(),
            deletes_old: false,
            without_saving: *without_saving,
            fenced: Vec::new(),
        },
        Action::DiscardVolumes { pod } => Command::DiscardVolumes { pod: pod.0 },
        Action::DiscardKeptData => Command::DiscardKeptData,
        Action::FreeSpace => Command::Maintain {
            pod: None,
            keep_revisions: Some(0),
        },
        Action::Plan {
            command,
            plan,
            phase,
            step,
        } => Command::TellPlan {
            verb: match command {
                PlanCommand::Start => PlanVerb::Start,
                PlanCommand::Resume => PlanVerb::Continue,
                PlanCommand::ForceRestart => PlanVerb::Restart,
                PlanCommand::Stop => PlanVerb::Stop,
                PlanCommand::Unknown => return None,
            },
            part: PlanPart {
                plan: PlanName::parse(plan)?,
                phase: phase.clone().map(PhaseName),
                step: step.map(|pod| pod.0),
            },
        },
        _ => return None,
    })
}
