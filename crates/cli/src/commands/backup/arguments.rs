//! The subcommands of `backup`: their arguments, and the dispatch to their implementations.

use clap::Subcommand;
use etcd_api::requests::backups::{
    AcceptBackup, CreateBackup, DeleteBackup, DownloadBackup, GetBackup, ImportBackup,
    ListBackups, PinBackup, UnpinBackup, VerifyBackup,
};
use etcd_api::requests::keys::{DiffBackup, GetBackupKey, GetKeyHistory, ListBackupKeys};
use etcd_api::requests::parse_name;
use etcd_api::requests::restores::DiscardKeptData;

use super::verification::{verify, verify_new_backup};
use super::{create, delete, drawn, import, listed, pins, retained, save};
use crate::arguments::flags::{DryRun, OutputFile, Yes};
use crate::arguments::recovery_point::{RecoveryPointArgs, Time};
use crate::client::request::Request;
use crate::commands::keys::{self, KeyQuery};
use crate::commands::output_file::interruptible;
use crate::commands::{Context, accepted, history, restore};
use crate::failure::Failure;
use etcd_api::Message;
use etcd_api::backups::Backup;
use etcd_api::requests::ApiRequest;

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    Create {
        /// Then verify it by a test restore, and wait for the result.
        #[arg(long)]
        verify: bool,
        #[command(flatten)]
        request: CreateBackup,
        /// Save the retained volumes of this pod instead of the running cluster. No member is started on them.
        #[arg(long, value_name = "POD", value_parser = parse_name)]
        retained: Option<String>,
    },
    List(ListBackups),
    Show {
        #[command(flatten)]
        request: GetBackup,
        #[command(flatten)]
        moment: RecoveryPointArgs,
    },
    Keys {
        #[command(flatten)]
        request: ListBackupKeys,
        #[command(flatten)]
        moment: RecoveryPointArgs,
    },
    Get {
        #[command(flatten)]
        request: GetBackupKey,
        #[command(flatten)]
        moment: RecoveryPointArgs,
    },
    Diff {
        #[command(flatten)]
        request: DiffBackup,
        #[command(flatten)]
        moment: RecoveryPointArgs,
    },
    History {
        #[command(flatten)]
        request: GetKeyHistory,
        /// Only changes since this time: RFC 3339, or an age such as 2h.
        #[arg(long, value_name = "TIME", value_parser = Time::parse)]
        since: Option<Time>,
    },
    Download {
        #[command(flatten)]
        request: DownloadBackup,
        #[command(flatten)]
        to: OutputFile,
        #[command(flatten)]
        moment: RecoveryPointArgs,
    },
    /// Take a backup, and download it.
    Save {
        #[command(flatten)]
        to: OutputFile,
        #[command(flatten)]
        dry_run: DryRun,
    },
    Import {
        /// A file or a URL.
        #[arg(value_name = "FILE")]
        from: String,
        #[command(flatten)]
        request: ImportBackup,
        #[command(flatten)]
        dry_run: DryRun,
    },
    Verify(VerifyBackup),
    Accept(AcceptBackup),
    Pin(PinBackup),
    Unpin(UnpinBackup),
    Delete {
        #[command(flatten)]
        request: DeleteBackup,
        /// Show what would be done, and change nothing.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        yes: Yes,
    },
    // Without `group(skip)`, clap would create two argument groups with the same name: one for the
    // variant, and one for the request.
    #[group(skip)]
    DiscardKeptData {
        #[command(flatten)]
        request: DiscardKeptData,
        #[command(flatten)]
        yes: Yes,
    },
}

pub(crate) async fn run(
    command: BackupCommand,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let output = context.output;
    match command {
        BackupCommand::Create {
            retained: Some(_),
            verify: true,
            ..
        } => {
            let why =
                "--verify does not go with --retained. Run `backup verify ID` afterwards";
            Err(Failure::Usage(why.to_owned()))
        }
        BackupCommand::Create {
            retained: Some(pod),
            request,
            ..
        } if request.dry_run => retained::preview(pod, context).await,
        BackupCommand::Create {
            request, verify, ..
        } if request.dry_run => {
            let verification_note = if verify {
                " It would then be verified by a test restore."
            } else {
                ""
            };
            context
                .show(&request, |backup| {
                    accepted::dry_run_text(&(backup.notes.join(" ") + verification_note))
                })
                .await
        }
        BackupCommand::Verify(request) if request.dry_run => {
            preview(&request, context).await
        }
        BackupCommand::Accept(request) if request.dry_run => {
            preview(&request, context).await
        }
        BackupCommand::Pin(request) if request.dry_run => {
            preview(&request, context).await
        }
        BackupCommand::Unpin(request) if request.dry_run => {
            preview(&request, context).await
        }
        BackupCommand::Save { to, dry_run } if dry_run.is_set => {
            drop(super::Part::of(&to)?);
            preview(
                &CreateBackup {
                    label: None,
                    dry_run: true,
                },
                context,
            )
            .await
        }
        BackupCommand::Import {
            from,
            request,
            dry_run,
        } if dry_run.is_set => {
            drop(super::open(&from, request.plain_copy).await?);
            context.client()?.ask(&Request::of(&ListBackups {})).await?;
            let message = format!(
                "{} would be stored as a backup. Only the import itself checks its contents, and that the token may import.",
                etcd_config::hide_url_passwords(&from)
            );
            output.dry_run(&Message { message }, |preview| {
                accepted::dry_run_text(&preview.message)
            })
        }
        BackupCommand::Create {
            retained: Some(pod),
            ..
        } => {
            retained::save(&context.client()?, &pod, &context.wait_settings(""), output)
                .await
        }
        BackupCommand::Create {
            request, verify, ..
        } => {
            let client = context.client()?;
            let created = create(&client, &request).await;
            let mut backup =
                created.map_err(|failure| hint_at_label(failure, context))?;
            if verify {
                backup = verify_new_backup(&client, &backup).await?;
            }
            output.data(&backup, drawn)
        }
        BackupCommand::List(request) => {
            context
                .show(&request, |list| listed(&list, output.paint))
                .await
        }
        BackupCommand::Show {
            mut request,
            moment,
        } => {
            moment.add_to(&mut request.id)?;
            context.show(&request, |backup| drawn(&backup)).await
        }
        BackupCommand::Keys { request, moment } => {
            keys::run_query(KeyQuery::Keys(request), &moment, context).await
        }
        BackupCommand::Get { request, moment } => {
            keys::run_query(KeyQuery::Value(request), &moment, context).await
        }
        BackupCommand::Diff { request, moment } => {
            keys::run_query(KeyQuery::diff(request), &moment, context).await
        }
        BackupCommand::History { mut request, since } => {
            request.since_ms = since.as_ref().map(Time::resolve);
            history::show(&context.client()?, &request, output).await
        }
        BackupCommand::Download {
            mut request,
            to,
            moment,
        } => {
            moment.add_to(&mut request.id)?;
            interruptible(
                "file",
                Box::pin(save(&context.client()?, Some(request.id), &to, output)),
            )
            .await
        }
        BackupCommand::Save { to, .. } => {
            interruptible(
                "file",
                Box::pin(save(&context.client()?, None, &to, output)),
            )
            .await
        }
        BackupCommand::Import { from, request, .. } => output.data(
            &import(&context.client()?, &from, request.plain_copy).await?,
            drawn,
        ),
        BackupCommand::Verify(request) => {
            output.data(&verify(&context.client()?, &request).await?, drawn)
        }
        BackupCommand::Accept(request) => {
            context
                .show(&request, |backup| {
                    format!("Backup {} is accepted.", backup.id)
                })
                .await
        }
        BackupCommand::Pin(request) => {
            context.show(&request, |backup| pins(&backup)).await
        }
        BackupCommand::Unpin(request) => {
            context.show(&request, |backup| pins(&backup)).await
        }
        BackupCommand::Delete {
            request,
            dry_run,
            yes,
        } => delete(&context.client()?, &request, dry_run, yes, output).await,
        BackupCommand::DiscardKeptData { request, yes } => {
            restore::discard_kept_data(&context.client()?, &request, yes, output).await
        }
    }
}

/// Sends a dry-run request, and prints what the scheduler would do. The scheduler returns that text
/// in the `notes` of the backup.
async fn preview(
    request: &impl ApiRequest<Response = Backup>,
    context: &Context<'_>,
) -> Result<(), Failure> {
    context
        .show(request, |backup| {
            accepted::dry_run_text(&backup.notes.join(" "))
        })
        .await
}

/// Adds a hint about `--label` if no service was found under `--name`. Operators easily mistake
/// `--name` for the name of the backup.
fn hint_at_label(mut failure: Failure, context: &Context<'_>) -> Failure {
    if let (Failure::Refused(refusal), Some(name)) =
        (&mut failure, &context.global_options.name)
        && refusal.is_wrong_address
    {
        refusal.text += &format!(
            "\n- --name selects the service. To label the backup, use `backup create --label {name}`."
        );
    }
    failure
}
