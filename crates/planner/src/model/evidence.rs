//! The results of the scheduler's own checks of client access, authentication, the key space
//! revision, and the scheduler's host.

use std::ops::Range;

use crate::model::time::Timestamp;

/// Why a new client could not use a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientCheckError {
    /// The member's certificate chains only to a CA that has expired.
    CaExpired,
    /// Any other error, with the message that the client received.
    Failed(String),
    /// A read has succeeded, but was slow and took this long.
    Stalled(std::time::Duration),
}

/// The state of etcd's authentication, as the scheduler has read it from etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthState {
    /// Authentication is disabled, so any client may do anything.
    Disabled,
    /// Authentication is enabled, and `root` has the configured password, if one is configured.
    Enabled,
    /// Authentication is enabled, and etcd rejects the configured password of `root`.
    RootPasswordDiffers,
}

/// What is known of etcd's authentication.
#[derive(Clone, Debug, Default)]
pub struct AuthenticationObservations {
    /// The state that was last read from etcd. `None` if it was not read since the scheduler last
    /// changed the authentication.
    pub(crate) state: Option<AuthState>,
    /// When the scheduler's last change of the authentication ended.
    pub(crate) changed_at: Timestamp,
    /// When etcd last refused a change of the authentication, and why.
    pub last_refusal: Option<(Timestamp, String)>,
    /// Whether the password of the user `root` may differ from the one in the target.
    pub(crate) root_password_is_new: bool,
}

/// Recent problems of the scheduler's own process or host that have kept it from observing the
/// members.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostHistory {
    /// The periods in which the scheduler process did not run: the latest one, and those shortly
    /// before it.
    pub(crate) pauses: Vec<Range<Timestamp>>,
    /// When a connection last failed for lack of a local resource, such as file descriptors, and
    /// why.
    pub(crate) error: Option<(Timestamp, String)>,
    /// When a check was last discarded because the scheduler was overloaded.
    pub(crate) overloaded_at: Option<Timestamp>,
}

impl HostHistory {
    /// Returns when the scheduler process last resumed after a pause, or time zero if it was never
    /// paused.
    pub(crate) fn resumed_at(&self) -> Timestamp {
        self.pauses
            .last()
            .map(|pause| pause.end)
            .unwrap_or_default()
    }
}

/// The latest revision of the key space, and when the scheduler first and last read that value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ObservedRevision {
    pub(crate) revision: i64,
    pub(crate) first_read_at: Timestamp,
    pub(crate) last_read_at: Timestamp,
}
