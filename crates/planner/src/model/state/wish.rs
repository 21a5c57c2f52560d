//! What the next launch of a slot is made of.

use etcd_launch::PodGeneration;
use serde::{Deserialize, Serialize};

use super::TargetId;
use crate::model::target::{LaunchConfig, Needs};
use crate::model::time::Timestamp;

/// Restarts, updates, TLS and pauses write this. Each slot has its own: an old member keeps its
/// launch configuration while its successor tries a new one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wish {
    /// The launch configuration for launches. `None` in records of older releases.
    #[serde(rename = "recipe")]
    pub launch_config: Option<LaunchConfig>,
    /// An operator asked for a restart, which is not done yet.
    pub restart_asked: bool,
    /// That restart may rely on what executors say of the quorum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart_forced: bool,
    /// Set while etcd must not run.
    pub paused: Option<Paused>,
    /// The update to the launch configuration, until the member is healthy with it.
    pub updating: Option<Updating>,
    /// The target that failed here.
    pub kept_back: Option<KeptBack>,
}

impl Wish {
    /// The wish of a second slot. That slot takes over an unfinished update.
    pub(crate) fn pass_on(&mut self) -> Wish {
        Wish {
            updating: self.updating.take(),
            ..Wish::default()
        }
    }

    /// The second slot is given up. Its pause and its failure stay with the pod, and so does its update if
    /// another slot will follow.
    pub(crate) fn take_back(&mut self, second: Wish, another_follows: bool) {
        let updating = second.updating.filter(|_| another_follows);
        self.updating = self.updating.take().or(updating);
        self.kept_back = second.kept_back.or(self.kept_back.take());
        self.paused = self.paused.take().or(second.paused);
    }
}

/// An update of one pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Updating {
    /// When its time limit began.
    pub since: Timestamp,
    /// The pod's generation at that time. Later launches use the new launch configuration.
    pub generation: PodGeneration,
    /// The launch configuration before. `None` if it is not known.
    pub from: Option<LaunchConfig>,
    /// The amounts of resources before, if they change in place.
    #[serde(default)]
    pub needs: Option<Needs>,
    /// Whether it waits for a new member at another place. The old one keeps its launch configuration.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moves: bool,
}

/// A target that failed on a pod and is not tried there again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBack {
    /// The target.
    pub target: TargetId,
    /// What failed.
    pub why: String,
    /// Whether the pod has its old launch configuration: it returned to that, or has never left it.
    pub went_back: bool,
}

/// An operator's pause of a pod: its container and volume stay, and etcd does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paused {
    /// The operator.
    pub by: String,
    /// Since when.
    pub since: Timestamp,
}
