//! `restore --prefix`: restores selected keys from a backup while the cluster keeps serving.

use std::time::Instant;

use clap::Subcommand;
use etcd_api::keys::{
    KeyLine, KeyRemark, NamedKeys, PartialRestore, PartialState, PrefixOrder,
    PrefixPreview, Tally,
};
use etcd_api::requests::restores::{GetPartialRestore, RestoreKeys, StopPartialRestore};

use super::Context;
use super::backup::resolve_for_restore;
use crate::arguments::flags::Yes;
use crate::client::Client;
use crate::client::request::Request;
use crate::commands::backup::{import, is_elsewhere};
use crate::commands::key_lines;
use crate::commands::wait::{POLL_INTERVAL, RECONNECT_TIMEOUT};
use crate::failure::Failure;
use crate::output::progress::{Progress, Row};
use crate::output::terminal::confirm;
use crate::output::{Output, one_line};

/// The most keys that a preview lists per category, so that the counts do not scroll off the
/// screen.
const MAX_KEYS_IN_PREVIEW: usize = 10;

#[derive(Debug, Subcommand)]
pub(crate) enum PartialRestoreCommand {
    Status(GetPartialRestore),
    Stop(StopPartialRestore),
}

pub(super) async fn run(
    command: PartialRestoreCommand,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let client = context.client()?;
    let restore = match command {
        PartialRestoreCommand::Status(request) => client.call(&request).await?,
        PartialRestoreCommand::Stop(request) if request.dry_run => {
            return context
                .show(&request, |restore| {
                    let preview = match restore.state {
                        PartialState::Running => {
                            "The partial restore would stop. Keys that were written stay."
                        }
                        PartialState::Failed => {
                            "The warning about the failed partial restore would end."
                        }
                        _ => "The partial restore has ended, so nothing would change.",
                    };
                    super::accepted::dry_run_text(preview)
                })
                .await;
        }
        PartialRestoreCommand::Stop(request) => client.call(&request).await?,
    };
    context.output.data(&restore, format_status)
}

/// Shows a preview of the partial restore, asks for confirmation, starts the restore and waits for
/// it to end.
pub(crate) async fn restore(
    client: &Client,
    mut request: RestoreKeys,
    yes: Yes,
    output: &Output,
) -> Result<(), Failure> {
    if request.prefix.iter().any(String::is_empty) {
        let why = "a prefix cannot be empty. To restore all keys while the cluster serves, use --all-keys";
        return Err(Failure::Usage(why.to_owned()));
    }
    let requested_backup = request.backup.clone();
    if is_elsewhere(&requested_backup) {
        if request.dry_run {
            let why = "a dry run needs a backup in the store. Run `backup import` first, or compare the \
                       file with `backup diff`";
            return Err(Failure::Usage(why.to_owned()));
        }
        request.backup = import(client, &requested_backup, false).await?.id;
    }
    let mut notes = Vec::new();
    if requested_backup.starts_with("latest") && !is_elsewhere(&requested_backup) {
        let backup = resolve_for_restore(client, &requested_backup).await?;
        notes = backup.notes;
        request.backup = backup.id;
    }
    let pick = |line| match line {
        KeyLine::Preview(preview) => Some(preview),
        _ => None,
    };
    let dry_run = Request::of(&RestoreKeys {
        dry_run: true,
        ..request.clone()
    });
    let preview = key_lines::pick_line(client, &dry_run, pick).await?;
    let order = &preview.order;
    let mut summary = format_preview(&preview);
    summary.extend(notes.into_iter().map(|note| note + "\n"));
    if request.dry_run {
        let revision = order.revision;
        let backup = &order.backup;
        return output.dry_run(&preview, |_| {
            format!(
                "{summary}Dry run: nothing was changed. To leave alone what clients change from now on, \
                 restore {backup} with --unchanged-since {revision}."
            )
        });
    }
    if preview.keys.writes() == 0 {
        output.data(&preview, |_| format!("{summary}Nothing was changed."))?;
        return match preview.keys.missing() {
            0 => Ok(()),
            missing => Err(Failure::NotDone(format!("{missing} keys are missing"))),
        };
    }
    if !yes.is_set {
        summary += "The scheduler saves the current data as another backup first.";
        confirm(&summary, &format!("Restore {}?", format_scope(order)))?;
    }
    let confirmed = RestoreKeys {
        backup: order.backup.clone(),
        revision: order.revision.try_into().ok(),
        cluster_id: Some(order.cluster_id.clone()),
        ..request
    };
    let started_restore = client.call(&confirmed).await?;
    let final_status = wait_until_ended(client, started_restore, output).await?;
    output.data(&final_status, format_status)?;
    match final_status.state {
        PartialState::Complete => Ok(()),
        _ => Err(Failure::NotDone(format!(
            "the partial restore is not complete: {}",
            one_line(&final_status.progress())
        ))),
    }
}

/// Polls the partial restore until it has ended, also across a restart of the scheduler.
async fn wait_until_ended(
    client: &Client,
    mut restore: PartialRestore,
    output: &Output,
) -> Result<PartialRestore, Failure> {
    let (mut last_response, mut progress) =
        (Instant::now(), Progress::for_output(output));
    while restore.state == PartialState::Running {
        tokio::time::sleep(POLL_INTERVAL).await;
        let row = match client.call(&GetPartialRestore {}).await {
            Ok(polled) if polled.begun_at_ms != restore.begun_at_ms => {
                let why = "another partial restore has begun since. `events` says how this one ended";
                return Err(Failure::NotDone(why.to_owned()));
            }
            Ok(polled) => {
                (restore, last_response) = (polled, Instant::now());
                let phase = if restore.writes.is_some() {
                    "writing keys"
                } else {
                    "preparing"
                };
                Row::working("restore", phase, &restore.progress()).with_percent_done(
                    restore.keys.writes(),
                    restore.writes.unwrap_or_default(),
                )
            }
            Err(why) if why.may_pass() && last_response.elapsed() < RECONNECT_TIMEOUT => {
                Row::scheduler_unreachable(&why.to_string())
            }
            Err(why) => return Err(why),
        };
        if restore.state == PartialState::Running {
            progress.show(vec![row]);
        }
    }
    Ok(restore)
}

fn format_preview(PrefixPreview { order, keys }: &PrefixPreview) -> String {
    format!(
        "Keys of {} that would be restored from backup {}, as of revision {}:\n{}",
        format_scope(order),
        order.backup,
        order.revision,
        format_counts(keys, MAX_KEYS_IN_PREVIEW)
    )
}

pub(crate) fn format_status(restore: &PartialRestore) -> String {
    let state = restore.state.status_phrase();
    let mut text = format!(
        "The restore of {} from backup {} {state}: {}.\n{}",
        format_scope(&restore.order),
        restore.order.backup,
        one_line(&restore.progress()),
        format_counts(&restore.keys, usize::MAX)
    );
    if let Some(id) = &restore.saved_as {
        text += &format!("The values from before are in backup {id}.\n");
    }
    if matches!(restore.state, PartialState::Failed | PartialState::Stopped) {
        text += "`backup diff` shows what still differs. The same `restore` writes the rest.\n";
    }
    text
}

/// Formats one line per category of keys (added, overwritten and so on) with its count, followed by
/// the names of keys that the operator should review.
fn format_counts(keys: &Tally, max_names: usize) -> String {
    let line = |count: u64, what: &dyn std::fmt::Display| format!("{count:>9} {what}\n");
    let writes = [
        (keys.added, KeyRemark::Added),
        (keys.overwritten, KeyRemark::Overwritten),
        (keys.deleted, KeyRemark::Deleted),
    ];
    let mut text = writes
        .map(|(count, why)| {
            let listed = keys.listed.iter().find(|it| it.why == why);
            line(count, &why)
                + &listed.map_or_else(String::new, |it| {
                    format_key_names(it, MAX_KEYS_IN_PREVIEW)
                })
        })
        .concat()
        + &line(keys.same, &"as in the backup already");
    if keys.kept > 0 {
        text += &line(
            keys.kept,
            &"newer than the backup, and kept (--delete-new deletes them)",
        );
    }
    let remarks = keys.named.iter().chain(&keys.listed);
    for group in remarks.filter(|it| writes.iter().all(|(_, why)| *why != it.why)) {
        text += &line(group.count, &format!("{}:", group.why));
        text += &format_key_names(group, max_names);
    }
    text
}

fn format_key_names(group: &NamedKeys, max_names: usize) -> String {
    let names = &group.keys[..group.keys.len().min(max_names)];
    let more = group.count.saturating_sub(names.len() as u64);
    let more = (more > 0).then(|| format!("and {more} more"));
    names
        .iter()
        .chain(&more)
        .map(|key| format!("{:12}{key}\n", ""))
        .collect()
}

fn format_scope(order: &PrefixOrder) -> String {
    match order.prefix.as_str() {
        "" => "the whole keyspace".to_owned(),
        _ => order.prefixes().cloned().collect::<Vec<_>>().join(", "),
    }
}
