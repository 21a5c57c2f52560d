//! `pod`: shows, restarts and replaces pods.

use clap::{Args, Subcommand};
use etcd_api::requests::parse_name;
use etcd_api::requests::pods::{
    CancelReplacement, GetPodInfo, GetPodStatus, ListPodStatuses, ListPods, Place,
    ReplacePod, ResetPod, RestartPod,
};

use super::accepted::{self, Hint};
use super::{Context, operations};
use crate::arguments::flags::Wait;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::tree;

/// The name of the plan that shows the progress of work on individual pods.
pub(super) const RECOVERY_PLAN: &str = "recovery";

#[derive(Debug, Subcommand)]
pub(crate) enum PodCommand {
    List(ListPods),
    Status {
        #[command(flatten)]
        request: ListPodStatuses,
        /// A pod, for example etcd-0.
        #[arg(value_parser = parse_name)]
        pod: Option<String>,
    },
    Info(GetPodInfo),
    Restart {
        #[command(flatten)]
        request: RestartPod,
        #[command(flatten)]
        wait: Wait,
    },
    Replace(ReplaceArgs),
    Reset {
        #[command(flatten)]
        request: ResetPod,
        #[command(flatten)]
        wait: Wait,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    /// Keep the agent and the volume.
    #[arg(long, conflicts_with = "elsewhere")]
    in_place: bool,
    /// Use another agent. If none has capacity, a healthy member stays.
    #[arg(long)]
    elsewhere: bool,
    #[command(flatten)]
    request: ReplacePod,
    #[command(flatten)]
    wait: Wait,
    /// Keep the old member. Possible until it is being removed.
    #[arg(long, conflicts_with_all = ["in_place", "elsewhere", "to", "force"])]
    cancel: bool,
}

pub(super) async fn run(
    command: PodCommand,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let paint = context.output.paint;
    match command {
        PodCommand::List(request) => context.show_json(&request).await,
        PodCommand::Status { request, pod: None } => {
            context
                .show(&request, |pods| tree::pods(&pods, paint))
                .await
        }
        PodCommand::Status { pod: Some(pod), .. } => {
            context
                .show(&GetPodStatus { pod }, |pod| tree::pod(&pod, paint))
                .await
        }
        PodCommand::Info(request) => context.show_json(&request).await,
        PodCommand::Restart { request, .. } if request.dry_run => {
            dry_run(
                &Request::of(&request),
                &format!("{} would be restarted.", request.pod),
                context,
            )
            .await
        }
        PodCommand::Restart { request, wait } => {
            let sentence = format!("{} is being restarted.", request.pod);
            submit(&Request::of(&request), &sentence, wait, context).await
        }
        PodCommand::Replace(args) => replace(args, context).await,
        PodCommand::Reset { request, .. } if request.dry_run => {
            dry_run(
                &Request::of(&request),
                &format!("{} would be reset.", request.pod),
                context,
            )
            .await
        }
        PodCommand::Reset { request, wait } => {
            let sentence = format!("{} is being reset.", request.pod);
            submit(&Request::of(&request), &sentence, wait, context).await
        }
    }
}

async fn replace(args: ReplaceArgs, context: &Context<'_>) -> Result<(), Failure> {
    let ReplaceArgs {
        mut request, wait, ..
    } = args;
    let pod = request.pod.clone();
    if args.cancel {
        let request = Request::of(&CancelReplacement {
            pod: pod.clone(),
            dry_run: request.dry_run,
        });
        if request.changes_nothing() {
            return dry_run(
                &request,
                &format!("{pod} would keep its old member."),
                context,
            )
            .await;
        }
        let sentence = format!("{pod} keeps its old member.");
        return submit(&request, &sentence, wait, context).await;
    }
    if args.in_place {
        request.place = Some(Place::InPlace);
    } else if args.elsewhere {
        request.place = Some(Place::Elsewhere);
    }
    if request.dry_run {
        return dry_run(
            &Request::of(&request),
            &format!("{pod} would be replaced."),
            context,
        )
        .await;
    }
    let sentence = format!("{pod} is being replaced.");
    submit(&Request::of(&request), &sentence, wait, context).await
}

pub(super) async fn dry_run(
    request: &Request,
    sentence: &str,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let answer = context.client()?.ask(request).await?;
    accepted::print(context.output, &answer, sentence, Hint::DryRun)
}

/// Sends a pod command and prints `sentence` as confirmation. With `--wait`, it then waits until
/// the operation has succeeded.
async fn submit(
    request: &Request,
    sentence: &str,
    wait: Wait,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let answer = context.client()?.ask(request).await?;
    accepted::print(
        context.output,
        &answer,
        sentence,
        Hint::watch_unless(wait.is_set, RECOVERY_PLAN),
    )?;
    operations::wait_if_requested(wait, &answer, RECOVERY_PLAN, context).await
}
