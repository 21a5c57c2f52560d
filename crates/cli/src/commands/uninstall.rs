//! `uninstall`: removes the service, after a confirmation.

use clap::Args;
use etcd_api::requests::service::Uninstall;

use super::{Context, accepted, operations};
use crate::arguments::flags::Wait;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::terminal;

#[derive(Debug, Args)]
pub(crate) struct UninstallArgs {
    #[command(flatten)]
    request: Uninstall,
    /// Do not ask for confirmation. Without a terminal, nothing is asked.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    wait: Wait,
}

pub(super) async fn run(
    args: &UninstallArgs,
    context: &Context<'_>,
) -> Result<(), Failure> {
    if args.request.dry_run {
        let answer = context.client()?.ask(&Request::of(&args.request)).await?;
        return accepted::print_dry_run(context.output, &answer);
    }
    let service = &args.request.service;
    if !args.yes && terminal::can_prompt() {
        let consequences = format!(
            "All members of {service} stop, and their data is deleted. This cannot be cancelled.\n\
             To keep the data, run `backup save FILE` first."
        );
        terminal::confirm(&consequences, &format!("Uninstall {service}?"))?;
    }
    let answer = context.client()?.ask(&Request::of(&args.request)).await?;
    accepted::print_sentence(
        context.output,
        &answer,
        &format!("Uninstalling {service} has been started."),
    )?;
    operations::wait_if_requested(args.wait, &answer, "deploy", context).await
}
