//! What operators ask for. `commands/validation.rs` accepts or refuses it, and `apply/commands.rs` changes the state for it.

use std::collections::BTreeSet;
use std::fmt;

use etcd_launch::SlotName;

use crate::model::event::Event;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::overrides::PlanPart;
use crate::model::plan_command::{PlanCommand, PlanVerb};
use crate::model::state::{
    MaintenanceRequest, PreviousTargets, ReplaceLocation, ReplaceOptions, TargetId,
    describe_update,
};
use crate::model::target::Target;

/// Something that an operator asks for through the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Restart a pod in place: same agent, same volume, same member.
    RestartPod {
        /// Which.
        pod: SlotName,
    },
    /// Replace a pod's member by a new one.
    ReplacePod {
        /// Which.
        pod: SlotName,
        /// In which way.
        how: ReplaceOptions,
    },
    /// Replace a pod's member by a new one on this host, or else keep it.
    ReplacePodOn {
        /// Which.
        pod: SlotName,
        /// The agent's host name or address.
        host: Hostname,
        /// Whether the old member leaves before the new one has joined.
        force: bool,
    },
    /// Keep a member that is being replaced.
    CancelReplace {
        /// Which pod's.
        pod: SlotName,
    },
    /// A host is gone for good.
    AgentGone {
        /// Its host name or address.
        host: Hostname,
    },
    /// Empty an agent.
    DrainAgent {
        /// Its host name or address.
        host: Hostname,
    },
    /// Say whether a host may be deleted. Nothing is changed.
    MayDeleteHost {
        /// Its host name or address.
        host: Hostname,
    },
    /// Keep a pod's container and volume, without etcd.
    PausePod {
        /// Which.
        pod: SlotName,
    },
    /// Let a paused pod go on.
    ResumePod {
        /// Which.
        pod: SlotName,
    },
    /// Tell a plan, a phase or a step something.
    TellPlan {
        /// What.
        verb: PlanVerb,
        /// To which part.
        part: PlanPart,
    },
    /// Defragment databases.
    Maintain {
        /// Of this pod alone; of all members if none is named.
        pod: Option<SlotName>,
        /// Also free space, and keep this many of the newest revisions.
        keep_revisions: Option<u64>,
    },
    /// Bring the data of a backup back.
    Restore {
        /// Its id, or `latest`.
        backup: String,
        /// Whether the present data may be deleted where a volume cannot hold both.
        deletes_old: bool,
        /// Whether the restore goes on if the present data cannot be saved.
        without_saving: bool,
        /// Pods whose hosts never come back.
        fenced: Vec<SlotName>,
    },
    /// Begin anew with the data of a member, after the others were lost.
    Reseed {
        /// The pod.
        pod: SlotName,
        /// Pods whose hosts never come back.
        fenced: Vec<SlotName>,
    },
    /// Give up the data that restores have replaced, and that is in no backup.
    DiscardKeptData,
    /// Delete a pod's retained volumes, also those that may have the only copy of a write.
    DiscardVolumes {
        /// The pod, which may have left the service.
        pod: SlotName,
    },
    /// Save a pod's retained volumes as backups.
    SaveVolumes {
        /// The pod, which may have left the service.
        pod: SlotName,
    },
    /// Free a reservation that no service uses. The event loop only says whether it does.
    FreeReservation {
        /// Its id.
        id: ReservationId,
        /// Its agent.
        host: Hostname,
    },
    /// Stop all members, and keep everything.
    StopCluster {
        /// Whether they stop although the backup fails or a voter is down.
        force: bool,
    },
    /// Launch the members of a stopped cluster again.
    StartCluster,
    /// Remove the whole service.
    Uninstall {
        /// The name of the service, so that nobody removes another one by mistake.
        service: String,
        /// Whether lost agents are not waited for.
        skip_lost_agents: bool,
    },
    /// Go on under another target, which is judged and stored.
    ChangeTarget {
        /// The target that the change was checked against. If it is not the current one
        /// any more, the change is refused. `None` accepts any.
        from: Option<TargetId>,
        /// The id under which the new one is stored.
        id: TargetId,
        /// What is wanted from now on.
        target: Box<Target>,
        /// What `update cancel` returns to from then on.
        previous: PreviousTargets,
        /// The names of the options that differ.
        options: BTreeSet<String>,
    },
    /// Start an operation that lasts until the current target is rolled out. Nothing else changes.
    AwaitTarget,
    /// Start the operation of an update that DC/OS is about to bring, which changes these options. Nothing else changes.
    AnnounceUpdate(BTreeSet<String>),
    /// Restart a pod, even if only executors see the quorum.
    ForceRestartPod {
        /// Which.
        pod: SlotName,
    },
}

impl Command {
    /// The event that carries it out for this operator.
    #[must_use]
    pub fn by(self, operator: impl Into<String>) -> Event {
        Event::Command {
            command: self,
            by: operator.into(),
        }
    }

    /// The replacement of a pod's member, without `--force`.
    #[must_use]
    pub fn replace(pod: SlotName, place: ReplaceLocation) -> Self {
        let how = ReplaceOptions {
            place,
            force: false,
        };
        Command::ReplacePod { pod, how }
    }

    /// The pod that it is about, if it is about one.
    pub fn pod(&self) -> Option<SlotName> {
        match self {
            Command::RestartPod { pod }
            | Command::ForceRestartPod { pod }
            | Command::ReplacePod { pod, .. }
            | Command::ReplacePodOn { pod, .. }
            | Command::CancelReplace { pod }
            | Command::PausePod { pod }
            | Command::Reseed { pod, .. }
            | Command::ResumePod { pod } => Some(*pod),
            Command::TellPlan { part, .. } => part.step,
            Command::Maintain { pod, .. } => *pod,
            Command::Restore { .. }
            | Command::DiscardKeptData
            | Command::DiscardVolumes { .. }
            | Command::SaveVolumes { .. }
            | Command::AgentGone { .. }
            | Command::DrainAgent { .. }
            | Command::MayDeleteHost { .. }
            | Command::FreeReservation { .. }
            | Command::StopCluster { .. }
            | Command::StartCluster
            | Command::Uninstall { .. }
            | Command::AwaitTarget
            | Command::AnnounceUpdate(_)
            | Command::ChangeTarget { .. } => None,
        }
    }
}

impl From<PlanCommand> for Event {
    fn from(PlanCommand { verb, part, by }: PlanCommand) -> Self {
        Command::TellPlan { verb, part }.by(by)
    }
}

impl From<MaintenanceRequest> for Event {
    fn from(
        MaintenanceRequest {
            pod,
            keep_revisions,
            by,
        }: MaintenanceRequest,
    ) -> Self {
        Command::Maintain {
            pod,
            keep_revisions,
        }
        .by(by)
    }
}

/// The request as `/v1/events` shows it.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Command::RestartPod { pod } => write!(f, "restart {pod} in place"),
            Command::ForceRestartPod { pod } => {
                write!(f, "restart {pod} in place with force")
            }
            Command::ReplacePod { pod, how } => {
                write!(f, "replace {pod}")?;
                f.write_str(match how.place {
                    ReplaceLocation::Any => "",
                    ReplaceLocation::InPlace => " in place",
                    ReplaceLocation::Elsewhere => " on another agent",
                })?;
                f.write_str(if how.force { " with force" } else { "" })
            }
            Command::ReplacePodOn { pod, host, force } => {
                write!(f, "replace {pod} on {host}")?;
                f.write_str(if *force { " with force" } else { "" })
            }
            Command::CancelReplace { pod } => {
                write!(f, "cancel the replacement of {pod}")
            }
            Command::AgentGone { host } => {
                write!(f, "mark agent {host} as gone")
            }
            Command::DrainAgent { host } => {
                write!(f, "drain agent {host}")
            }
            Command::MayDeleteHost { host } => {
                write!(f, "say whether {host} may be deleted")
            }
            Command::PausePod { pod } => write!(f, "pause {pod}"),
            Command::ResumePod { pod } => write!(f, "resume {pod}"),
            Command::TellPlan { verb, part } => {
                write!(f, "{} {part}", verb.as_str())
            }
            Command::Maintain { pod: Some(pod), .. } => write!(f, "defragment {pod}"),
            Command::Maintain {
                keep_revisions: None,
                ..
            } => f.write_str("defragment all members"),
            Command::Maintain {
                keep_revisions: Some(0),
                ..
            } => f.write_str("compact all history and defragment"),
            Command::Maintain {
                keep_revisions: Some(keep),
                ..
            } => write!(f, "compact all but {keep} revisions and defragment"),
            Command::Restore { backup, .. } => write!(f, "restore backup {backup}"),
            Command::DiscardKeptData => {
                f.write_str("discard the data from before a restore")
            }
            Command::DiscardVolumes { pod } => {
                write!(f, "discard the retained volumes of {pod}")
            }
            Command::SaveVolumes { pod } => {
                write!(f, "save the retained volumes of {pod}")
            }
            Command::Reseed { pod, .. } => {
                write!(f, "re-bootstrap from the data of {pod}")
            }
            Command::FreeReservation { id, host } => {
                write!(f, "free reservation {id} on agent {host}")
            }
            Command::StopCluster { force: false } => f.write_str("stop the cluster"),
            Command::StopCluster { force: true } => {
                f.write_str("stop the cluster with force")
            }
            Command::StartCluster => f.write_str("start the cluster"),
            Command::Uninstall { service, .. } => write!(f, "uninstall {service}"),
            Command::ChangeTarget { options, .. } | Command::AnnounceUpdate(options) => {
                f.write_str(&describe_update(options))
            }
            Command::AwaitTarget => {
                f.write_str("wait for the rollout of the current options")
            }
        }
    }
}
