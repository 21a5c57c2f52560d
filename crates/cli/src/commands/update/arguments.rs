//! The subcommands and arguments of `update`, and their dispatch.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use etcd_api::requests::configurations::ChangeOptions;
use etcd_api::requests::operations::ListUpdates;
use etcd_api::requests::parse_name;

use super::{history, rollout};
use crate::arguments::flags::Wait;
use crate::arguments::parse_setting;
use crate::commands::plans::{self, ControlAction, PlanElementArgs};
use crate::commands::{Context, cosmos};
use crate::failure::Failure;

const PLAN: &str = "update";

#[derive(Debug, Subcommand)]
pub(crate) enum UpdateCommand {
    /// Change options of the service.
    Start(UpdateArgs),
    /// Roll back to the options before the last change.
    ///
    /// After a failed update, roll back to the last options that all members ran. Members that already have the new
    /// options restart once more.
    Cancel {
        /// Show what would be done, and change nothing.
        #[arg(long, conflicts_with = "wait")]
        dry_run: bool,
        #[command(flatten)]
        wait: Wait,
    },
    History(ListUpdates),
    /// Show to which versions DC/OS can change the package.
    PackageVersions,
    /// Show the progress of the update.
    #[command(visible_alias = "show")]
    Status {
        /// Show another plan.
        #[arg(long, default_value = PLAN, value_parser = parse_name)]
        plan: String,
    },
    /// Pause the update. No further member is changed until you resume it.
    #[command(visible_alias = "interrupt")]
    Pause(PlanElementArgs),
    /// Resume the update after a pause, or approve what follows a canary.
    #[command(visible_alias = "continue")]
    Resume {
        #[command(flatten)]
        part: PlanElementArgs,
        #[command(flatten)]
        wait: Wait,
    },
    /// Mark a step, a phase or the whole update as complete.
    #[command(visible_alias = "force")]
    ForceComplete(PlanElementArgs),
    /// Repeat a step, a phase or the whole update.
    #[command(visible_alias = "restart")]
    ForceRestart {
        #[command(flatten)]
        part: PlanElementArgs,
        #[command(flatten)]
        wait: Wait,
    },
}

#[derive(Debug, Default, Args)]
pub(crate) struct UpdateArgs {
    /// JSON file with the options to change. Use `stdin` or `-` for the standard input.
    #[arg(long, value_name = "FILE")]
    pub(crate) options: Option<PathBuf>,
    /// An option to change. Repeat it for several options. `OPTION=` clears it.
    #[arg(long, value_name = "OPTION=VALUE", value_parser = parse_setting)]
    pub(crate) set: Vec<(String, String)>,
    /// Replace all options that were set before. Without it, new options are merged into them. On plain Mesos, the etcd
    /// version and the backup options of the scheduler's file stay.
    #[arg(long)]
    pub(crate) replace: bool,
    /// Change options only if the target still has this id.
    #[arg(long, value_name = "ID")]
    pub(crate) if_match: Option<String>,
    /// Another version of the DC/OS package. Only for services that DC/OS installed.
    #[arg(long, value_name = "VERSION")]
    pub(crate) package_version: Option<String>,
    /// Show what would be done, and change nothing.
    #[arg(long, conflicts_with = "wait")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: Wait,
    /// Whether the command is `update cancel`.
    #[arg(skip)]
    pub(crate) is_cancel: bool,
}

impl UpdateArgs {
    pub(crate) fn request(&self) -> ChangeOptions {
        ChangeOptions {
            replace: self.replace,
            previous: self.is_cancel,
            dry_run: self.dry_run,
        }
    }
}

pub(crate) async fn run(
    command: UpdateCommand,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let (part, action) = match command {
        UpdateCommand::Start(args) => return change_options(&args, context).await,
        UpdateCommand::Cancel { dry_run, wait } => {
            let args = UpdateArgs {
                dry_run,
                wait,
                is_cancel: true,
                ..UpdateArgs::default()
            };
            return change_options(&args, context).await;
        }
        UpdateCommand::History(request) => {
            return context
                .show(&request, |updates| history::format(&updates))
                .await;
        }
        UpdateCommand::PackageVersions => return show_package_versions(context).await,
        UpdateCommand::Status { plan } => return plans::show(&plan, context).await,
        UpdateCommand::Pause(part) => (part, ControlAction::Pause),
        UpdateCommand::Resume { part, wait } => (
            part,
            ControlAction::Resume {
                discard_unsaved: false,
                wait,
            },
        ),
        UpdateCommand::ForceComplete(part) => (part, ControlAction::Complete),
        UpdateCommand::ForceRestart { part, wait } => {
            (part, ControlAction::Restart(wait))
        }
    };
    plans::control(PLAN, part, action, context).await
}

async fn change_options(args: &UpdateArgs, context: &Context<'_>) -> Result<(), Failure> {
    let (client, output) = (&context.client()?, context.output);
    let wait_settings = context.wait_settings(PLAN);
    let accepted = if let Some(service) = client.dcos_service() {
        cosmos::update(
            client,
            service,
            args,
            &context.invocation(),
            output,
            wait_settings.time_limit,
        )
        .await?
    } else {
        let answer = client.ask(&super::request(args)?).await?;
        let started_message = super::started(args, &context.call.typed());
        output.answer(&answer, |change| {
            super::told(&change, &started_message, output.paint)
        })?;
        answer.operation.map_or(
            rollout::OptionsAcceptance::Unchanged,
            rollout::OptionsAcceptance::ByScheduler,
        )
    };
    if args.wait.is_set {
        rollout::wait(client, accepted, &wait_settings, output).await?;
    }
    Ok(())
}

async fn show_package_versions(context: &Context<'_>) -> Result<(), Failure> {
    let client = context.client()?;
    let Some(service) = client.dcos_service() else {
        let why = "Only services that DC/OS installed have package versions.";
        return Err(Failure::Usage(why.to_owned()));
    };
    context.output.print(&cosmos::versions(
        &cosmos::describe(&client, service).await?,
    ))
}
