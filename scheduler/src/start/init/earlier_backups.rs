//! Finds what an earlier installation has left in the backup store, and checks that the keys on
//! this host can decrypt it.

use etcd_backup::Store;
use etcd_config::Options;

use super::InitError;
use super::files::Files;
use crate::controllers::certificates;
use crate::controllers::state_copies;
use etcd_backup_service::MovedStore;

pub(super) enum EarlierBackups {
    /// The store has no state to restore, or it does not answer, which another check reports.
    NothingToRestore,
    StateCopy,
    /// The keys on this host cannot decrypt the backups or the state copy. Holds the advice for the
    /// operator.
    Unreadable(&'static str),
    Moved(MovedStore),
}

/// Inspects the backup store for data of an earlier installation.
///
/// Fails if the store has encrypted backups and `init` would write a new backup key. An operator
/// who saved that new key would overwrite the only key that decrypts those backups.
pub(super) async fn find(
    options: &Options,
    files: &Files,
) -> Result<EarlierBackups, InitError> {
    let open = |url: &str| {
        Store::open(
            url,
            files.store_settings.clone(),
            options.service.name.as_str(),
        )
        .ok()
    };
    let Some(store) = options.backup.store.as_deref().and_then(open) else {
        return Ok(EarlierBackups::NothingToRestore);
    };
    let mut encrypted = store
        .list_with_problems()
        .await
        .unwrap_or_default()
        .manifests;
    let moved = MovedStore::read(&store, &encrypted).await;
    encrypted.retain(|backup| backup.is_encrypted);
    if files.has_new_backup_key && !encrypted.is_empty() {
        return Err(InitError::Usage(format!(
            "the store has encrypted backups of the service {}, which a new key would not open. Nothing was written. For a \
             rebuild, copy the kept files here first: see recovery/scheduler-loss.md in the manual. For a new service, use \
             another folder",
            options.service.name
        )));
    }
    if let Some(moved) = moved {
        return Ok(EarlierBackups::Moved(moved));
    }
    if encrypted
        .last()
        .and_then(|backup| backup.key_id)
        .is_some_and(|key| !store.key_ids().contains(&key))
    {
        return Ok(EarlierBackups::Unreadable(
            "backup.credentials lacks the key of the newest backup. Use a newer copy of that file",
        ));
    }
    let keys = certificates::provided_keys(options).await;
    Ok(
        match state_copies::newest_readable_copies(&store, &keys, None).await {
            Ok((copies, _)) if copies.iter().any(|copy| !copy.state.is_uninstalled) => {
                EarlierBackups::StateCopy
            }
            Ok((copies, all_ids)) if copies.is_empty() && !all_ids.is_empty() => {
                EarlierBackups::Unreadable(
                    "the store has this service's CAs and options, and only the kept ca.key opens them. New CAs lock out all clients",
                )
            }
            _ => EarlierBackups::NothingToRestore,
        },
    )
}
