//! What the scheduler's own checks have shown of clients, authentication, the key space and its host.

use std::ops::Range;

use crate::model::time::Timestamp;

/// Why a new client could not use a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientCheckError {
    /// The member's certificate leads only to a CA that has expired.
    CaExpired,
    /// Any other error, as the client got it.
    Failed(String),
    /// A read has succeeded, but only after this long.
    Stalled(std::time::Duration),
}

/// etcd's authentication, as it was read back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthState {
    /// Any client may do anything.
    Disabled,
    /// `root` has the configured password, if there is one.
    Enabled,
    /// It is enabled, and etcd refuses the configured password of `root`.
    RootPasswordDiffers,
}

/// What is known of etcd's authentication.
#[derive(Clone, Debug, Default)]
pub struct AuthenticationSeen {
    /// The newest reading since the scheduler's last change.
    pub(crate) state: Option<AuthState>,
    /// When that change ended.
    pub(crate) changed_at: Timestamp,
    /// When etcd last refused such a change, and why.
    pub refused: Option<(Timestamp, String)>,
    /// Whether the user `root` may have another password than the target names.
    pub(crate) root_password_is_new: bool,
}

/// What has kept the scheduler itself from observing the members.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostHistory {
    /// The last pause, and those shortly before it.
    pub(crate) pauses: Vec<Range<Timestamp>>,
    /// When a connection has last failed for lack of a local resource, and why.
    pub(crate) error: Option<(Timestamp, String)>,
    /// When a check was last discarded because the scheduler was overloaded.
    pub(crate) overloaded_at: Option<Timestamp>,
}

impl HostHistory {
    /// The end of the last pause. Without one, the earliest possible time.
    pub(crate) fn resumed_at(&self) -> Timestamp {
        self.pauses
            .last()
            .map(|pause| pause.end)
            .unwrap_or_default()
    }
}

/// The revision of the key space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RevisionSeen {
    pub(crate) revision: i64,
    pub(crate) first_read_at: Timestamp,
    pub(crate) last_read_at: Timestamp,
}
