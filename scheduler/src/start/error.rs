//! Why the scheduler ends, and with which exit code.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use mesos_v1::{ClientSetupError, SubscriptionError};
use thiserror::Error;

use crate::adapters::artifacts::ArtifactError;
use crate::adapters::secrets::Unusable;
use crate::adapters::service_account::ServiceAccountError;
use crate::adapters::store::StoreError;
use crate::controllers::options::binaries::BinaryError;
use crate::controllers::options::startup::StartupError;
use crate::cycle::event_loop::LoopError;
use crate::http::access::TokenFileError;

/// Why the scheduler does not run, or does not run on.
#[derive(Debug, Error)]
pub(crate) enum StartError {
    /// The state directory or what is in it cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// What agents are to fetch is not there.
    #[error(transparent)]
    Artifacts(#[from] ArtifactError),
    /// The service cannot be begun with these options.
    #[error(transparent)]
    Begin(#[from] StartupError),
    /// A secret prevents the upgrade. Its server may only be down for a moment.
    #[error(transparent)]
    UpgradeSecrets(StartupError),
    /// The token file cannot be used.
    #[error(transparent)]
    Tokens(#[from] TokenFileError),
    /// The DC/OS service account cannot be used.
    #[error(transparent)]
    ServiceAccount(#[from] ServiceAccountError),
    /// The HTTP client cannot be made.
    #[error(transparent)]
    Client(#[from] ClientSetupError),
    /// The API cannot listen.
    #[error("the API cannot listen on {address} (option scheduler.listen)")]
    Listen {
        /// Where.
        address: SocketAddr,
        /// What the system said.
        source: io::Error,
    },
    /// What an option names cannot be used.
    #[error(transparent)]
    Unusable(#[from] Unusable),
    /// The Marathon app has another name than the service.
    #[error(
        "the app is {app}, and the service is {service}, so this scheduler manages nothing. Remove it \
         with `{}`. For another service, set service.name, and do not use --app-id",
        etcd_api::dcos_commands::DcosCommands::new(.app).remove_app()
    )]
    OtherApp {
        /// The app.
        app: String,
        /// The service.
        service: String,
    },
    /// The event loop ended.
    #[error(transparent)]
    Loop(#[from] LoopError),
}

impl From<BinaryError> for StartError {
    fn from(error: BinaryError) -> Self {
        match error {
            BinaryError::Unusable(unusable) => unusable.into(),
            BinaryError::Artifact(error) => error.into(),
        }
    }
}

impl StartError {
    /// The exit code tells a supervisor whether a restart can help.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            StartError::Store(StoreError::Credentials { .. }) => EXIT_OPTIONS,
            StartError::Store(StoreError::CredentialsNotFetched { .. }) => EXIT_SYSTEM,
            _ if self.may_pass() => EXIT_SYSTEM,
            StartError::Store(_)
            | StartError::Begin(StartupError::Store(_))
            | StartError::Loop(LoopError::Store(_)) => EXIT_STORE,
            StartError::Artifacts(_)
            | StartError::Begin(
                StartupError::Refused(_) | StartupError::NotUpgraded(_),
            )
            | StartError::Tokens(_)
            | StartError::ServiceAccount(_)
            | StartError::OtherApp { .. }
            | StartError::Unusable(_) => EXIT_OPTIONS,
            StartError::Client(_)
            | StartError::Listen { .. }
            | StartError::UpgradeSecrets(_) => EXIT_SYSTEM,
            StartError::Loop(LoopError::Mesos(_) | LoopError::FrameworkRemoved(_)) => {
                EXIT_MESOS
            }
        }
    }

    /// Whether another scheduler may have taken over, so that this one can stand by again.
    pub(crate) fn is_lock_lost(&self) -> bool {
        match self {
            StartError::Store(error)
            | StartError::Begin(StartupError::Store(error))
            | StartError::Loop(LoopError::Store(error)) => matches!(
                error,
                StoreError::NoLock { .. }
                    | StoreError::Unreachable { .. }
                    | StoreError::Conflict { .. }
            ),
            StartError::Loop(LoopError::Mesos(SubscriptionError::FailedOver)) => true,
            _ => self.is_credential_rejected(),
        }
    }

    pub(super) fn is_credential_rejected(&self) -> bool {
        matches!(
            self,
            StartError::Loop(LoopError::Mesos(SubscriptionError::Unauthenticated { .. }))
        )
    }

    /// Whether a disk may be full, broken or not mounted yet.
    fn may_pass(&self) -> bool {
        use io::ErrorKind::{InvalidData, IsADirectory, NotFound, PermissionDenied};
        match self {
            StartError::Artifacts(ArtifactError::Unreadable { path, .. }) => {
                path.parent().is_some_and(Path::is_dir) || awaits_a_mount(path)
            }
            StartError::Artifacts(ArtifactError::NotKept { .. }) => true,
            StartError::Tokens(TokenFileError::Unreadable { path, why }) => {
                let is_wrong = [NotFound, PermissionDenied, IsADirectory, InvalidData];
                !is_wrong.contains(&why.kind()) || awaits_a_mount(path)
            }
            StartError::Unusable(it) => awaits_a_mount(Path::new(&it.place)),
            _ => false,
        }
    }
}

/// Whether a path leads into an empty directory. That is how the place of a disk looks before its mount.
fn awaits_a_mount(path: &Path) -> bool {
    let nearest = path.ancestors().skip(1).find_map(|it| it.read_dir().ok());
    path.is_absolute() && nearest.is_some_and(|mut entries| entries.next().is_none())
}

/// Options, or files that they name, are wrong. A restart will not help.
pub(crate) const EXIT_OPTIONS: u8 = 64;
/// Mesos refuses the framework for good. A restart will not help.
pub(crate) const EXIT_MESOS: u8 = 69;
/// The system refused something, such as a port. A restart may help.
pub(crate) const EXIT_SYSTEM: u8 = 71;
/// The store cannot be read or written. A restart may help if it was full.
pub(crate) const EXIT_STORE: u8 = 74;

#[cfg(test)]
mod tests {
    use io::ErrorKind::{NotFound, Other, StorageFull};

    use super::*;

    /// systemd never starts the scheduler again after `EXIT_OPTIONS`.
    #[test]
    fn what_passes_is_not_called_a_wrong_option() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("disk")).unwrap();
        let codes = |name: &str| {
            let path = root.path().join(name);
            let program = ArtifactError::Unreadable {
                what: String::new(),
                path: path.clone(),
                source: NotFound.into(),
                hint: "",
            };
            let certificate = Unusable::new("", path.display(), "");
            let why = NotFound.into();
            let tokens = TokenFileError::Unreadable { path, why };
            let errors: [StartError; 3] =
                [program.into(), certificate.into(), tokens.into()];
            errors.map(|error| error.exit_code())
        };
        assert_eq!(codes("disk/etcd/file"), [EXIT_SYSTEM; 3]);
        assert_eq!(codes("dsik/etcd/file"), [EXIT_OPTIONS; 3]);

        let full = ArtifactError::NotKept {
            what: String::new(),
            path: root.path().into(),
            source: StorageFull.into(),
        };
        assert_eq!(StartError::from(full).exit_code(), EXIT_SYSTEM);
        let (path, why) = (root.path().join("tokens"), Other.into());
        let broken = TokenFileError::Unreadable { path, why };
        assert_eq!(StartError::from(broken).exit_code(), EXIT_SYSTEM);
    }
}
