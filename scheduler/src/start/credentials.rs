//! The credential files that a process opens once. A standby takes over with the last usable content of each.

use std::path::PathBuf;
use std::sync::Arc;

use etcd_config::Options;
use mesos_v1::Credential;
use tokio::signal::unix::{SignalKind, signal};

use super::supervisor::Supervisor;
use super::{StartError, doors, masters};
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
    /// Also registers the tasks that follow the files.
    pub(super) fn open(
        started: &StartOptions,
        supervisor: &Supervisor,
    ) -> Result<Self, StartError> {
        reload_on_hangup(supervisor);
        let options = &started.options;
        let open = |file| MesosCredentialFile::open(file, options.service.principal());
        let revoked = RevokedSecrets::default();
        masters::set_client_certificate(&mesos_v1::TlsSettings::default(), options)?;
        let credentials = Credentials {
            access: Arc::new(access(options, &started.marathon, &revoked)?),
            tls: doors::tls(options)?.map(Arc::new),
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
            supervisor.spawn("mesos-credential", mesos, MesosCredentialFile::follow);
        }
        Ok(credentials)
    }

    pub(super) fn mesos_credential(&self) -> Option<Credential> {
        Some(self.mesos.as_ref()?.credential.clone())
    }

    /// Why files cannot be used as they are now.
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

/// Every credential file that these options name.
pub(super) fn paths(options: &Options) -> Vec<PathBuf> {
    secrets::files(options).into_values().collect()
}

/// From now on, SIGHUP has all credential files read again.
fn reload_on_hangup(supervisor: &Supervisor) {
    // The handler is installed here, since the signal would end the process until the task runs.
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

/// The account that asks DC/OS for certificates and secrets.
pub(super) fn service_account(
    options: &Options,
    marathon: &Marathon,
) -> Result<Option<ServiceAccount>, StartError> {
    let Some(secret) = &marathon.service_account else {
        return Ok(None);
    };
    let authorities = masters::authorities(options)?;
    match ServiceAccount::new(secret, authorities.as_deref()) {
        // A service that never started for lack of its secret must still be removable.
        Err(error) if marathon.removes_service => {
            tracing::warn!(%error, "uninstalling without the service account");
            Ok(None)
        }
        account => Ok(Some(account?)),
    }
}

/// Who may use the API. The options were checked: it is open to other hosts only if an operator
/// says so.
fn access(
    options: &Options,
    marathon: &Marathon,
    revoked: &RevokedSecrets,
) -> Result<Access, StartError> {
    let scheduler = &options.scheduler;
    if let Some(path) = &scheduler.token_file {
        return Ok(Access::from_file(path, revoked.clone())?);
    }
    if let (Some(url), false) = (&scheduler.dcos_url, scheduler.insecure_api) {
        let authorities = masters::authorities(options)?;
        let (service, removes) =
            (options.service.name.as_str(), marathon.removes_service);
        let asked = AdminRouter::new(url, service, authorities.as_deref(), removes);
        return Ok(Access::Dcos(
            asked.map_err(ServiceAccountError::Certificates)?,
        ));
    }
    Ok(match scheduler.client_ca {
        // Only clients with certificates.
        Some(_) => Access::Tokens(Vec::new()),
        None => Access::Open,
    })
}
