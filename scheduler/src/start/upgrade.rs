//! Checks that run at the first start after a scheduler upgrade, before the state is converted, so
//! that the previous release can still open it.

use mesos_v1::Masters;

use super::credentials::{Credentials, service_account};
use super::{StartError, masters};
use crate::adapters::secrets::{SecretReader, Unusable};
use crate::adapters::store::Store;
use crate::controllers::certificates;
use crate::controllers::options::inspection;
use crate::controllers::options::start_options::StartOptions;
use crate::controllers::options::startup::StartupError;
use etcd_backup_service::read_credentials;

/// Fails unless this release can work with the members' executors and can use the secrets.
///
/// Any later start would keep running and only report an unusable secret. This start must fail
/// instead, because it would convert the state, which the previous release could then no longer
/// open. The options are checked separately, in `options_gate.rs`.
pub(super) async fn validate(
    start_options: &StartOptions,
    credentials: &Credentials,
    masters: &Result<Masters, Unusable>,
    store: &Store,
) -> Result<(), StartError> {
    if !store.needs_upgrade()? || start_options.marathon.removes_service {
        return Ok(());
    }
    let options = start_options.effective(store)?.options;
    let state_dir = &options.scheduler.state_dir;
    if let Some(refusal) = store.outdated_executors_message(state_dir).await? {
        return Err(StartupError::NotUpgraded(vec![refusal]).into());
    }

    let mut refusals = Vec::from_iter(masters.as_ref().err().map(Unusable::to_string));
    if let Err(error) = masters::authorities(&options) {
        refusals.push(error.to_string());
    }
    let secrets = SecretReader::new(
        service_account(&options, &start_options.marathon)?,
        credentials.revoked.clone(),
    );
    let unusable = inspection::unusable_certificates(&options, &secrets).await;
    refusals.extend(unusable.iter().map(ToString::to_string));
    if let Some(location) = &options.backup.credentials
        && let Err(error) = read_credentials(&secrets, Some(location)).await
    {
        refusals.push(format!("cannot use backup.credentials: {error}"));
    }
    let cas = store.encrypted_cas()?;
    if !cas.is_empty()
        && let Err(error) = certificates::validate_key(&options, &secrets, &cas).await
    {
        refusals.push(format!("cannot use the CAs: {error}"));
    }

    if refusals.is_empty() {
        Ok(())
    } else {
        Err(StartError::UpgradeSecrets(StartupError::NotUpgraded(
            refusals,
        )))
    }
}
