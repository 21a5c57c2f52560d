//! `debug`: pauses pods, and shows what the scheduler stores and decides.

use clap::{Args, Subcommand};
use etcd_api::requests::ApiRequest;
use etcd_api::requests::debug::{GetDebugPlans, GetOffers, GetTaskStatuses};
use etcd_api::requests::pods::{PausePod, ResumePod};
use etcd_api::requests::restores::DismissMigration;
use etcd_api::requests::state::{GetFrameworkId, GetProperty, ListProperties};
use serde_json::json;

use super::accepted::{self, Hint};
use super::{Context, config, operations, pods, reservations};
use crate::arguments::flags::Wait;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::pretty;

#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Pause and resume pods.
    #[command(subcommand, alias = "pods")]
    Pod(DebugPodCommand),
    /// The same as `config`.
    #[command(subcommand, alias = "configs")]
    Config(config::ConfigCommand),
    /// Show what the scheduler stores.
    #[command(subcommand)]
    State(DebugStateCommand),
    DismissMigration(DismissMigration),
    Offers(GetOffers),
    Plans(GetDebugPlans),
    Reservations(reservations::ReservationsArgs),
    #[command(name = "task_statuses", alias = "task-statuses")]
    TaskStatuses(GetTaskStatuses),
}

#[derive(Debug, Subcommand)]
pub(crate) enum DebugPodCommand {
    Pause {
        #[command(flatten)]
        request: PausePod,
        #[command(flatten)]
        tasks: Tasks,
        #[command(flatten)]
        wait: Wait,
    },
    Resume {
        #[command(flatten)]
        request: ResumePod,
        #[command(flatten)]
        tasks: Tasks,
        #[command(flatten)]
        wait: Wait,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Tasks {
    /// A task of the pod. Repeat the option for several tasks. Without it, all tasks.
    #[arg(long, short, value_name = "TASK")]
    tasks: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DebugStateCommand {
    #[command(name = "framework_id", alias = "framework-id")]
    FrameworkId(GetFrameworkId),
    Properties(ListProperties),
    Property(GetProperty),
    /// Refresh the cache of a DC/OS SDK scheduler. This scheduler has no such cache.
    #[command(name = "refresh_cache", alias = "refresh-cache")]
    RefreshCache,
}

pub(super) async fn run(
    command: DebugCommand,
    context: &Context<'_>,
) -> Result<(), Failure> {
    match command {
        DebugCommand::Pod(DebugPodCommand::Pause { request, tasks, .. })
            if request.dry_run =>
        {
            let sentence = format!("{} would be paused.", request.pod);
            submit(
                &request,
                tasks,
                &sentence,
                Hint::DryRun,
                Wait::default(),
                context,
            )
            .await
        }
        DebugCommand::Pod(DebugPodCommand::Resume { request, tasks, .. })
            if request.dry_run =>
        {
            let sentence = format!("{} would start again.", request.pod);
            submit(
                &request,
                tasks,
                &sentence,
                Hint::DryRun,
                Wait::default(),
                context,
            )
            .await
        }
        DebugCommand::Pod(DebugPodCommand::Pause {
            request,
            tasks,
            wait,
        }) => {
            let sentence = format!(
                "{0} is being paused: its etcd stops, and its container stays.\n\
                 `pod status {0}` says PAUSED when etcd has stopped.",
                request.pod
            );
            submit(&request, tasks, &sentence, Hint::None, wait, context).await
        }
        DebugCommand::Pod(DebugPodCommand::Resume {
            request,
            tasks,
            wait,
        }) => {
            let sentence = format!("{} starts again.", request.pod);
            submit(
                &request,
                tasks,
                &sentence,
                Hint::watch_unless(wait.is_set, pods::RECOVERY_PLAN),
                wait,
                context,
            )
            .await
        }
        DebugCommand::Config(command) => config::run(command, context).await,
        DebugCommand::State(DebugStateCommand::FrameworkId(request)) => {
            context.show_json(&request).await
        }
        DebugCommand::State(DebugStateCommand::Properties(request)) => {
            context.show_json(&request).await
        }
        DebugCommand::State(DebugStateCommand::Property(request)) => {
            context.show_json(&request).await
        }
        DebugCommand::State(DebugStateCommand::RefreshCache) => {
            let message =
                "This scheduler has no cache: it reads its state from its store.";
            context.output.print(&pretty(&json!({"message": message}))?)
        }
        DebugCommand::DismissMigration(request) if request.dry_run => {
            accepted::send_dry_run(&request, context).await
        }
        DebugCommand::DismissMigration(request) => {
            context.show(&request, |answer| answer.message).await
        }
        DebugCommand::Offers(request) => context.show_json(&request).await,
        DebugCommand::Plans(request) => context.show_json(&request).await,
        DebugCommand::Reservations(args) => {
            reservations::run(&context.client()?, &args, context.output).await
        }
        DebugCommand::TaskStatuses(request) => context.show_json(&request).await,
    }
}

async fn submit(
    request: &impl ApiRequest,
    Tasks { tasks }: Tasks,
    sentence: &str,
    hint: Hint<'_>,
    wait: Wait,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let mut request = Request::of(request);
    if !tasks.is_empty() {
        request = request.with_body(json!(tasks));
    }
    let answer = context.client()?.ask(&request).await?;
    accepted::print(context.output, &answer, sentence, hint)?;
    operations::wait_if_requested(wait, &answer, pods::RECOVERY_PLAN, context).await
}
