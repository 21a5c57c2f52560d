//! Faults of the whole service, which block all other work until they end.

use etcd_conditions::Code;
use thiserror::Error;

/// A fault of the whole service, as the planner states it. Its cause and remedies depend on the
/// whole model, so a check in `status/` produces them, and operators read that check's text instead
/// of these messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ServiceFault {
    #[error("the scheduler's state may be older than the cluster's members")]
    OutdatedState,
    #[error("the cluster has no quorum")]
    NoQuorum,
    #[error("no running member has a usable certificate")]
    CertificatesRejected,
    #[error("etcd authentication is enabled, and rejects the scheduler")]
    AuthenticationRejects,
    #[error("the members' data differs")]
    DataDiffers,
    #[error("the database is full, and etcd refuses writes")]
    DatabaseFull,
    #[error("a member that was added manually is down")]
    UnmanagedMemberDown,
    #[error("a member cannot connect to the peer port of another")]
    PeerLinkDown,
    #[error("a member runs on deleted data files")]
    DataDeleted,
}

impl ServiceFault {
    pub(super) fn code(self) -> Code {
        match self {
            Self::OutdatedState => Code::OtherCluster,
            Self::NoQuorum => Code::NoQuorum,
            Self::CertificatesRejected => Code::ShutOut,
            Self::AuthenticationRejects => Code::UsersAreOn,
            Self::DataDiffers => Code::DataDiffers,
            Self::DatabaseFull => Code::NoSpace,
            Self::UnmanagedMemberDown => Code::UnmanagedMember,
            Self::PeerLinkDown => Code::PeerLinkDown,
            Self::DataDeleted => Code::DataDeleted,
        }
    }

    /// Whether the condition with this code describes the fault.
    pub(crate) fn is_described_by(self, code: Code) -> bool {
        match self {
            Self::CertificatesRejected => {
                matches!(code, Code::CertificateExpired | Code::CertificateUnusable)
            }
            _ => code == self.code(),
        }
    }
}
