//! The targets to which `update cancel` returns.

use serde::{Deserialize, Serialize};

use super::TargetId;

/// The earlier targets to which `update cancel` can return. The scheduler derives them from the
/// stored options, and persists them in the same write as the current target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousTargets {
    /// The last target that all members ran. After a failed update, `update cancel` returns to it.
    pub rollback_point: Option<TargetId>,
    /// The target before the last change of options. `None` if that change was itself a rollback,
    /// or changed the binaries.
    pub before_last_change: Option<TargetId>,
    /// Whether the current target returns the members to settings that all of them have run before.
    /// Such an update needs no canary.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rollback: bool,
}
