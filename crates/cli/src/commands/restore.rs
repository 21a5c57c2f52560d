//! `restore`: bootstraps a new cluster from a backup.

mod arguments;

use etcd_api::backup_id::{UserChoice, is_recovery_point};
use etcd_api::backups::{Backup, RESTORE_IMPACT, RestoreCheck, name_some};
use etcd_api::diagnostic::Diagnostic;
use etcd_api::keys::{KeyCounts, KeyLine};
use etcd_api::requests::plan_starts::Restore;
use etcd_api::requests::restores::{CheckRestore, DiscardKeptData};
use etcd_api::requests::service::{GetDiagnostic, ListEvents};
use etcd_api::{Message, ServiceStatus, What};
use etcd_keys::rewriting::UNKNOWN_TTL_SECONDS;

pub(crate) use self::arguments::{RestoreArgs, run};
use super::accepted;
use super::backup::{open, resolve_for_restore};
use crate::arguments::flags::Yes;
use crate::client::Client;
use crate::client::request::Request;
use crate::client::request::status_request;
use crate::commands::backup::{count_request, get, import, is_elsewhere};
use crate::commands::key_lines;
use crate::commands::operations;
use crate::commands::wait::WaitSettings;
use crate::failure::Failure;
use crate::output::Output;
use crate::output::terminal::{confirm, show_progress_line};
use crate::output::utc;

/// The name of the plan that shows the progress of a restore.
const PLAN: &str = "restore";

/// Restores the whole cluster from a backup, after showing a preview and asking for confirmation.
async fn restore(
    client: &Client,
    args: &RestoreArgs,
    wait_settings: WaitSettings,
    output: &Output,
) -> Result<(), Failure> {
    let request = &args.request;
    let requested_backup = request.backup.as_str();
    let is_file_or_url = is_elsewhere(requested_backup);
    let shows_preview = args.dry_run || !args.yes.is_set;
    let outage_estimate = |diagnostic: &Diagnostic, bytes| {
        let staging = diagnostic.staging.iter();
        staging
            .map(|it| it.outage(bytes) + "\n")
            .collect::<String>()
    };
    let mut restore_check = None;
    let (id, data_origin, notes) = if is_file_or_url {
        let display_name = etcd_config::hide_url_passwords(requested_backup);
        let mut notes = String::new();
        if shows_preview {
            let diagnostic = client.call(&GetDiagnostic {}).await?;
            restore_check = check_restore(client, request, None).await?;
            let counts = restore_check
                .as_ref()
                .and_then(|restore_check| restore_check.contents.as_ref());
            notes.extend(counts.map(describe_contents));
            notes.extend(
                restore_check
                    .iter()
                    .filter(|restore_check| !restore_check.etcd_version.is_empty())
                    .map(|restore_check| {
                        // A database file records only the minor version of etcd, so drop the ".0".
                        let version = restore_check.etcd_version.trim_end_matches(".0");
                        format!("It is from etcd {version}.\n")
                    }),
            );
            notes += &outage_estimate(
                &diagnostic,
                restore_check
                    .as_ref()
                    .map(|restore_check| restore_check.database_bytes),
            );
            notes += &describe_leased_keys(counts, request.drop_leased_keys);
        }
        (display_name.clone(), display_name, notes)
    } else {
        let backup = resolve_for_restore(client, requested_backup).await?;
        let diagnostic = client.call(&GetDiagnostic {}).await?;
        let mut notes = describe_backup(&backup, &diagnostic)
            + &outage_estimate(&diagnostic, Some(backup.database_bytes));
        notes.extend(backup.notes.iter().map(|note| format!("{note}\n")));
        if shows_preview {
            let counts = count_keys(client, &backup.id).await;
            restore_check = check_restore(client, request, Some(&backup.id)).await?;
            notes.extend(
                counts
                    .iter()
                    .filter(|counts| backup.is_import || counts.keys == 0)
                    .map(describe_contents),
            );
            notes += &describe_leased_keys(counts.as_ref(), request.drop_leased_keys);
            if is_recovery_point(&backup.id) && !request.drop_leased_keys {
                // Counting the keys above made the scheduler build the recovery point, so its
                // metadata is available.
                notes += &describe_unknown_ttls(&get(client, &backup.id).await?)
                    .unwrap_or_default();
            }
        } else {
            backup
                .notes
                .iter()
                .for_each(|note| eprintln!("note: {note}"));
        }
        let data_origin = if backup.is_import {
            format!("the import {}", backup.id)
        } else {
            utc::text(backup.begun_at_ms)
        };
        (backup.id, data_origin, notes)
    };
    let running = restore_check
        .iter()
        .flat_map(|restore_check| &restore_check.running);
    let notes = running.fold(notes, |notes, sentence| notes + sentence + "\n");
    let users = describe_users(request, restore_check.as_ref());
    let consequences = format!(
        "{notes}{users}All members stop, and the cluster is restored to its data from {data_origin}.\n\
         Clients lose everything that they have written since then.\n{}\n{RESTORE_IMPACT}",
        describe_current_data(restore_check, request.without_saving_present_data)
    );
    if args.dry_run {
        return output.dry_run(
            &Message {
                message: consequences,
            },
            |it| format!("{}\n\nDry run: nothing was changed.", it.message),
        );
    }
    if !args.yes.is_set {
        confirm(&consequences, &format!("Restore {id}?"))?;
    }
    let id = match is_file_or_url {
        true => import(client, requested_backup, false).await?.id,
        false => id,
    };
    let (response, operation) = start(
        client,
        &Restore {
            backup: id.clone(),
            ..request.clone()
        },
        args.yes.is_set,
        &wait_settings,
    )
    .await?;
    let started_message = format!("The members are being restored from backup {id}.");
    let waits = args.wait.is_set;
    if waits && !output.json {
        // Use stderr, because a pipe such as `| tail` would show this line after the result if it
        // went to stdout.
        eprintln!("{started_message}");
    } else {
        output.data(&response, |_| {
            format!("{started_message} See the progress with `plan watch restore`.")
        })?;
    }
    if waits {
        operations::wait_until_succeeded(client, &operation, &wait_settings).await?;
        let status: ServiceStatus = client.read(&status_request()).await?;
        for unsaved in status
            .conditions
            .iter()
            .filter(|condition| condition.code == etcd_conditions::Code::UnsavedData)
        {
            eprintln!("warning: {unsaved}");
        }
    }
    print_restored_users(client).await;
    if waits && !output.json {
        output.prose(&format!("The cluster was restored from backup {id}."))?;
    }
    Ok(())
}

fn describe_users(request: &Restore, restore_check: Option<&RestoreCheck>) -> String {
    if request.users == Some(UserChoice::Current) {
        return "The cluster keeps its current users, passwords and roles.\n".to_owned();
    }
    match restore_check {
        Some(RestoreCheck { users, .. }) if !users.is_empty() => format!(
            "The cluster gets the backup's users, with their passwords and roles: {}.\n",
            name_some(users, users.len())
        ),
        _ => String::new(),
    }
}

/// Prints which etcd users the latest restore has taken from its backup. Errors are ignored,
/// because the restore does not depend on this.
pub(crate) async fn print_restored_users(client: &Client) {
    let Ok(list) = client.call(&ListEvents::default()).await else {
        return;
    };
    for event in list.events.iter().rev() {
        match event.what {
            What::UsersRestored { .. } => return eprintln!("note: {}", event.text),
            What::RestoreBegins { .. } => return,
            _ => {}
        }
    }
}

/// Describes what the restore does with the cluster's current data. This relies on the scheduler's
/// check, because only the scheduler knows whether the volumes have data to save.
fn describe_current_data(
    restore_check: Option<RestoreCheck>,
    without_saving: bool,
) -> String {
    match restore_check.map(|restore_check| restore_check.remarks) {
        remarks if without_saving => {
            let remarks = remarks.flatten().map(|remarks| format!("\n{remarks}")).unwrap_or_default();
            format!("THE CURRENT DATA IS LOST PERMANENTLY if the scheduler cannot save it as another backup.{remarks}")
        }
        Some(Some(remarks)) => remarks,
        Some(None) => "The current data stays on the volumes until the scheduler has saved it as another backup.".to_owned(),
        None => "Whether a safety backup of the current data can be made was not checked.".to_owned(),
    }
}

/// Starts the restore of a stored backup, and waits until the members begin to stop for it. Returns
/// the scheduler's response and the operation ID.
///
/// If `prints_remarks` is set, the scheduler's remarks are printed, for an operator who has not
/// seen them in a preview.
pub(crate) async fn start(
    client: &Client,
    request: &Restore,
    prints_remarks: bool,
    wait_settings: &WaitSettings,
) -> Result<(Message, String), Failure> {
    let answer = client.ask(&Request::start(request)).await?;
    let (response, fields): (Message, serde_json::Value) =
        (answer.parse()?, answer.parse()?);
    if prints_remarks && let Some(remarks) = fields["remarks"].as_str() {
        eprintln!("warning: {remarks}");
    }
    let operation = answer.operation_id()?;
    operations::wait_until_members_stop(client, operation, wait_settings).await?;
    Ok((response, operation.to_owned()))
}

/// `backup discard-kept-data`: after a confirmation, deletes the data from before a restore that
/// could not be saved as a backup.
pub(crate) async fn discard_kept_data(
    client: &Client,
    request: &DiscardKeptData,
    yes: Yes,
    output: &Output,
) -> Result<(), Failure> {
    if request.dry_run {
        return accepted::print_dry_run(
            output,
            &client.ask(&Request::of(request)).await?,
        );
    }
    if !yes.is_set {
        confirm(
            "The data from before the restore is permanently lost.",
            "Delete it?",
        )?;
    }
    let response = client.call(request).await?;
    output.data(&response, |it| it.message.clone())
}

fn lease_impact(drops_leased_keys: bool) -> &'static str {
    match drops_leased_keys {
        true => "are left out, so locks are free",
        false => {
            "return to their former owners, even locks that others hold now (--drop-leased-keys leaves them out)"
        }
    }
}

fn describe_unknown_ttls(recovery_point: &Backup) -> Option<String> {
    let keys = recovery_point.content.as_ref()?.keys_with_unknown_ttl?;
    Some(format!(
        "Keys whose lease has no recorded TTL ({keys}) expire after {UNKNOWN_TTL_SECONDS} s, unless a client renews it.\n"
    ))
}

/// Asks the scheduler to run the checks of a real restore on the stored backup `id`, or, without an
/// `id`, on the file that `restore` names. Returns `None` if the token lacks the permission.
async fn check_restore(
    client: &Client,
    restore: &Restore,
    id: Option<&str>,
) -> Result<Option<RestoreCheck>, Failure> {
    let request = Request::of(&CheckRestore {
        backup: id.map(str::to_owned),
        delete_old_data: restore.delete_old_data,
        without_saving_present_data: restore.without_saving_present_data,
        drop_leased_keys: restore.drop_leased_keys,
        with_leased: restore.with_leased,
        users: restore.users,
        fenced: restore.fenced.clone(),
    });
    let body = match id {
        Some(_) => reqwest::Body::default(),
        None => open(&restore.backup, false).await?.0,
    };
    show_progress_line("checking the data");
    let result = client.upload(&request, body).await;
    show_progress_line("");
    match result {
        Err(Failure::Refused(refusal)) if matches!(refusal.status, 401 | 403) => {
            eprintln!("warning: the data was not checked, which needs a write token");
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn format_key_count(keys: u64) -> String {
    format!("{keys} {}", if keys == 1 { "key" } else { "keys" })
}

fn describe_contents(counts: &KeyCounts) -> String {
    match counts.keys {
        0 => "THE SNAPSHOT HAS NO KEYS. Keys of the v2 API are never in a snapshot.\n"
            .to_owned(),
        keys => format!(
            "The snapshot ends at revision {} and has {}.\n",
            counts.revision,
            format_key_count(keys)
        ),
    }
}

/// Counts the keys in a backup. Returns `None` if the backup cannot be read, because a later check
/// refuses it with a better message.
async fn count_keys(client: &Client, id: &str) -> Option<KeyCounts> {
    let request = count_request(id);
    let counts = key_lines::pick_line(client, &request, |line| match line {
        KeyLine::Contents(counts) => Some(counts),
        _ => None,
    });
    counts.await.ok()
}

fn describe_leased_keys(counts: Option<&KeyCounts>, drops_leased_keys: bool) -> String {
    let impact = lease_impact(drops_leased_keys);
    match counts {
        Some(counts) if counts.leased_keys == 0 => String::new(),
        Some(counts) => format!(
            "Leased keys ({}) {impact}: {}.\n",
            counts.leased_keys,
            counts.first_leased.join(", ")
        ),
        None => format!("Leased keys {impact}.\n"),
    }
}

/// Describes the backup's revision, key count and any failed verification, and the service's
/// current revision.
fn describe_backup(backup: &Backup, diagnostic: &Diagnostic) -> String {
    let verification_error = backup.verified.as_ref().and_then(|it| it.error.as_ref());
    let verification_error =
        verification_error.map(|why| format!("A TEST COULD NOT RESTORE THIS BACKUP: {why}\nIf it has been repaired since, `backup verify` clears this.\n"));
    let content = backup
        .content
        .iter()
        .filter(|_| !backup.is_import)
        .map(|it| {
            let keys = it
                .keys
                .map(|keys| format!(" and has {}", format_key_count(keys)));
            let keys = keys.unwrap_or_default();
            format!("The backup ends at revision {}{keys}.\n", it.revision)
        });
    let current_revision = diagnostic
        .status
        .iter()
        .map(|it| it.status.header.revision)
        .max();
    let current_revision = current_revision.map(|current_revision| {
        format!("The service is at revision {current_revision}.\n")
    });
    verification_error
        .into_iter()
        .chain(content)
        .chain(current_revision)
        .collect()
}

#[cfg(test)]
mod tests {
    use etcd_api::backups::BackupContent;
    use etcd_api::diagnostic::EndpointStatus;

    use super::*;

    #[test]
    fn what_a_restore_loses() {
        let content = BackupContent {
            revision: 7,
            keys: Some(3),
            ..BackupContent::default()
        };
        let backup = Backup {
            content: Some(content),
            ..Backup::default()
        };
        let mut diagnostic = Diagnostic::default();
        let expected = "The backup ends at revision 7 and has 3 keys.\n";
        assert_eq!(describe_backup(&backup, &diagnostic), expected);
        let mut status = EndpointStatus::default();
        status.status.header.revision = 10;
        diagnostic.status.push(status);
        let expected = format!("{expected}The service is at revision 10.\n");
        assert_eq!(describe_backup(&backup, &diagnostic), expected);
    }
}
