//! Builds the event loop's commands from the arguments of a request, for the API and the web UI.
//!
//! Each function reads only the arguments of its own row in the request table.

use etcd_api::asks::Given;
use etcd_api::asks::arg::{self, MissingArgument};
use etcd_api::backup_id::{self, UNLEASED, UserChoice};
use etcd_launch::SlotName;
use etcd_planner::model::offer::Hostname;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::model::state::{NewPlace, ReplaceOptions};

use crate::api::refusal::Refused;
use crate::state::commands::Command;

/// One of the functions of this module.
pub(crate) type Parser = fn(&Given) -> Result<Command, ArgumentError>;

/// Why the arguments of a request do not make a command.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ArgumentError {
    #[error(transparent)]
    Missing(#[from] MissingArgument),
    #[error("{0}")]
    InvalidPod(String),
    #[error("there is no such plan")]
    UnknownPlan,
    #[error("KEEP_REVISIONS needs FREE_SPACE=true")]
    KeepsRevisionsWithoutCompaction,
}

impl From<ArgumentError> for Refused {
    fn from(error: ArgumentError) -> Self {
        Refused::bad_request(error.to_string())
    }
}

pub(crate) fn restart_pod(given: &Given) -> Result<Command, ArgumentError> {
    let pod = pod(given)?;
    if given.is_set(arg::FORCE) {
        Ok(Command::ForceRestartPod { pod })
    } else {
        Ok(Command::RestartPod { pod })
    }
}

pub(crate) fn replace_pod(given: &Given) -> Result<Command, ArgumentError> {
    let place = match given.optional(arg::PLACE) {
        Some("in-place") => NewPlace::InPlace,
        Some("elsewhere") => NewPlace::Elsewhere,
        _ => NewPlace::Any,
    };
    let force = given.is_set(arg::FORCE);
    Ok(Command::ReplacePod {
        pod: pod(given)?,
        how: ReplaceOptions { place, force },
        dry_run: given.is_set(arg::DRY_RUN),
    })
}

pub(crate) fn reset_pod(given: &Given) -> Result<Command, ArgumentError> {
    Ok(Command::ReplacePod {
        pod: pod(given)?,
        how: ReplaceOptions {
            place: NewPlace::InPlace,
            force: false,
        },
        dry_run: false,
    })
}

pub(crate) fn cancel_replacement(given: &Given) -> Result<Command, ArgumentError> {
    Ok(Command::CancelReplace { pod: pod(given)? })
}

pub(crate) fn pause_pod(given: &Given) -> Result<Command, ArgumentError> {
    Ok(Command::PausePod { pod: pod(given)? })
}

pub(crate) fn resume_pod(given: &Given) -> Result<Command, ArgumentError> {
    Ok(Command::ResumePod { pod: pod(given)? })
}

pub(crate) fn mark_agent_gone(given: &Given) -> Result<Command, ArgumentError> {
    Ok(Command::AgentGone {
        host: host(given)?,
        dry_run: given.is_set(arg::DRY_RUN),
    })
}

pub(crate) fn drain_agent(given: &Given) -> Result<Command, ArgumentError> {
    Ok(Command::DrainAgent {
        host: host(given)?,
        dry_run: given.is_set(arg::DRY_RUN),
    })
}

pub(crate) fn start_plan(given: &Given) -> Result<Command, ArgumentError> {
    plan_command(given, PlanVerb::Start)
}

pub(crate) fn pause_plan(given: &Given) -> Result<Command, ArgumentError> {
    plan_command(given, PlanVerb::Interrupt)
}

pub(crate) fn resume_plan(given: &Given) -> Result<Command, ArgumentError> {
    plan_command(given, PlanVerb::Continue)
}

pub(crate) fn defragment(given: &Given) -> Result<Command, ArgumentError> {
    let pod = given.optional(arg::POD).map(pod_index).transpose()?;
    let compacts = given.is_set(arg::FREE_SPACE);
    let keep_revisions = match given.number(arg::KEEP_REVISIONS) {
        count if compacts => Some(count.unwrap_or(0)),
        Some(_) => return Err(ArgumentError::KeepsRevisionsWithoutCompaction),
        None => None,
    };
    Ok(Command::Maintain {
        pod,
        keep_revisions,
    })
}

pub(crate) fn restore(given: &Given) -> Result<Command, ArgumentError> {
    restore_from(given, given.try_required(arg::BACKUP)?)
}

/// The restore of an uploaded snapshot, which has no ID yet. It can only be previewed.
pub(crate) fn restore_upload(given: &Given) -> Result<Command, ArgumentError> {
    restore_from(given, "")
}

pub(crate) fn reseed(given: &Given) -> Result<Command, ArgumentError> {
    let fenced = fenced_pods(given)?;
    Ok(Command::Reseed {
        pod: pod(given)?,
        fenced,
    })
}

pub(crate) fn uninstall(given: &Given) -> Result<Command, ArgumentError> {
    Ok(Command::Uninstall {
        service: given.try_required(arg::SERVICE)?.to_owned(),
        skip_lost_agents: given.is_set(arg::SKIP_LOST_AGENTS),
    })
}

fn restore_from(given: &Given, backup: &str) -> Result<Command, ArgumentError> {
    let mut backup = backup.to_owned();
    if given.is_set(arg::DROP_LEASED_KEYS) {
        backup.push_str(UNLEASED);
    }
    let users = given.optional(arg::USERS).and_then(UserChoice::parse);
    Ok(Command::Restore {
        backup: backup_id::with_user_choice(&backup, users),
        deletes_old: given.is_set(arg::DELETE_OLD_DATA),
        without_saving: given.is_set(arg::WITHOUT_SAVING_PRESENT_DATA),
        fenced: fenced_pods(given)?,
    })
}

fn plan_command(given: &Given, verb: PlanVerb) -> Result<Command, ArgumentError> {
    let plan = PlanName::parse(given.try_required(arg::PLAN)?);
    let part = PlanPart::plan(plan.ok_or(ArgumentError::UnknownPlan)?);
    Ok(Command::TellPlan { verb, part })
}

fn pod(given: &Given) -> Result<SlotName, ArgumentError> {
    pod_index(given.try_required(arg::POD)?)
}

fn host(given: &Given) -> Result<Hostname, ArgumentError> {
    Ok(Hostname(given.try_required(arg::HOST)?.to_owned()))
}

fn fenced_pods(given: &Given) -> Result<Vec<SlotName>, ArgumentError> {
    match given.optional(arg::FENCED) {
        Some(names) => names.split(',').map(pod_index).collect(),
        None => Ok(Vec::new()),
    }
}

fn pod_index(name: &str) -> Result<SlotName, ArgumentError> {
    let pod = etcd_conditions::Pod::try_from(name.to_owned());
    pod.map(|pod| pod.0).map_err(ArgumentError::InvalidPod)
}

#[cfg(test)]
mod tests {
    use etcd_api::asks::CommandId as Id;

    use super::*;

    #[test]
    fn a_missing_or_empty_required_argument_is_an_error() {
        let commands: [(Id, Parser, &str); 14] = [
            (Id::PodRestart, restart_pod, "pod"),
            (Id::PodReplace, replace_pod, "pod"),
            (Id::PodReplaceCancel, cancel_replacement, "pod"),
            (Id::PodReset, reset_pod, "pod"),
            (Id::DebugPodPause, pause_pod, "pod"),
            (Id::DebugPodResume, resume_pod, "pod"),
            (Id::AgentGone, mark_agent_gone, "host"),
            (Id::AgentDrain, drain_agent, "host"),
            (Id::PlanStart, start_plan, "plan"),
            (Id::PlanPause, pause_plan, "plan"),
            (Id::PlanResume, resume_plan, "plan"),
            (Id::Restore, restore, "BACKUP"),
            (Id::Reseed, reseed, "POD"),
            (Id::Uninstall, uninstall, "service"),
        ];
        for (id, parse, name) in commands {
            let missing = Given::to(id.ask());
            let empty = missing.clone().with(id.ask().arguments[0].name, "");
            for given in [missing, empty] {
                let error = parse(&given).unwrap_err();
                assert_eq!(error.to_string(), format!("{name} must be given"), "{id:?}");
            }
        }
    }
}
