//! Tests a new backup store or new backup credentials before they are accepted, so that a change of
//! options does not stop all backups.

use etcd_backup::Store;
use etcd_backup::settings::{
    ALLOW_UNENCRYPTED, allows_unencrypted, has_key, likely_mistakes,
};
use etcd_backup::store::STORE_RESPONSE_TIMEOUT;
use etcd_config::Options;

use super::{CHECK_TIMEOUT, InspectionAccess};
use crate::adapters::secrets::SecretReader;
use etcd_backup_service::read_credentials;
use etcd_backup_service::store_url;

/// Returns the settings in `backup.credentials`, or `None` if that option is not set or the
/// credentials cannot be read in time.
async fn credentials(
    options: &Options,
    secrets: &SecretReader,
) -> Option<Vec<(String, String)>> {
    let read = read_credentials(secrets, Some(options.backup.credentials.as_deref()?));
    tokio::time::timeout(CHECK_TIMEOUT, read).await.ok()?.ok()
}

/// Whether a service that requires client certificates uses the default backup store with
/// credentials that have no encryption key.
///
/// Returns false if the credentials cannot be read. No backup can be written in that case, so no
/// data is exposed.
pub(super) async fn lacks_key_for_default_store(
    options: &Options,
    secrets: &SecretReader,
) -> bool {
    if !options.etcd.client_cert_auth || options.backup.store.is_some() {
        return false;
    }
    credentials(options, secrets)
        .await
        .is_some_and(|settings| !has_key(&settings))
}

/// Refuses new backup credentials that omit the encryption key although the `current` credentials
/// have one. Does not contact the backup store.
pub(super) async fn validate_key_is_kept(
    current: &Options,
    proposed: &Options,
    secrets: &SecretReader,
) -> Result<(), String> {
    let Some(new) = credentials(proposed, secrets).await else {
        return Ok(());
    };
    if omits_key(&new)
        && credentials(current, secrets)
            .await
            .is_some_and(|old| has_key(&old))
    {
        return Err(missing_key_message("the current credentials have one"));
    }
    Ok(())
}

/// Writes, lists and reads a small object in `backup.store`, and checks that backups may be stored there with these
/// credentials.
pub(super) async fn test_store(
    options: &Options,
    access: InspectionAccess<'_>,
) -> Result<(), String> {
    let settings =
        read_credentials(access.secrets, options.backup.credentials.as_deref()).await?;
    let url = store_url(&options.backup, &options.scheduler.state_dir);
    let explain = |error: etcd_backup::StoreError| {
        let sentences = [error.to_string()]
            .into_iter()
            .chain(likely_mistakes(&url, &settings));
        Vec::from_iter(sentences).join(". ")
    };
    let store = Store::open(&url, settings.clone(), options.service.name.as_str())
        .map_err(explain)?;
    let fence = access.fence.clone();
    let store = store.fenced(move || {
        fence
            .check()
            .map_err(|error| etcd_backup::StoreError::Store(error.to_string()))
    });
    // Only a configured store is tested, because the scheduler creates the default store itself.
    if options.backup.store.is_some() {
        store
            .look_for_directory(false, STORE_RESPONSE_TIMEOUT)
            .await
            .map_err(explain)?;
        store.test_write_and_read().await.map_err(explain)?;
    }
    // The scheduler stores no unencrypted backup next to encrypted ones, so without a key every new
    // backup would fail.
    if omits_key(&settings) && store.has_encrypted_backup().await.map_err(explain)? {
        return Err(missing_key_message("the store has encrypted backups"));
    }
    Ok(())
}

fn omits_key(settings: &[(String, String)]) -> bool {
    !has_key(settings) && !allows_unencrypted(settings)
}

fn missing_key_message(evidence: &str) -> String {
    format!(
        "AGE_SECRET_KEY is missing although {evidence}, so backups would stop. Add that key to backup.credentials, or switch \
         the encryption off there with the line {ALLOW_UNENCRYPTED}=true"
    )
}
