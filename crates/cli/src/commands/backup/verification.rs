//! `backup verify` and `backup create --verify`.

use etcd_api::backups::Backup;
use etcd_api::requests::backups::VerifyBackup;

use super::{LOOK_EVERY, START_ATTEMPTS, poll, start_when_free};
use crate::client::Client;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::terminal::progress;

/// How often a verification is asked for again after a restart of the scheduler has ended it.
const RESTARTS: u32 = 10;

/// Begins a verification, and waits for its end.
pub(super) async fn verify(
    client: &Client,
    request: &VerifyBackup,
) -> Result<Backup, Failure> {
    let begun = start_when_free(client, &Request::of(request)).await?;
    wait_for_verification(client, &begun).await
}

/// Waits for the scheduler's own verification of a new backup, and asks for one only if there is none.
pub(super) async fn verify_once(
    client: &Client,
    created: &Backup,
) -> Result<Backup, Failure> {
    let unverified = Backup {
        verified: None,
        ..created.clone()
    };
    wait_for_verification(client, &unverified).await
}

/// Whether a verification has ended since `begun`. A missing or truncated archive is marked before it begins.
fn has_result(backup: &Backup, begun: &Backup) -> bool {
    backup
        .verified
        .as_ref()
        .is_some_and(|now| now.error.is_some() || begun.verified.as_ref() != Some(now))
}

/// Returns the backup once no verification of it runs. If none has run, or a restart has ended it, this asks for one.
async fn wait_for_end(client: &Client, begun: &Backup) -> Result<Backup, Failure> {
    let command = VerifyBackup {
        id: begun.id.clone(),
        dry_run: false,
    };
    let (mut starts, mut refusals) = (0..RESTARTS, 1..START_ATTEMPTS);
    loop {
        let backup = poll(client, &begun.id).await?;
        if backup.is_being_verified {
            progress("a task restores the backup");
        } else if has_result(&backup, begun) || backup.verification_failure.is_some() {
            return Ok(backup);
        } else {
            match client.ask(&Request::of(&command)).await {
                Ok(_) if starts.next().is_some() => continue,
                Ok(_) => return Ok(backup),
                Err(Failure::Refused(busy))
                    if busy.status == 409 && refusals.next().is_some() =>
                {
                    progress(&busy.text)
                }
                Err(failure) if failure.may_pass() && refusals.next().is_some() => {}
                Err(failure) => return Err(failure),
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// `begun` is the backup as it was before the verification.
async fn wait_for_verification(
    client: &Client,
    begun: &Backup,
) -> Result<Backup, Failure> {
    let backup = wait_for_end(client, begun).await?;
    progress("");
    let moment = backup
        .verified_moment
        .as_ref()
        .and_then(|it| it.error.as_ref());
    let why = match &backup.verified {
        Some(now) if has_result(&backup, begun) => match &now.error {
            None => match moment {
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
