//! The credential files, which are opened once per process. When a standby takes over, it uses the
//! last valid content of each file.

use std::path::PathBuf;
use std::sync::Arc;

use etcd_config::Options;
use mesos_v1::Credential;
use tokio::signal::unix::{SignalKind, signal};

use super::supervisor::Supervisor;
use super::{StartError, listeners, masters};
use crate::adapters::credential_file::{self, CredentialFile};
use crate::adapters::marathon::Marathon;
use crate::adapters::mesos::credential::MesosCredentialFile;
use crate::adapters::retired_secrets::RevokedSecrets;
use crate::adapters::service_account::{ServiceAccount, ServiceAccountError};
use crate::controllers::certificates::api_tls::Tls;
use crate::controllers::options::start_options::StartOptions;
use crate::controllers::secrets;
use crate::http::access::Access;
use crate::http::admin_router::AdminRouter;

#[derive(Clone)]
pub(super) struct Credentials {
    pub(super) access: Arc<Access>,
    pub(super) tls: Option<Arc<Tls>>,
    pub(super) mesos: Option<MesosCredentialFile>,
    pub(super) revoked: RevokedSecrets,
}

impl Credentials {
    /// Opens the credential files, and spawns the tasks that reload them.
    pub(super) fn open(
        start_options: &StartOptions,
        supervisor: &Supervisor,
    ) -> Result<Self, StartError> {
        reload_on_hangup(supervisor);
        let options = &start_options.options;
        let open = |file| MesosCredentialFile::open(file, options.service.principal());
        let revoked = RevokedSecrets::default();
        masters::set_client_certificate(&mesos_v1::TlsSettings::default(), options)?;
        let credentials = Credentials {
            access: Arc::new(access_policy(options, &start_options.marathon, &revoked)?),
            tls: listeners::load_api_tls(options)?.map(Arc::new),
            mesos: options
                .scheduler
                .mesos_credential
                .as_deref()
                .map(open)
                .transpose()?,
            revoked,
        };
        supervisor.spawn("credential-files", &(), |()| credential_file::watch_files());
        if let Some(mesos) = &credentials.mesos {
            supervisor.spawn("mesos-credential", mesos, MesosCredentialFile::follow_file);
        }
        Ok(credentials)
    }

    pub(super) fn mesos_credential(&self) -> Option<Credential> {
        Some(self.mesos.as_ref()?.credential.clone())
    }

    /// Returns an error message for each credential file whose current content cannot be used.
    pub(super) fn failures(&self) -> impl Iterator<Item = String> {
        [
            self.access.token_file().and_then(CredentialFile::failure),
            self.tls.as_ref().and_then(|tls| tls.reload_failure()),
            self.mesos.as_ref().and_then(|mesos| mesos.file.failure()),
        ]
        .into_iter()
        .flatten()
    }
}

/// Returns the paths of all credential files that the options name.
pub(super) fn paths(options: &Options) -> Vec<PathBuf> {
    secrets::credential_files(options).into_values().collect()
}

/// Makes SIGHUP reload all credential files.
fn reload_on_hangup(supervisor: &Supervisor) {
    // Install the handler before spawning the task. Otherwise, a SIGHUP that arrives before the
    // task runs would terminate the process.
    let hangups = match signal(SignalKind::hangup()) {
        Ok(hangups) => Arc::new(tokio::sync::Mutex::new(hangups)),
        Err(error) => {
            tracing::warn!(%error, "cannot handle SIGHUP");
            return;
        }
    };
    supervisor.spawn("sighup", &hangups, |hangups| async move {
        while hangups.lock().await.recv().await.is_some() {
            tracing::info!(
                "reloading the credential files; other options need a restart"
            );
            credential_file::reload();
        }
    });
}

/// Returns the DC/OS service account with which the scheduler requests certificates and secrets, or
/// `None` if the app has none.
pub(super) fn service_account(
    options: &Options,
    marathon: &Marathon,
) -> Result<Option<ServiceAccount>, StartError> {
    let Some(secret) = &marathon.service_account else {
        return Ok(None);
    };
    let cas = masters::authorities(options)?;
    match ServiceAccount::new(secret, cas.as_deref()) {
        // A service that never started for lack of its secret must still be removable.
        Err(error) if marathon.removes_service => {
            tracing::warn!(%error, "uninstalling without the service account");
            Ok(None)
        }
        account => Ok(Some(account?)),
    }
}

/// Returns the access policy of the API. Validation of the options has already ensured that an API
/// without authentication is reachable from other hosts only if the operator has explicitly allowed
/// it.
fn access_policy(
    options: &Options,
    marathon: &Marathon,
    revoked: &RevokedSecrets,
) -> Result<Access, StartError> {
    let scheduler = &options.scheduler;
    if let Some(path) = &scheduler.token_file {
        return Ok(Access::from_file(path, revoked.clone())?);
    }
    if let (Some(url), false) = (&scheduler.dcos_url, scheduler.insecure_api) {
        let cas = masters::authorities(options)?;
        let (service, is_uninstalling) =
            (options.service.name.as_str(), marathon.removes_service);
        let admin_router =
            AdminRouter::new(url, service, cas.as_deref(), is_uninstalling);
        return Ok(Access::Dcos(
            admin_router.map_err(ServiceAccountError::Certificates)?,
        ));
    }
    Ok(match scheduler.client_ca {
        // No token is valid, so only clients with a client certificate are accepted.
        Some(_) => Access::Tokens(Vec::new()),
        None => Access::Open,
    })
}
