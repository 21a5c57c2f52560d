//! `plan`: shows and controls plans. Its messages are worded like those of the DC/OS SDK's CLI.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use etcd_api::requests::parse_name;
use etcd_api::requests::plans::{ControlPlan, GetPlan, ListPlans};

use super::accepted::{self, Hint};
use super::{Context, deployment, operations, status, watch};
use crate::arguments::flags::{DryRun, Wait};
use crate::arguments::{parse_variable, seconds};
use crate::client::request::Request;
use crate::client::{Answer, Client, NOTHING_TO_DO, refusal};
use crate::failure::Failure;
use crate::output::tree;

#[derive(Debug, Subcommand)]
pub(crate) enum PlanCommand {
    List(ListPlans),
    /// Show a plan with its phases and steps, and what they wait for.
    #[command(visible_alias = "show")]
    Status {
        /// A plan, for example deploy. Without it, the command line shows all plans that have work.
        #[arg(value_parser = parse_name)]
        plan: Option<String>,
    },
    /// Show the progress of a plan until it is complete.
    Watch {
        #[command(flatten)]
        plan: Plan,
        /// Stop watching after this many seconds (exit code 75). Without it, watch until the plan is complete.
        #[arg(long = "for", value_name = "SECONDS", value_parser = seconds)]
        limit: Option<Duration>,
    },
    /// Start a plan. A complete plan starts again.
    Start {
        #[command(flatten)]
        plan: Plan,
        /// A parameter of the plan. Repeat the option for several parameters.
        #[arg(long, short, value_name = "NAME=VALUE", value_parser = parse_variable)]
        params: Vec<(String, String)>,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        wait: Wait,
    },
    /// Stop a plan. `plan start` begins it again from its first step.
    Stop {
        #[command(flatten)]
        plan: Plan,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        wait: Wait,
    },
    /// Pause a plan, a phase or a step. Steps that have begun are finished.
    #[command(visible_alias = "interrupt")]
    Pause(PlanPart),
    /// Resume after a pause, or approve the next stage of a canary.
    ///
    /// The plan decommission has no --wait. Follow the release of a volume with `volume list`.
    #[command(visible_alias = "continue")]
    Resume {
        #[command(flatten)]
        target: PlanPart,
        /// With the plan decommission and a pod as its phase: delete the pod's retained volumes without a backup, even
        /// if they have the only copy of a write.
        #[arg(long, requires = "phase")]
        discard_unsaved: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Repeat a plan, a phase or a step. Running members are restarted one at a time, and the cluster keeps its quorum.
    #[command(visible_alias = "restart")]
    ForceRestart {
        #[command(flatten)]
        target: PlanPart,
        #[command(flatten)]
        wait: Wait,
    },
    /// Mark a plan, a phase or a step as complete. Members are not changed.
    #[command(visible_alias = "force")]
    ForceComplete(PlanPart),
}

#[derive(Debug, Args)]
pub(crate) struct Plan {
    /// A plan, for example deploy.
    #[arg(id = "plan", value_name = "PLAN", value_parser = parse_name)]
    name: String,
}

#[derive(Debug, Default, Args)]
pub(crate) struct PlanElementArgs {
    /// A phase or its id, for example agents.
    #[arg(value_parser = parse_name)]
    phase: Option<String>,
    /// A step of that phase or its id, for example etcd-0:[node].
    #[arg(value_parser = parse_name)]
    step: Option<String>,
    #[command(flatten)]
    dry_run: DryRun,
}

#[derive(Debug, Args)]
pub(crate) struct PlanPart {
    #[command(flatten)]
    plan: Plan,
    #[command(flatten)]
    part: PlanElementArgs,
}

/// A control command that applies to a plan, a phase or a step.
#[derive(Clone, Copy)]
pub(super) enum ControlAction {
    Pause,
    Resume { discard_unsaved: bool, wait: Wait },
    Restart(Wait),
    Complete,
}

pub(super) async fn run(
    command: PlanCommand,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let output = context.output;
    let (target, action) = match command {
        PlanCommand::List(request) => return context.show_json(&request).await,
        PlanCommand::Status { plan: None } => {
            return status::show_active_plans(&context.client()?, output).await;
        }
        PlanCommand::Status { plan: Some(plan) } => return show(&plan, context).await,
        PlanCommand::Watch { plan, limit } => {
            if context.global_options.timeout.is_some() && limit.is_none() && !output.json
            {
                eprintln!(
                    "note: --timeout limits only each request. To limit the watch, use --for"
                );
            }
            return watch::plan(&context.client()?, &plan.name, limit, output).await;
        }
        PlanCommand::Start {
            plan,
            params,
            dry_run,
            wait,
        } => {
            let request = Request::start_plan(&plan.name, &BTreeMap::from_iter(params))
                .or_dry_run(dry_run);
            let answer = send(&context.client()?, &plan.name, &request).await?;
            if dry_run.is_set {
                return accepted::print_dry_run(output, &answer);
            }
            let sentence = format!("\"{}\" plan has been started.", plan.name);
            let hint = Hint::watch_unless(wait.is_set, &plan.name);
            accepted::print_for_plan(output, &answer, &sentence, hint)?;
            return operations::wait_if_requested(wait, &answer, &plan.name, context)
                .await;
        }
        PlanCommand::Stop {
            plan: Plan { name },
            dry_run,
            wait,
        } => {
            let request = ControlPlan {
                plan: name.clone(),
                command: "stop".to_owned(),
                dry_run: dry_run.is_set,
                ..ControlPlan::default()
            };
            let answer = send(&context.client()?, &name, &Request::of(&request)).await?;
            if dry_run.is_set {
                return accepted::print_dry_run(output, &answer);
            }
            let sentence = format!("\"{name}\" plan has been stopped.");
            accepted::print_for_plan(output, &answer, &sentence, Hint::None)?;
            return operations::wait_if_requested(wait, &answer, &name, context).await;
        }
        PlanCommand::Pause(target) => (target, ControlAction::Pause),
        PlanCommand::Resume { target, wait, .. }
            if wait.is_set && target.plan.name == "decommission" =>
        {
            let why = "the release of a volume has no --wait, since its agent may be away. Follow it with `volume list`";
            return Err(Failure::Usage(why.to_owned()));
        }
        PlanCommand::Resume {
            target,
            discard_unsaved,
            wait,
        } => (
            target,
            ControlAction::Resume {
                discard_unsaved,
                wait,
            },
        ),
        PlanCommand::ForceRestart { target, wait } => {
            (target, ControlAction::Restart(wait))
        }
        PlanCommand::ForceComplete(target) => (target, ControlAction::Complete),
    };
    control(&target.plan.name, target.part, action, context).await
}

/// Prints a plan as a tree, for `plan status PLAN` and `update status`.
pub(super) async fn show(plan: &str, context: &Context<'_>) -> Result<(), Failure> {
    let answer = deployment::read_plan(&context.client()?, plan).await?;
    let output = context.output;
    output.answer(&answer, |info| tree::plan(plan, &info, output.paint))
}

pub(super) async fn control(
    plan: &str,
    part: PlanElementArgs,
    action: ControlAction,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let (command, past_participle) = match action {
        ControlAction::Pause => ("interrupt", "paused"),
        ControlAction::Resume { .. } => ("continue", "resumed"),
        ControlAction::Restart(_) => ("restart", "restarted"),
        ControlAction::Complete => ("forceComplete", "forced to complete"),
    };
    let sentence = format!("{} has been {past_participle}.", part.describe(plan));
    let request = ControlPlan {
        plan: plan.to_owned(),
        command: command.to_owned(),
        phase: part.phase,
        step: part.step,
        dry_run: part.dry_run.is_set,
        discard_unsaved: matches!(
            action,
            ControlAction::Resume {
                discard_unsaved: true,
                ..
            }
        ),
    };
    let answer = send(&context.client()?, plan, &Request::of(&request)).await?;
    if request.dry_run {
        return accepted::print_dry_run(context.output, &answer);
    }
    accepted::print_sentence(context.output, &answer, &sentence)?;
    match action {
        ControlAction::Restart(wait) | ControlAction::Resume { wait, .. } => {
            operations::wait_if_requested(wait, &answer, plan, context).await
        }
        _ => Ok(()),
    }
}

/// Sends a control command for a plan. If the scheduler responds that there is nothing to do, the
/// returned error explains why, based on the plan's status.
pub(super) async fn send(
    client: &Client,
    plan: &str,
    request: &Request,
) -> Result<Answer, Failure> {
    let mut refusal = match client.ask(request).await {
        Err(Failure::Refused(refusal)) if refusal.status == NOTHING_TO_DO => refusal,
        answered => return answered,
    };
    if let Ok(info) = client
        .call(&GetPlan {
            plan: plan.to_owned(),
        })
        .await
    {
        let is_idle = watch::was_not_started(client, plan).await;
        refusal.text = refusal::nothing_to_do(request, &info, is_idle);
    }
    Err(Failure::Refused(refusal))
}

impl PlanElementArgs {
    fn describe(&self, plan: &str) -> String {
        match (&self.phase, &self.step) {
            (None, _) => format!(r#""{plan}" plan"#),
            (Some(phase), None) => format!(r#""{plan}" plan: phase "{phase}""#),
            (Some(phase), Some(step)) => {
                format!(r#""{plan}" plan: step "{step}" in phase "{phase}""#)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_named_as_by_the_sdk() {
        let describe = |phase: Option<&str>, step: Option<&str>| {
            let part = PlanElementArgs {
                phase: phase.map(Into::into),
                step: step.map(Into::into),
                ..PlanElementArgs::default()
            };
            part.describe("deploy")
        };
        assert_eq!(describe(None, None), r#""deploy" plan"#);
        assert_eq!(
            describe(Some("agents"), None),
            r#""deploy" plan: phase "agents""#
        );
        assert_eq!(
            describe(Some("agents"), Some("etcd-0:[node]")),
            r#""deploy" plan: step "etcd-0:[node]" in phase "agents""#
        );
    }
}
