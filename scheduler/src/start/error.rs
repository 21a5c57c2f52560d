//! The errors that end the scheduler, and their exit codes.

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

/// An error that prevents the scheduler from starting, or ends a running scheduler.
#[derive(Debug, Error)]
pub(crate) enum StartError {
    /// The state store cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A binary that agents have to fetch is not available.
    #[error(transparent)]
    Artifacts(#[from] ArtifactError),
    /// The service cannot start with these options.
    #[error(transparent)]
    Startup(#[from] StartupError),
    /// An unusable secret prevents the scheduler's upgrade. A restart may help, because the server
    /// that provides the secret may only be down temporarily.
    #[error(transparent)]
    UpgradeSecrets(StartupError),
    #[error(transparent)]
    Tokens(#[from] TokenFileError),
    #[error(transparent)]
    ServiceAccount(#[from] ServiceAccountError),
    /// The HTTP client for the Mesos masters cannot be created.
    #[error(transparent)]
    Client(#[from] ClientSetupError),
    #[error("cannot start the async runtime")]
    Runtime(#[source] io::Error),
    #[error("the API cannot listen on {address} (option scheduler.listen)")]
    Listen {
        address: SocketAddr,
        source: io::Error,
    },
    /// A file or URL that an option names cannot be used.
    #[error(transparent)]
    Unusable(#[from] Unusable),
    /// The ID of the Marathon app does not match the service name.
    #[error(
        "the app is {app}, and the service is {service}, so this scheduler manages nothing. Remove it \
         with `{}`. For another service, set service.name, and do not use --app-id",
        etcd_api::dcos_commands::DcosCommands::new(.app).remove_app()
    )]
    AppIdMismatch { app: String, service: String },
    /// The event loop has failed.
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
    /// Returns the process exit code, from which a supervisor such as systemd learns whether a
    /// restart can help.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            StartError::Store(StoreError::Credentials { .. }) => EXIT_OPTIONS,
            StartError::Store(StoreError::CredentialsNotFetched { .. }) => EXIT_SYSTEM,
            _ if self.may_be_temporary() => EXIT_SYSTEM,
            StartError::Store(_)
            | StartError::Startup(StartupError::Store(_))
            | StartError::Loop(LoopError::Store(_)) => EXIT_STORE,
            StartError::Artifacts(_)
            | StartError::Startup(
                StartupError::Refused(_) | StartupError::NotUpgraded(_),
            )
            | StartError::Tokens(_)
            | StartError::ServiceAccount(_)
            | StartError::AppIdMismatch { .. }
            | StartError::Unusable(_) => EXIT_OPTIONS,
            StartError::Client(_)
            | StartError::Runtime(_)
            | StartError::Listen { .. }
            | StartError::UpgradeSecrets(_) => EXIT_SYSTEM,
            StartError::Loop(LoopError::Mesos(_) | LoopError::FrameworkRemoved(_)) => {
                EXIT_MESOS
            }
        }
    }

    /// Whether another scheduler may have taken over, so that this scheduler can become a standby
    /// again.
    pub(crate) fn is_lock_lost(&self) -> bool {
        match self {
            StartError::Store(error)
            | StartError::Startup(StartupError::Store(error))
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

    /// Whether the error may be temporary, because a disk may be full, broken or not mounted yet.
    fn may_be_temporary(&self) -> bool {
        use io::ErrorKind::{InvalidData, IsADirectory, NotFound, PermissionDenied};
        match self {
            StartError::Artifacts(ArtifactError::Unreadable { path, .. }) => {
                path.parent().is_some_and(Path::is_dir)
                    || is_below_empty_mount_point(path)
            }
            StartError::Artifacts(ArtifactError::NotKept { .. }) => true,
            StartError::Tokens(TokenFileError::Unreadable { path, why }) => {
                let permanent_errors =
                    [NotFound, PermissionDenied, IsADirectory, InvalidData];
                !permanent_errors.contains(&why.kind())
                    || is_below_empty_mount_point(path)
            }
            StartError::Unusable(it) => is_below_empty_mount_point(Path::new(&it.place)),
            _ => false,
        }
    }
}

/// Whether the nearest readable ancestor of an absolute path is an empty directory, which is how a
/// mount point looks before its disk is mounted.
fn is_below_empty_mount_point(path: &Path) -> bool {
    let nearest = path.ancestors().skip(1).find_map(|it| it.read_dir().ok());
    path.is_absolute() && nearest.is_some_and(|mut entries| entries.next().is_none())
}

/// Options, or files that they name, are wrong. A restart will not help.
pub(crate) const EXIT_OPTIONS: u8 = 64;
/// Mesos has permanently refused the framework. A restart will not help.
pub(crate) const EXIT_MESOS: u8 = 69;
/// The operating system refused a resource, such as a port. A restart may help.
pub(crate) const EXIT_SYSTEM: u8 = 71;
/// The state store cannot be read or written. A restart may help if the store was full.
pub(crate) const EXIT_STORE: u8 = 74;

#[cfg(test)]
mod tests {
    use io::ErrorKind::{NotFound, Other, StorageFull};

    use super::*;

    /// A temporary error must not exit with `EXIT_OPTIONS`, because systemd never restarts the
    /// scheduler after that code.
    #[test]
    fn what_passes_is_not_called_a_wrong_option() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("disk")).unwrap();
        let codes = |name: &str| {
            let path = root.path().join(name);
            let binary = ArtifactError::Unreadable {
                what: String::new(),
                path: path.clone(),
                source: NotFound.into(),
                hint: "",
            };
            let certificate = Unusable::new("", path.display(), "");
            let why = NotFound.into();
            let tokens = TokenFileError::Unreadable { path, why };
            let errors: [StartError; 3] =
                [binary.into(), certificate.into(), tokens.into()];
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
