//! `state`: recovers the scheduler's CAs and options from the copy in the backup store.

use clap::Subcommand;
use etcd_api::requests::state::{ConfirmCredentialsKept, IgnoreStateCopy, RestoreState};
use etcd_api::state_copy::StateRestore;

use super::wait::{self};
use super::{Context, accepted};
use crate::arguments::flags::{Wait, Yes};
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::{terminal, utc};

#[derive(Debug, Subcommand)]
pub(crate) enum StateCommand {
    Restore {
        #[command(flatten)]
        request: RestoreState,
        #[command(flatten)]
        yes: Yes,
        #[command(flatten)]
        wait: Wait,
    },
    Ignore {
        #[command(flatten)]
        request: IgnoreStateCopy,
        #[command(flatten)]
        yes: Yes,
    },
    Kept(ConfirmCredentialsKept),
}

pub(super) async fn run(
    command: StateCommand,
    context: &Context<'_>,
) -> Result<(), Failure> {
    match command {
        StateCommand::Restore { request, yes, wait } => {
            restore(request, yes, wait, context).await
        }
        StateCommand::Ignore { request, .. } if request.dry_run => {
            accepted::send_dry_run(&request, context).await
        }
        StateCommand::Kept(request) if request.dry_run => {
            accepted::send_dry_run(&request, context).await
        }
        StateCommand::Ignore { request, yes } => {
            // Fail before the confirmation prompt if the scheduler's address is not configured.
            context.client()?;
            if !yes.is_set {
                terminal::confirm(
                    "New CAs lock out all clients of the earlier installation, and its options are not used.",
                    "Start without them?",
                )?;
            }
            context.show(&request, |answer| answer.message).await
        }
        StateCommand::Kept(request) => {
            context.show(&request, |answer| answer.message).await
        }
    }
}

async fn restore(
    request: RestoreState,
    yes: Yes,
    wait: Wait,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let (client, output) = (&context.client()?, context.output);
    let preview = client
        .call(&RestoreState {
            dry_run: true,
            ..request.clone()
        })
        .await?;
    if request.dry_run {
        output.dry_run(&preview, format)?;
        eprintln!("Dry run: nothing was changed.");
        return Ok(());
    }
    output.data(&preview, format)?;
    if !yes.is_set {
        terminal::confirm("", "Restore this copy?")?;
    }
    client
        .ask(&Request::of(&RestoreState {
            id: Some(preview.id),
            ..request
        }))
        .await?;
    eprintln!(
        "Restored. The scheduler adopts the members that are left, or else starts a new cluster: from \
         backup.restore_from if that is set, and otherwise an empty one."
    );
    if wait.is_set {
        wait::recovery::until_healthy(client, &context.wait_settings("deploy")).await?;
    }
    Ok(())
}

fn format(restore: &StateRestore) -> String {
    let mut lines = vec![format!(
        "Copy {} was saved at {}, on Mesos at {}.",
        restore.id,
        utc::text(restore.saved_at_ms),
        restore.masters.join(",")
    )];
    lines.extend(restore.has_cas.then(|| {
        "It has the CAs, so existing client certificates stay valid.".to_owned()
    }));
    lines.push(
        if restore.changes.is_empty() {
            "It changes no option."
        } else {
            "It changes these options:"
        }
        .to_owned(),
    );
    lines.extend(restore.changes.iter().map(|change| format!("  {change}")));
    lines.extend(
        restore
            .warnings
            .iter()
            .map(|warning| format!("Warning: {warning}")),
    );
    lines.join("\n")
}
