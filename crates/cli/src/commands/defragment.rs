//! `defragment`: starts the plan `maintenance`.

use clap::Args;
use etcd_api::requests::plan_starts::{Defragment, PlanStart};

use super::{Context, accepted, operations, plans};
use crate::arguments::flags::{DryRun, Wait};
use crate::client::request::Request;
use crate::failure::Failure;

#[derive(Debug, Args)]
pub(crate) struct DefragmentArgs {
    #[command(flatten)]
    request: Defragment,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    wait: Wait,
}

pub(super) async fn run(
    args: &DefragmentArgs,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let request = Request::start(&args.request).or_dry_run(args.dry_run);
    let answer = plans::send(&context.client()?, Defragment::PLAN, &request).await?;
    if args.dry_run.is_set {
        return accepted::print_dry_run(context.output, &answer);
    }
    accepted::print_sentence(
        context.output,
        &answer,
        "\"maintenance\" plan has been started.",
    )?;
    operations::wait_if_requested(args.wait, &answer, Defragment::PLAN, context).await
}
