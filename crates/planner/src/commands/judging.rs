//! What operators ask for through the API, and whether they may have it now.

use std::collections::BTreeMap;
use std::fmt;

use etcd_launch::SlotName;

use crate::changes::agents::{self, AgentRefusal, Drained, HostNeeded};
use crate::changes::defragment::{self, MaintenanceRefusal};
use crate::changes::pause::{self, PauseRefusal};
use crate::changes::replacement::{CancelRefusal, ReplaceRefusal};
use crate::changes::restore::{self, RestoreRefusal};
use crate::changes::volumes::{ReleaseError, release};
use crate::changes::{replacement, restart};
use crate::commands::client_impact;
use crate::commands::plan_commands::{self, PlanRefusal};
use crate::health::assess;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::event::Event;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::overrides::PlanPart;
use crate::model::plan_command::{PlanCommand, PlanVerb};
use crate::model::state::{
    MaintenanceRequest, NewPlace, PreviousTargets, ReplaceCause, ReplaceOptions, TargetId,
};
use crate::model::target::Target;
use crate::words::WouldLoseQuorum;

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
        /// Only say what would be done.
        dry_run: bool,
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
        /// Only say what would be done.
        dry_run: bool,
    },
    /// Empty an agent.
    DrainAgent {
        /// Its host name or address.
        host: Hostname,
        /// Only say what would be done.
        dry_run: bool,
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
    /// Free a reservation that no service uses. The event loop only says whether it does.
    FreeReservation {
        /// Its id.
        id: ReservationId,
        /// Its agent.
        host: Hostname,
    },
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
        /// any more, the change is refused.
        from: TargetId,
        /// The id under which the new one is stored.
        id: TargetId,
        /// What is wanted from now on.
        target: Box<Target>,
        /// What `update cancel` returns to from then on.
        previous: PreviousTargets,
    },
    /// Restart a pod, even if only executors see the quorum.
    ForceRestartPod {
        /// Which.
        pod: SlotName,
    },
}

impl Command {
    /// The replacement of a pod's member, without `--force`.
    #[must_use]
    pub fn replace(pod: SlotName, place: NewPlace) -> Self {
        let how = ReplaceOptions {
            place,
            force: false,
        };
        Command::ReplacePod {
            pod,
            how,
            dry_run: false,
        }
    }

    /// The pod that it is about, if it is about one.
    pub fn pod(&self) -> Option<SlotName> {
        match self {
            Command::RestartPod { pod }
            | Command::ForceRestartPod { pod }
            | Command::ReplacePod { pod, .. }
            | Command::CancelReplace { pod }
            | Command::PausePod { pod }
            | Command::Reseed { pod, .. }
            | Command::ResumePod { pod } => Some(*pod),
            Command::TellPlan { part, .. } => part.step,
            Command::Maintain { pod, .. } => *pod,
            Command::Restore { .. }
            | Command::DiscardKeptData
            | Command::DiscardVolumes { .. }
            | Command::AgentGone { .. }
            | Command::DrainAgent { .. }
            | Command::MayDeleteHost { .. }
            | Command::FreeReservation { .. }
            | Command::Uninstall { .. }
            | Command::ChangeTarget { .. } => None,
        }
    }

    /// Whether the operator only wants to know what would be done.
    pub fn is_dry_run(&self) -> bool {
        matches!(
            self,
            Command::ReplacePod { dry_run: true, .. }
                | Command::AgentGone { dry_run: true, .. }
                | Command::DrainAgent { dry_run: true, .. }
                | Command::MayDeleteHost { .. }
        )
    }

    /// Judges the command. Returns the event that carries it out, and what the operator should
    /// know.
    ///
    /// # Errors
    ///
    /// Why it is refused. Nothing changes then.
    pub fn judge(
        self,
        model: &Model,
        by: String,
    ) -> Result<(Event, Option<String>), CommandRefusal> {
        let model = &assess(model);
        // A part of a plan may name a pod that is not there yet.
        let pod = match self {
            Command::TellPlan { .. } => None,
            _ => self.pod(),
        };
        if let Some(pod) = pod.filter(|pod| !model.state.slots().has(*pod)) {
            return Err(CommandRefusal::UnknownPod(pod));
        }
        match &self {
            Command::Uninstall { service, .. } if *service != model.target.service => {
                let own_name = model.target.service.clone();
                return Err(CommandRefusal::OtherService(own_name));
            }
            Command::Uninstall { .. } => {}
            Command::FreeReservation { id, .. } if may_be_ours(model, id) => {
                return Err(CommandRefusal::ReservationInUse(id.clone()));
            }
            Command::FreeReservation { .. } => {}
            _ if model.state.uninstall().is_some() => {
                return Err(CommandRefusal::Uninstalled);
            }
            Command::MayDeleteHost { host } => {
                agents::judge_deletion(model, host)?;
                return Ok((Event::Tick, Some(may_be_deleted(host))));
            }
            Command::ChangeTarget { from, .. } if *from != model.target_id => {
                return Err(CommandRefusal::OtherTarget(model.target_id.clone()));
            }
            _ => {}
        }
        let event = self.into_event(by);
        let said = judge(model, &event)?;
        Ok((event, said))
    }

    fn into_event(self, by: String) -> Event {
        match self {
            Command::RestartPod { pod } => Event::RestartAsked { pod },
            Command::ForceRestartPod { pod } => Event::ForcedRestartAsked { pod },
            Command::ReplacePod { pod, how, .. } => Event::ReplaceAsked { pod, how },
            Command::CancelReplace { pod } => Event::ReplaceCanceled { pod },
            Command::AgentGone { host, .. } => Event::AgentGone { host },
            Command::DrainAgent { host, .. } => Event::AgentDrained { host, by },
            Command::PausePod { pod } => Event::PauseAsked { pod, by },
            Command::ResumePod { pod } => Event::ResumeAsked { pod },
            Command::TellPlan { verb, part } => {
                Event::PlanCommand(PlanCommand { verb, part, by })
            }
            Command::Maintain {
                pod,
                keep_revisions,
            } => Event::MaintenanceAsked(MaintenanceRequest {
                pod,
                keep_revisions,
                by,
            }),
            Command::Restore {
                backup,
                deletes_old,
                without_saving,
                fenced,
            } => Event::RestoreAsked {
                backup,
                deletes_old,
                without_saving,
                fenced,
                by,
            },
            Command::Reseed { pod, fenced } => Event::ReseedAsked { pod, fenced, by },
            Command::DiscardKeptData => Event::KeptDataDiscarded,
            Command::DiscardVolumes { pod } => Event::VolumesDiscarded { pod },
            Command::FreeReservation { .. } | Command::MayDeleteHost { .. } => {
                Event::Tick
            }
            Command::Uninstall {
                skip_lost_agents, ..
            } => Event::UninstallAsked {
                by,
                skip_lost_agents,
            },
            Command::ChangeTarget {
                id,
                target,
                previous,
                ..
            } => Event::TargetChanged {
                id,
                target,
                previous,
            },
        }
    }
}

/// The commands that `status` may advise for a pod and that would be refused now, each with the reason.
pub fn refused_advice(model: &Model, pod: SlotName) -> BTreeMap<String, String> {
    let replace = |place| Command::ReplacePod {
        pod,
        how: ReplaceOptions {
            place,
            force: false,
        },
        dry_run: true,
    };
    let commands = [
        ("replace", replace(NewPlace::Any)),
        ("reset", replace(NewPlace::InPlace)),
        ("restart", Command::RestartPod { pod }),
    ];
    commands
        .into_iter()
        .filter_map(|(verb, command)| {
            let refusal = command.judge(model, String::new()).err()?;
            Some((format!("pod {verb} {pod}"), refusal.to_string()))
        })
        .collect()
}

/// Judges the event that would carry out a command. Returns what the operator should know.
fn judge(
    model: &Assessment<'_>,
    asked: &Event,
) -> Result<Option<String>, CommandRefusal> {
    use CommandRefusal as R;
    match asked {
        Event::RestartAsked { pod } | Event::ForcedRestartAsked { pod } => {
            let is_forced = matches!(asked, Event::ForcedRestartAsked { .. });
            restart::validate(model, *pod, is_forced).map_err(|error| match error {
                restart::RestartError::WouldLoseQuorum(cost) => R::Restart(*pod, cost),
                error => R::CannotRestart(*pod, error),
            })?;
        }
        Event::ReplaceAsked { pod, how } => {
            replacement::validate(model, *pod, *how, ReplaceCause::Operator)
                .map_err(|why| R::Replace(*pod, why))?;
            let preview = replacement::preview(model, *pod, *how);
            let moving = preview.may_move.then_some(*pod);
            return Ok(Some(
                preview.text + &client_impact::of_move(&model.state, moving),
            ));
        }
        Event::ReplaceCanceled { pod } => {
            let judged = replacement::validate_cancel(model, *pod);
            judged.map_err(|why| R::CancelReplace(*pod, why))?;
        }
        Event::AgentGone { host } => {
            let pods = agents::judge_gone(model, host)?;
            return Ok(Some(
                meaning_of_gone(&pods) + &client_impact::of_move(&model.state, pods),
            ));
        }
        Event::AgentDrained { host, .. } => {
            let pods = agents::judge_drain(model, host)?;
            let moving = pods
                .iter()
                .filter(|it| it.1 == Drained::Moves)
                .map(|it| it.0);
            return Ok(Some(
                meaning_of_drain(&pods) + &client_impact::of_move(&model.state, moving),
            ));
        }
        Event::PauseAsked { pod, .. } => {
            pause::judge(model, *pod).map_err(|why| R::Pause(*pod, why))?;
        }
        Event::PlanCommand(command) => {
            plan_commands::judge(model, command)?;
            return Ok(plan_commands::validate_release(model, command)?);
        }
        Event::VolumesDiscarded { pod } => {
            return Ok(release::validate_discard(model, *pod)?);
        }
        Event::MaintenanceAsked(request) => {
            defragment::judge(model, request).map_err(R::Maintain)?;
        }
        Event::RestoreAsked {
            fenced,
            without_saving,
            ..
        } => {
            if *without_saving {
                restore::judge_unsaved(model, fenced)?;
            } else {
                restore::judge(model, fenced)?;
            }
            return Ok(restore::preview::remarks(model, fenced, *without_saving));
        }
        Event::ReseedAsked { pod, fenced, .. } => {
            restore::judge_member(model, *pod, fenced)?;
        }
        Event::KeptDataDiscarded => {
            let said = match model.state.unsaved().next() {
                Some(_) => "The members delete the data from before the restore.",
                None => "No unsaved data is kept.",
            };
            return Ok(Some(said.to_owned()));
        }
        _ => {}
    }
    Ok(None)
}

/// Whether this service uses a reservation, or may still take it over from an earlier scheduler.
fn may_be_ours(model: &Model, id: &ReservationId) -> bool {
    let state = &model.state;
    let looks_around = !state.has_begun()
        && model.session().is_none()
        && model.observed.not_adopted.is_none();
    looks_around || state.has_reservation(id)
}

/// What it means for these pods that their host is gone for good.
fn meaning_of_gone(pods: &[SlotName]) -> String {
    let pods: Vec<String> = pods.iter().map(SlotName::to_string).collect();
    format!(
        "On this agent: {}. The data there counts as permanently lost, and the pods get new members on \
         other agents. If the host comes back, what runs there is stopped. If the cluster has no \
         quorum without it, use `reseed` or `restore` next.",
        pods.join(", ")
    )
}

/// What becomes of the pods of an agent that is drained.
fn meaning_of_drain(pods: &[(SlotName, Drained)]) -> String {
    let pods = pods.iter().map(|(pod, drained)| match drained {
        Drained::Moves => format!("{pod} moves to another agent, if one has capacity."),
        Drained::Stops => format!(
            "{pod} stops, since no other agent can hold it. After the maintenance, run \
             `debug pod resume {pod}`."
        ),
    });
    pods.collect::<Vec<String>>().join(" ")
}

fn may_be_deleted(host: &Hostname) -> String {
    format!(
        "{host} may be deleted: nothing of this service is there, and all members are healthy."
    )
}

/// The request as `/v1/events` shows it.
impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Command::RestartPod { pod } => write!(f, "restart {pod} in place"),
            Command::ForceRestartPod { pod } => {
                write!(f, "restart {pod} in place with force")
            }
            Command::ReplacePod { pod, how, dry_run } => {
                f.write_str(if *dry_run { "dry run: " } else { "" })?;
                write!(f, "replace {pod}")?;
                f.write_str(match how.place {
                    NewPlace::Any => "",
                    NewPlace::InPlace => " in place",
                    NewPlace::Elsewhere => " on another agent",
                })?;
                f.write_str(if how.force { " with force" } else { "" })
            }
            Command::CancelReplace { pod } => {
                write!(f, "cancel the replacement of {pod}")
            }
            Command::AgentGone { host, dry_run } => {
                f.write_str(if *dry_run { "dry run: " } else { "" })?;
                write!(f, "mark agent {host} as gone")
            }
            Command::DrainAgent { host, dry_run } => {
                f.write_str(if *dry_run { "dry run: " } else { "" })?;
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
            Command::Reseed { pod, .. } => {
                write!(f, "re-bootstrap from the data of {pod}")
            }
            Command::FreeReservation { id, host } => {
                write!(f, "free reservation {id} on agent {host}")
            }
            Command::Uninstall { service, .. } => write!(f, "uninstall {service}"),
            Command::ChangeTarget { .. } => f.write_str("change options"),
        }
    }
}

/// Why a command is refused. A refused command changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandRefusal {
    /// There is no such pod.
    #[error("Pod {0} not found")]
    UnknownPod(SlotName),
    /// A plan command that changes nothing.
    #[error(transparent)]
    Plan(#[from] PlanRefusal),
    /// A member that cannot be replaced.
    #[error("Cannot replace {0}: {1}")]
    Replace(SlotName, #[source] ReplaceRefusal),
    /// An agent that is not gone, or cannot be drained.
    #[error("Nothing was changed: {0}")]
    Agent(#[from] AgentRefusal),
    /// A host that is not known to be empty.
    #[error("Do not delete this host yet: {0}")]
    HostNeeded(#[from] HostNeeded),
    /// A replacement that cannot be cancelled.
    #[error("Cannot cancel the replacement of {0}: {1}")]
    CancelReplace(SlotName, #[source] CancelRefusal),
    /// A member that cannot be paused.
    #[error("Cannot pause {0}: {1}{hint}", hint = shutdown_hint(.1))]
    Pause(SlotName, #[source] PauseRefusal),
    /// A member that cannot be restarted.
    #[error("Cannot restart {0}: {1}")]
    Restart(SlotName, #[source] WouldLoseQuorum),
    /// The same for another reason than the quorum.
    #[error("Cannot restart {0}: {1}")]
    CannotRestart(SlotName, #[source] restart::RestartError),
    /// Databases that cannot be defragmented.
    #[error("Cannot defragment: {0}")]
    Maintain(#[source] MaintenanceRefusal),
    /// A backup that cannot be restored now.
    #[error("Cannot restore data: {0}")]
    Restore(#[from] RestoreRefusal),
    /// Retained volumes that cannot be released.
    #[error("Nothing is released: {0}")]
    Release(#[from] ReleaseError),
    /// Nothing can be stored now.
    #[error("Cannot accept commands now: {0}")]
    NoStore(String),
    /// Members could get no certificates.
    #[error("No certificates: {0}")]
    NoAuthorities(String),
    /// A reservation that this service needs.
    #[error("Reservation {0} stays: this service uses it, or may still take it over.")]
    ReservationInUse(ReservationId),
    /// The service is being removed.
    #[error("The service is being uninstalled. This cannot be cancelled.")]
    Uninstalled,
    /// The scheduler manages a service of another name.
    #[error("This scheduler manages the service {0}. Give the name of that service.")]
    OtherService(String),
    /// Another target was set meanwhile.
    #[error(
        "The target has changed to {}. Compare it with `config diff`, then try again.",
        .0.0
    )]
    OtherTarget(TargetId),
}

/// Whoever pauses a second member may want to stop them all.
fn shutdown_hint(refusal: &PauseRefusal) -> &'static str {
    match refusal {
        PauseRefusal::WouldLoseQuorum(_) => {
            ". To stop all members, see operations/shut-down.md in the manual"
        }
        PauseRefusal::NotFormed | PauseRefusal::Leaving => "",
    }
}
