//! `backup verify` and `backup create --verify`.

use etcd_api::asks::{CommandId, Given, arg};
use etcd_api::backups::Backup;

use super::{LOOK_EVERY, START_ATTEMPTS, poll, start_when_free};
use crate::client::Client;
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::terminal::progress;

/// Begins a verification, and waits for its end.
pub(super) async fn verify(client: &Client, given: &Given) -> Result<Backup, Failure> {
    let begun = start_when_free(client, &Request::of(given)).await?;
    wait_for_verification(client, &begun).await
}

/// Waits for the scheduler's own verification of a new backup, and asks for one only if there is none.
pub(super) async fn verify_once(
    client: &Client,
    created: &Backup,
) -> Result<Backup, Failure> {
    let command =
        Given::to(CommandId::BackupVerify.ask()).with_value(arg::ID, &created.id);
    for attempt in 1..=START_ATTEMPTS {
        let backup = poll(client, &created.id).await?;
        if backup.is_being_verified || backup.verified.is_some() {
            break;
        }
        match client.ask(&Request::of(&command)).await {
            Ok(_) => break,
            Err(Failure::Refused(busy))
                if busy.status == 409 && attempt < START_ATTEMPTS =>
            {
                progress(&busy.text);
                tokio::time::sleep(LOOK_EVERY).await;
            }
            Err(failure) => return Err(failure),
        }
    }
    wait_for_verification(
        client,
        &Backup {
            verified: None,
            ..created.clone()
        },
    )
    .await
}

/// `begun` is the backup as it was before the verification.
async fn wait_for_verification(
    client: &Client,
    begun: &Backup,
) -> Result<Backup, Failure> {
    let mut backup = poll(client, &begun.id).await?;
    while backup.is_being_verified {
        progress("a task restores the backup");
        tokio::time::sleep(LOOK_EVERY).await;
        backup = poll(client, &begun.id).await?;
    }
    progress("");
    let moment = backup
        .verified_moment
        .as_ref()
        .and_then(|it| it.error.as_ref());
    let why = match &backup.verified {
        // A missing or truncated archive is marked before the verification begins.
        Some(now) if now.error.is_some() || begun.verified.as_ref() != Some(now) => {
            match &now.error {
                None => match moment {
                    None => return Ok(backup),
                    Some(why) => {
                        format!(
                            "is good, but the continuous backup is not verified: {why}"
                        )
                    }
                },
                Some(why) => format!("cannot be restored: {why}"),
            }
        }
        _ => "was not verified. `status` says why".to_owned(),
    };
    Err(Failure::NoBackup { id: backup.id, why })
}
