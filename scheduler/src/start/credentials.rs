//! The credential files that a process opens once. A standby takes over with the last usable content of each.

use std::path::PathBuf;
use std::sync::Arc;

use etcd_config::Options;
use mesos_v1::Credential;
use tokio::signal::unix::{SignalKind, signal};

use super::{StartError, access, doors};
use crate::adapters::credential_file::{self, CredentialFile};
use crate::adapters::mesos::credential::MesosCredentialFile;
use crate::adapters::retired_secrets::RevokedSecrets;
use crate::controllers::certificates::api_tls::Tls;
use crate::controllers::options::options_in_use::Started;
use crate::controllers::secrets;
use crate::http::access::Access;

#[derive(Clone)]
pub(super) struct Credentials {
    pub(super) access: Arc<Access>,
    pub(super) tls: Option<Arc<Tls>>,
    pub(super) mesos: Option<MesosCredentialFile>,
    pub(super) revoked: RevokedSecrets,
}

impl Credentials {
    pub(super) fn open(started: &Started) -> Result<Self, StartError> {
        let options = &started.options;
        let open = |file| MesosCredentialFile::open(file, options.service.principal());
        let revoked = RevokedSecrets::default();
        super::masters::set_client_certificate(
            &mesos_v1::TlsSettings::default(),
            options,
        )?;
        Ok(Credentials {
            access: Arc::new(access(options, &started.marathon, &revoked)?),
            tls: doors::tls(options)?.map(Arc::new),
            mesos: options
                .scheduler
                .mesos_credential
                .as_deref()
                .map(open)
                .transpose()?,
            revoked,
        })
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
pub(super) fn reload_on_hangup() {
    match signal(SignalKind::hangup()) {
        Ok(mut hangups) => {
            tokio::spawn(async move {
                while hangups.recv().await.is_some() {
                    tracing::info!(
                        "reloading the credential files; other options need a restart"
                    );
                    credential_file::reload();
                }
            });
        }
        Err(error) => tracing::warn!(%error, "cannot handle SIGHUP"),
    }
}
