//! `stop` and `start`: stop all members of the cluster, and start them again.

use clap::Args;
use etcd_api::Message;
use etcd_api::requests::service::{StartCluster, StopCluster};

use super::{Context, accepted, operations};
use crate::arguments::flags::{Wait, Yes};
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::terminal;

#[derive(Debug, Args)]
pub(crate) struct StopArgs {
    #[command(flatten)]
    request: StopCluster,
    #[command(flatten)]
    yes: Yes,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    #[command(flatten)]
    request: StartCluster,
    #[command(flatten)]
    wait: Wait,
}

pub(super) async fn stop(args: &StopArgs, context: &Context<'_>) -> Result<(), Failure> {
    if args.request.dry_run {
        return accepted::send_dry_run(&args.request, context).await;
    }
    if !args.yes.is_set {
        let dry_run = StopCluster {
            dry_run: true,
            ..args.request
        };
        let preview = context.client()?.call(&dry_run).await?;
        terminal::confirm(&preview.message, "Stop all members?")?;
    }
    submit(&Request::of(&args.request), args.wait, context).await
}

pub(super) async fn start(
    args: &StartArgs,
    context: &Context<'_>,
) -> Result<(), Failure> {
    if args.request.dry_run {
        return accepted::send_dry_run(&args.request, context).await;
    }
    submit(&Request::of(&args.request), args.wait, context).await
}

async fn submit(
    request: &Request,
    wait: Wait,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let answer = context.client()?.ask(request).await?;
    context.output.answer(&answer, |Message { message }| {
        if wait.is_set {
            message
        } else {
            format!("{message}\nSee the progress with `status`.")
        }
    })?;
    // The plan name is empty, because no plan shows the progress of a stop or a start.
    operations::wait_if_requested(wait, &answer, "", context).await
}
