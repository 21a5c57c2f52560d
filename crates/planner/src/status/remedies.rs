//! Remedies that several checks share, and the mapping from their actions to planner commands.

pub(super) mod hosts;
pub(super) mod recovery;

use etcd_conditions::{Action, PlanCommand};

use crate::model::command::Command;
use crate::model::offer::Hostname;
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::plan_command::PlanVerb;
use crate::model::state::ReplaceLocation;

/// Returns the planner command that carries out `action`, or `None` if the planner does not handle
/// that action.
#[must_use]
pub fn command_for(action: &Action) -> Option<Command> {
    Some(match action {
        Action::RestartPod { pod } => Command::RestartPod { pod: pod.0 },
        Action::ReplacePod {
            pod,
            elsewhere: false,
        } => Command::replace(pod.0, ReplaceLocation::Any),
        Action::ReplacePod {
            pod,
            elsewhere: true,
        } => Command::replace(pod.0, ReplaceLocation::Elsewhere),
        Action::ForceRestartPod { pod } => Command::ForceRestartPod { pod: pod.0 },
        Action::CancelReplacement { pod } => Command::CancelReplace { pod: pod.0 },
        Action::ResetPod { pod } => Command::replace(pod.0, ReplaceLocation::InPlace),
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
        Action::StartCluster => Command::StartCluster,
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
