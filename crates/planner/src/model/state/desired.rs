//! The desired state of a slot: its launch configuration, and whether it is to be restarted or paused.

use serde::{Deserialize, Serialize};

use super::{Initiator, Slot};
use crate::model::target::LaunchConfig;
use crate::model::time::Timestamp;

/// A restart that has been requested, and is not done yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RestartRequest {
    /// The scheduler has to see the quorum itself.
    Normal,
    /// The executors' reports of the quorum are enough.
    Forced,
}

/// A pause of a pod: its container and volume stay, and etcd does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paused {
    /// Who has paused it.
    pub by: Initiator,
    /// Since when.
    pub since: Timestamp,
}

impl Slot {
    /// The configuration of the next launch. `None` before the first one.
    pub fn launch_config(&self) -> Option<&LaunchConfig> {
        self.launch_config.as_ref()
    }

    /// The configuration of the last launch. It differs from that of the next one at the start of an update.
    pub fn last_launch_config(&self) -> Option<&LaunchConfig> {
        let launch = self.launch();
        match self.updating() {
            Some(update)
                if launch.is_none_or(|it| it.generation <= update.generation) =>
            {
                update.previous_config.as_ref()
            }
            _ => self.launch_config(),
        }
    }

    pub(crate) fn set_launch_config(&mut self, config: Option<LaunchConfig>) {
        self.launch_config = config;
    }

    /// Gives the next launch the scheme under which its peers know the member.
    pub(crate) fn match_peer_url(&mut self, url: &str) {
        if let Some(config) = &mut self.launch_config {
            config.tls = config.tls.at_peer_url(url);
        }
    }

    /// The configurations of the next launch and of a rollback.
    pub(crate) fn launch_configs_mut(
        &mut self,
    ) -> impl Iterator<Item = &mut LaunchConfig> {
        let attempt = self.update.attempt_mut();
        let previous = attempt.and_then(|attempt| attempt.previous_config.as_mut());
        self.launch_config.as_mut().into_iter().chain(previous)
    }

    /// The restart that is pending.
    pub fn restart(&self) -> Option<RestartRequest> {
        self.restart
    }

    /// A forced request stays forced.
    pub(crate) fn request_restart(&mut self, request: RestartRequest) {
        self.restart = self.restart.max(Some(request));
    }

    /// A task that does not run is launched anyway.
    pub(crate) fn restart_if_running(&mut self) {
        if self.runs() {
            self.request_restart(RestartRequest::Normal);
        } else {
            self.clear_restart();
        }
    }

    pub(crate) fn clear_restart(&mut self) {
        self.restart = None;
    }

    /// Set while etcd must not run.
    pub fn paused(&self) -> Option<&Paused> {
        self.paused.as_ref()
    }

    /// An earlier pause stays, unless this one is an adoption's: no operator may end that.
    pub(crate) fn pause(&mut self, by: Initiator, since: Timestamp) {
        if self.paused.is_none() || by == Initiator::VolumeComparison {
            self.paused = Some(Paused { by, since });
        }
    }

    pub(crate) fn resume(&mut self) {
        self.paused = None;
    }

    pub(crate) fn is_paused_by(&self, initiator: &Initiator) -> bool {
        self.paused().is_some_and(|paused| paused.by == *initiator)
    }

    /// Whether an adoption keeps etcd from starting on the volume.
    pub(crate) fn is_being_compared(&self) -> bool {
        self.is_paused_by(&Initiator::VolumeComparison)
    }

    /// Whether the pod stays paused when its cluster is replaced.
    pub(crate) fn is_held_paused(&self) -> bool {
        self.paused.is_some() && !self.is_being_compared()
    }
}
