//! Checks that every command which a refusal message suggests is accepted if an operator types it
//! as printed.

use etcd_conditions::{Action, PlanCommand, Pod};
use etcd_planner::commands::validation::Command;
use etcd_planner::model::overrides::{PhaseName, PlanName};
use etcd_planner::status::command_for;

use super::World;

/// The beginnings of quoted commands that are not checked, because they change nothing or are
/// incomplete.
const UNCHECKED_COMMAND_PREFIXES: [&str; 7] = [
    "`status",
    "`plan status",
    "`plan watch",
    "`stop`",
    "`agent list",
    "`etcdctl",
    "`--",
];

impl World {
    pub(super) fn check_refusals(&self, pod: Pod) -> Result<(), String> {
        let refusal =
            |command: Command| command.validate(&self.model, String::new()).err();
        let attempts = [
            Action::ReplacePod {
                pod,
                elsewhere: false,
            },
            Action::RestartPod { pod },
            Action::Reseed { pod },
        ];
        let attempts = attempts
            .iter()
            .filter_map(command_for)
            .chain([Command::PausePod { pod: pod.0 }]);
        for text in attempts
            .filter_map(refusal)
            .map(|refusal| refusal.to_string())
        {
            for quoted_command in text
                .split('`')
                .skip(1)
                .step_by(2)
                .map(|line| format!("`{line}`"))
            {
                if UNCHECKED_COMMAND_PREFIXES
                    .iter()
                    .any(|start| quoted_command.starts_with(start))
                {
                    continue;
                }
                let action = self
                    .all_actions()
                    .into_iter()
                    .find(|action| action.to_string() == quoted_command);
                let command = action.as_ref().and_then(command_for).ok_or_else(|| {
                    format!("{quoted_command} is no command, in: {text}")
                })?;
                if let Some(why) = refusal(command) {
                    return Err(format!("the advice of {text:?} is refused: {why}"));
                }
            }
        }
        Ok(())
    }

    fn all_actions(&self) -> Vec<Action> {
        let hosts = self.agents.iter().map(|agent| agent.host.clone());
        let mut actions: Vec<Action> =
            hosts.map(|host| Action::AgentGone { host }).collect();
        actions.push(Action::StartCluster);
        for pod in self.model.state.slots().names().map(Pod) {
            actions.extend([
                Action::CancelReplacement { pod },
                Action::ReplacePod {
                    pod,
                    elsewhere: false,
                },
                Action::ForceRestartPod { pod },
                Action::ResumePod { pod },
                Action::Reseed { pod },
            ]);
            for plan in [PlanName::Deploy, PlanName::Recovery] {
                let phase = Some(PhaseName::of(plan, pod.0).0);
                let parts = [(None, None), (phase.clone(), None), (phase, Some(pod))];
                actions.extend(parts.map(|(phase, step)| Action::Plan {
                    command: PlanCommand::Resume,
                    plan: plan.to_string(),
                    phase,
                    step,
                }));
            }
        }
        actions
    }
}
