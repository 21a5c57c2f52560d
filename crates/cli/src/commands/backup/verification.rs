//! `backup verify` and `backup create --verify`.

use etcd_api::backups::Backup;
use etcd_api::requests::backups::VerifyBackup;

use super::{LOOK_EVERY, START_ATTEMPTS, poll, start_when_free};
use crate::client::Client;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::terminal::show_progress_line;

/// How many times the CLI requests a verification again after a restart of the scheduler has
/// interrupted it.
const MAX_RESTARTS: u32 = 10;

/// Starts the verification of a backup, and waits for its result.
pub(super) async fn verify(
    client: &Client,
    request: &VerifyBackup,
) -> Result<Backup, Failure> {
    let initial = start_when_free(client, &Request::of(request)).await?;
    wait_for_verification(client, &initial).await
}

/// Waits for the verification that the scheduler starts by itself for a new backup. Requests a
/// verification only if the scheduler has started none.
pub(super) async fn verify_new_backup(
    client: &Client,
    created: &Backup,
) -> Result<Backup, Failure> {
    let unverified = Backup {
        verified: None,
        ..created.clone()
    };
    wait_for_verification(client, &unverified).await
}

/// Whether `backup` has a final verification result: either a result that differs from the one in
/// the earlier state `initial`, or any error. An unchanged error counts because a missing or
/// truncated archive is marked as failed before the verification begins.
fn has_result(backup: &Backup, initial: &Backup) -> bool {
    backup.verified.as_ref().is_some_and(|result| {
        result.error.is_some() || initial.verified.as_ref() != Some(result)
    })
}

/// Polls the backup until its verification has ended, and returns the backup. If no verification
/// has run, or a restart of the scheduler has interrupted it, this requests a new one.
async fn poll_until_verification_ends(
    client: &Client,
    initial: &Backup,
) -> Result<Backup, Failure> {
    let command = VerifyBackup {
        id: initial.id.clone(),
        dry_run: false,
    };
    let (mut starts, mut refusals) = (0..MAX_RESTARTS, 1..START_ATTEMPTS);
    loop {
        let backup = poll(client, &initial.id).await?;
        if backup.is_being_verified {
            show_progress_line("a task restores the backup");
        } else if has_result(&backup, initial) || backup.verification_failure.is_some() {
            return Ok(backup);
        } else {
            match client.ask(&Request::of(&command)).await {
                Ok(_) if starts.next().is_some() => continue,
                Ok(_) => return Ok(backup),
                Err(Failure::Refused(busy))
                    if busy.status == 409 && refusals.next().is_some() =>
                {
                    show_progress_line(&busy.text)
                }
                Err(failure) if failure.may_pass() && refusals.next().is_some() => {}
                Err(failure) => return Err(failure),
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Waits for the verification of a backup, and fails unless it succeeded. `initial` is the state of
/// the backup before the verification.
async fn wait_for_verification(
    client: &Client,
    initial: &Backup,
) -> Result<Backup, Failure> {
    let backup = poll_until_verification_ends(client, initial).await?;
    show_progress_line("");
    let continuous_error = backup
        .verified_moment
        .as_ref()
        .and_then(|it| it.error.as_ref());
    let why = match &backup.verified {
        Some(result) if has_result(&backup, initial) => match &result.error {
            None => match continuous_error {
                None => return Ok(backup),
                Some(why) => {
                    format!("is good, but the continuous backup is not verified: {why}")
                }
            },
            Some(why) => format!("cannot be restored: {why}"),
        },
        _ => backup.verification_failure.clone().unwrap_or_else(|| {
            "was not verified: the scheduler has restarted during each attempt".to_owned()
        }),
    };
    Err(Failure::NoBackup { id: backup.id, why })
}
