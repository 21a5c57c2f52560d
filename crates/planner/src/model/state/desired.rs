//! The desired state of a slot: its launch configuration, and whether it is to be restarted or paused.

use serde::{Deserialize, Serialize};

use super::{Initiator, Slot};
use crate::model::target::LaunchConfig;
use crate::model::time::Timestamp;

/// A restart that has been requested, and is not done yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RestartRequest {
    /// The member is stopped only if the scheduler's own probes show that the other voters have a
    /// quorum.
    Normal,
    /// The executors' reports also count as evidence that the other voters have a quorum.
    Forced,
}

/// A pause of a pod: its container and volume stay, and etcd does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paused {
    pub by: Initiator,
    pub since: Timestamp,
}

impl Slot {
    /// Returns the configuration for the slot's next launch. `None` before the first launch.
    pub fn launch_config(&self) -> Option<&LaunchConfig> {
        self.launch_config.as_ref()
    }

    /// Returns the configuration of the slot's last launch. It differs from the next launch's while
    /// an update has begun but has not relaunched the member yet.
    pub fn last_launch_config(&self) -> Option<&LaunchConfig> {
        let launch = self.launch();
        match self.update_attempt() {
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

    /// Adjusts the TLS stage of the next launch to the scheme (http or https) of `url`, the peer
    /// URL under which the other members know this member.
    pub(crate) fn align_tls_with_peer_url(&mut self, url: &str) {
        if let Some(config) = &mut self.launch_config {
            config.tls = config.tls.at_peer_url(url);
        }
    }

    /// Returns the configuration for the next launch and, during an update, the configuration to
    /// roll back to.
    pub(crate) fn launch_configs_mut(
        &mut self,
    ) -> impl Iterator<Item = &mut LaunchConfig> {
        let attempt = self.update.attempt_mut();
        let previous = attempt.and_then(|attempt| attempt.previous_config.as_mut());
        self.launch_config.as_mut().into_iter().chain(previous)
    }

    /// Returns the pending restart request, if any.
    pub fn restart(&self) -> Option<RestartRequest> {
        self.restart
    }

    /// Requests a restart. A pending forced request is not downgraded to a normal one.
    pub(crate) fn request_restart(&mut self, request: RestartRequest) {
        self.restart = self.restart.max(Some(request));
    }

    /// Requests a restart if the slot's task is running. Otherwise clears any request, since the
    /// task will be launched anyway.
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

    /// Returns who has paused the pod and when, or `None` if it is not paused. etcd must not run in
    /// a paused pod.
    pub fn paused(&self) -> Option<&Paused> {
        self.paused.as_ref()
    }

    /// Pauses the pod. An existing pause is kept, unless `by` is an adoption: its pause takes
    /// precedence, because no operator may end it.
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

    /// Whether an adoption has paused the pod, so that etcd does not start until the data of the
    /// volumes has been compared.
    pub(crate) fn is_being_compared(&self) -> bool {
        self.is_paused_by(&Initiator::VolumeComparison)
    }

    /// Whether the pod stays paused when a restore replaces its cluster. This is true of every
    /// pause except an adoption's.
    pub(crate) fn stays_paused_in_restore(&self) -> bool {
        self.paused.is_some() && !self.is_being_compared()
    }
}
