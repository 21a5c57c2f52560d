//! Validates the commands that operators send through the API against the current state of the
//! cluster.

use std::collections::BTreeMap;

use etcd_launch::SlotName;

use crate::changes::agents::{self, AgentRefusal, DrainOutcome, HostDeletionBlocker};
use crate::changes::defragment::{self, MaintenanceRefusal};
use crate::changes::pause::{self, PauseRefusal};
use crate::changes::replacement::{CancelRefusal, ReplaceRefusal};
use crate::changes::restore::{self, RestoreRefusal};
use crate::changes::shutdown::{self, StopError};
use crate::changes::volumes::save::{self, SaveError};
use crate::changes::volumes::{ReleaseError, release};
use crate::changes::{replacement, restart};
use crate::commands::client_impact;
use crate::commands::operations::blocking::{self, RunningRestore};
use crate::commands::plan_commands::{self, PlanRefusal};
use crate::health::{assess, other_clusters};
use crate::model::Model;
use crate::model::assessment::Assessment;
pub use crate::model::command::Command;
use crate::model::event::Event;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::overrides::PlanName;
use crate::model::plan_command::PlanCommand;
use crate::model::state::{
    MaintenanceRequest, PersistedState, ReplaceCause, ReplaceLocation, ReplaceOptions,
    TargetId,
};
use crate::waiting::WouldLoseQuorum;

impl Command {
    /// Validates the command. Returns the event that carries it out, and an optional message for
    /// the operator.
    ///
    /// # Errors
    ///
    /// Returns why the command is refused. A refused command changes nothing.
    pub fn validate(
        self,
        model: &Model,
        by: String,
    ) -> Result<(Event, Option<String>), CommandRefusal> {
        let model = &assess(model);
        // A plan command may name a pod that does not exist yet, so its pod is not checked here.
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
                return Err(CommandRefusal::WrongServiceName(own_name));
            }
            // During an uninstall, `SaveVolumes` is refused further down, with a more specific
            // error.
            Command::SaveVolumes { .. } if model.state.uninstall().is_some() => {}
            Command::Uninstall { .. } => {}
            Command::FreeReservation { id, .. } if may_be_ours(model, id) => {
                return Err(CommandRefusal::ReservationInUse(id.clone()));
            }
            // The planner has nothing to do: the Mesos master frees the reservation afterwards, and
            // may still refuse.
            Command::FreeReservation { .. } => return Ok((Event::Tick, None)),
            _ if model.state.uninstall().is_some() => {
                return Err(CommandRefusal::Uninstalled);
            }
            _ if needs_members(&self)
                && let Some(stopped) = ClusterStopped::of(&model.state) =>
            {
                return Err(stopped.into());
            }
            Command::MayDeleteHost { host } => {
                agents::validate_host_deletion(model, host)?;
                return Ok((Event::Tick, Some(describe_deletable_host(host))));
            }
            Command::ChangeTarget {
                from: Some(from), ..
            } if *from != model.target_id => {
                return Err(CommandRefusal::TargetChanged(model.target_id.clone()));
            }
            _ => {}
        }
        let message = validate_with_procedure(model, &self, &by)
            .map_err(|refusal| add_blocking_operation(model, &self, refusal))?;
        Ok((self.by(by), message))
    }
}

/// Whether the command is refused while an operator has stopped the cluster.
fn needs_members(command: &Command) -> bool {
    if let Command::TellPlan { part, .. } = command {
        // Commands for the `update` plan are allowed, because they control how options are rolled
        // out after the cluster starts.
        return part.plan != PlanName::Update;
    }
    !matches!(
        command,
        Command::StopCluster { .. }
            | Command::StartCluster
            | Command::ChangeTarget { .. }
            | Command::AnnounceUpdate(_)
            | Command::AwaitTarget
    )
}

/// The error for any request that needs running members, between an operator's `stop` and the next
/// `start`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{by} has stopped the cluster. Run `start` first")]
pub struct ClusterStopped {
    /// The operator who stopped the cluster.
    pub by: String,
}

impl ClusterStopped {
    /// Returns the error if an operator has stopped the cluster, and `None` otherwise.
    #[must_use]
    pub fn of(state: &PersistedState) -> Option<Self> {
        if !state.is_stopped() {
            return None;
        }
        let shutdown = state.cluster().shutdown_if_stopped()?;
        Some(ClusterStopped {
            by: shutdown.by.clone(),
        })
    }
}

/// If a running operation is the reason for a refusal, adds that operation to the refusal.
fn add_blocking_operation(
    model: &Assessment<'_>,
    command: &Command,
    refusal: CommandRefusal,
) -> CommandRefusal {
    use CommandRefusal as R;
    let state = &model.state;
    let needs_formed_cluster =
        matches!(
            refusal,
            R::Replace(_, ReplaceRefusal::NotFormed)
                | R::Pause(_, PauseRefusal::NotFormed)
                | R::Maintain(MaintenanceRefusal::NotFormed)
                | R::Restore(RestoreRefusal::InProgress(_))
                | R::Stop(StopError::NotFormed)
        ) || matches!(refusal, R::Agent(AgentRefusal::Stays { .. }))
            && !state.cluster().is_formed();
    if needs_formed_cluster && let Some(restore) = blocking::restore(state) {
        return R::Restoring {
            command: command.to_string(),
            restore,
        };
    }
    let changing = |pod: SlotName| blocking::operation_changing_pod(model, pod);
    let operation = match &refusal {
        R::Replace(
            pod,
            ReplaceRefusal::BeingReplaced(_) | ReplaceRefusal::AlmostReplaced,
        )
        | R::CannotRestart(pod, restart::RestartError::Futile { .. })
        | R::Pause(pod, PauseRefusal::Leaving) => changing(*pod),
        R::Stop(
            StopError::OtherOperation
            | StopError::MemberChanging(_)
            | StopError::VotersDown(_),
        ) => blocking::operation_blocking_stop(state),
        R::Agent(AgentRefusal::OtherChangeInProgress(cause)) => {
            blocking::operation_behind_cause(model, cause)
        }
        R::Restart(_, cost)
        | R::Replace(_, ReplaceRefusal::WouldLoseQuorum(cost))
        | R::Pause(_, PauseRefusal::WouldLoseQuorum(cost)) => {
            cost.down.iter().copied().find_map(changing)
        }
        R::Restore(RestoreRefusal::Blocked(why))
            if Some(why) == restore::preview::options_obstacle(model).as_ref() =>
        {
            blocking::rollouts(state).next()
        }
        _ => None,
    };
    match operation {
        Some(operation) => R::BlockedByOperation {
            refusal: Box::new(refusal),
            operation: operation.to_string(),
        },
        None => refusal,
    }
}

/// Returns the pod commands that `status` might suggest for this pod but that would be refused now,
/// each mapped to the reason.
pub fn refused_pod_commands(model: &Model, pod: SlotName) -> BTreeMap<String, String> {
    let commands = [
        ("replace", Command::replace(pod, ReplaceLocation::Any)),
        ("reset", Command::replace(pod, ReplaceLocation::InPlace)),
        ("restart", Command::RestartPod { pod }),
    ];
    commands
        .into_iter()
        .filter_map(|(verb, command)| {
            let refusal = command.validate(model, String::new()).err()?;
            Some((format!("pod {verb} {pod}"), refusal.to_string()))
        })
        .collect()
}

/// Validates a command with the procedure that would carry it out, and returns an optional message
/// for the operator.
fn validate_with_procedure(
    model: &Assessment<'_>,
    requested: &Command,
    by: &str,
) -> Result<Option<String>, CommandRefusal> {
    use CommandRefusal as R;
    match requested {
        Command::RestartPod { pod } | Command::ForceRestartPod { pod } => {
            let is_forced = matches!(requested, Command::ForceRestartPod { .. });
            restart::validate(model, *pod, is_forced).map_err(|error| match error {
                restart::RestartError::WouldLoseQuorum(cost) => R::Restart(*pod, cost),
                error => R::CannotRestart(*pod, error),
            })?;
        }
        &Command::ReplacePod { pod, how: options } => {
            replacement::validate(model, pod, options, ReplaceCause::Operator)
                .map_err(|why| R::Replace(pod, why))?;
            return Ok(Some(preview_replacement(model, pod, options, None)));
        }
        &Command::ReplacePodOn {
            pod,
            ref host,
            force,
        } => {
            let options = replacement::destination::validate(model, pod, host, force)
                .map_err(|why| R::Replace(pod, why))?;
            return Ok(Some(preview_replacement(model, pod, options, Some(host))));
        }
        Command::CancelReplace { pod } => {
            let validation = replacement::validate_cancel(model, *pod);
            validation.map_err(|why| R::CancelReplace(*pod, why))?;
        }
        Command::AgentGone { host } => {
            let pods = agents::validate_agent_gone(model, host)?;
            return Ok(Some(
                describe_gone_host(&pods)
                    + &client_impact::move_warning(&model.state, pods),
            ));
        }
        Command::DrainAgent { host } => {
            let pods = agents::validate_drain(model, host)?;
            let moving = pods
                .iter()
                .filter(|it| it.1 == DrainOutcome::Moves)
                .map(|it| it.0);
            return Ok(Some(
                describe_drain(model, &pods)
                    + &client_impact::move_warning(&model.state, moving)
                    + &client_impact::stop_warning(
                        model,
                        pods.iter().map(|(pod, _)| *pod),
                    ),
            ));
        }
        Command::PausePod { pod } => {
            pause::judge(model, *pod).map_err(|why| R::Pause(*pod, why))?;
        }
        Command::TellPlan { verb, part } => {
            let command = &PlanCommand {
                verb: *verb,
                part: part.clone(),
                by: by.to_owned(),
            };
            plan_commands::judge(model, command)?;
            return Ok(plan_commands::validate_release(model, command)?);
        }
        Command::DiscardVolumes { pod } => {
            return Ok(release::validate_discard(model, *pod)?);
        }
        Command::SaveVolumes { pod } => {
            let hosts = hosts_to_save(model, *pod)?;
            return Ok(Some(format!(
                "Saving the retained volume of {pod} on {hosts}. See `status`."
            )));
        }
        &Command::Maintain {
            pod,
            keep_revisions,
        } => {
            let request = &MaintenanceRequest {
                pod,
                keep_revisions,
                by: by.to_owned(),
            };
            defragment::judge(model, request).map_err(R::Maintain)?;
        }
        Command::Restore {
            fenced,
            without_saving,
            ..
        } => {
            if *without_saving {
                restore::validate_restore_without_saving(model, fenced)?;
            } else {
                restore::validate_backup_restore(model, fenced)?;
            }
            return Ok(restore::preview::warnings(model, fenced, *without_saving));
        }
        Command::Reseed { pod, fenced } => {
            restore::validate_reseed(model, *pod, fenced)?;
        }
        Command::StopCluster { force } => {
            let message = shutdown::validate_stop(model, *force)?;
            if !model.state.is_stopped()
                && blocking::operation_blocking_stop(&model.state).is_some()
            {
                return Err(StopError::OtherOperation.into());
            }
            return Ok(Some(message));
        }
        Command::StartCluster if other_clusters::is_state_outdated(model) => {
            return Err(R::OutdatedState);
        }
        Command::StartCluster => return Ok(Some(shutdown::describe_start(model))),
        Command::DiscardKeptData => {
            let message = match model.state.unsaved_clusters().next() {
                Some(_) => "The members delete the data from before the restore.",
                None => "No unsaved data is kept.",
            };
            return Ok(Some(message.to_owned()));
        }
        _ => {}
    }
    Ok(None)
}

/// Returns the response to a dry run of [`Command::SaveVolumes`].
///
/// # Errors
///
/// Returns why the command would be refused.
pub fn preview_save(model: &Model, pod: SlotName) -> Result<String, CommandRefusal> {
    let hosts = hosts_to_save(model, pod)?;
    Ok(format!(
        "The retained volume of {pod} on {hosts} would be saved."
    ))
}

/// The hosts of the retained volumes that would be saved, as part of a sentence.
fn hosts_to_save(model: &Model, pod: SlotName) -> Result<String, SaveError> {
    let volumes = save::validate(model, pod)?;
    let hosts: Vec<&str> = volumes
        .iter()
        .map(|volume| volume.placement().hostname.0.as_str())
        .collect();
    Ok(hosts.join(" and on "))
}

fn preview_replacement(
    model: &Assessment<'_>,
    pod: SlotName,
    options: ReplaceOptions,
    host: Option<&Hostname>,
) -> String {
    let preview = replacement::preview(model, pod, options, host);
    let addresses =
        client_impact::move_warning(&model.state, preview.may_move.then_some(pod));
    let mut text = preview.text
        + &addresses
        + &client_impact::stop_warning(model, [pod].into_iter());
    if model.state.is_authentication_enabled() {
        text = format!("{text} {}", crate::waiting::ENDS_PASSWORD_SESSIONS);
    }
    text
}

/// Whether this service uses a reservation, or may still take it over from an earlier scheduler.
fn may_be_ours(model: &Model, id: &ReservationId) -> bool {
    let state = &model.state;
    let may_still_adopt = !state.has_begun()
        && model.session().is_none()
        && model.observed.not_adopted.is_none();
    may_still_adopt || state.has_reservation(id)
}

/// Returns the text that tells the operator what declaring a host permanently gone means for its
/// pods.
fn describe_gone_host(pods: &[SlotName]) -> String {
    let pods: Vec<String> = pods.iter().map(SlotName::to_string).collect();
    format!(
        "On this agent: {}. The data there counts as permanently lost, and the pods get new members on \
         other agents. If the host comes back, what runs there is stopped. If the cluster has no \
         quorum without it, use `reseed` or `restore` next.",
        pods.join(", ")
    )
}

/// Returns the text that tells the operator what draining an agent does to each of its pods.
fn describe_drain(model: &Assessment<'_>, pods: &[(SlotName, DrainOutcome)]) -> String {
    let pods = pods.iter().map(|(pod, outcome)| match outcome {
        DrainOutcome::Moves if replacement::is_restarting(model, *pod) => {
 format!("{pod} finishes its restart, and then moves to another agent, if one has capacity.")
}
        DrainOutcome::Moves => format!("{pod} moves to another agent, if one has capacity."),
        DrainOutcome::Stops => format!(
            "{pod} stops, since no other agent can hold it. After the maintenance, run \
             `debug pod resume {pod}`."
        ),
    });
    pods.collect::<Vec<String>>().join(" ")
}

fn describe_deletable_host(host: &Hostname) -> String {
    format!(
        "{host} may be deleted: nothing of this service is there, and all members are healthy."
    )
}

/// Why a command is refused. A refused command changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandRefusal {
    #[error("Pod {0} not found")]
    UnknownPod(SlotName),
    /// A `plan` command is refused.
    #[error(transparent)]
    Plan(#[from] PlanRefusal),
    #[error("Cannot replace {0}: {1}")]
    Replace(SlotName, #[source] ReplaceRefusal),
    /// The agent cannot be declared gone, or cannot be drained.
    #[error("Nothing was changed: {0}")]
    Agent(#[from] AgentRefusal),
    /// The host cannot be deleted, because the service may still need it.
    #[error("Do not delete this host yet: {0}")]
    HostNeeded(#[from] HostDeletionBlocker),
    #[error("Cannot cancel the replacement of {0}: {1}")]
    CancelReplace(SlotName, #[source] CancelRefusal),
    #[error("Cannot pause {0}: {1}{hint}", hint = shutdown_hint(.1))]
    Pause(SlotName, #[source] PauseRefusal),
    /// Restarting the pod's member would lose the quorum.
    #[error("Cannot restart {0}: {1}")]
    Restart(SlotName, #[source] WouldLoseQuorum),
    /// The pod's member cannot be restarted, for a reason other than the quorum.
    #[error("Cannot restart {0}: {1}")]
    CannotRestart(SlotName, #[source] restart::RestartError),
    /// The members' databases cannot be defragmented now.
    #[error("Cannot defragment: {0}")]
    Maintain(#[source] MaintenanceRefusal),
    #[error("Cannot restore data: {0}")]
    Restore(#[from] RestoreRefusal),
    #[error("Cannot stop the cluster: {0}")]
    Stop(#[from] StopError),
    /// The command needs running members, and an operator has stopped the cluster.
    #[error("Nothing was changed: {0}")]
    Stopped(#[from] ClusterStopped),
    /// The persisted state is out of date. A `start` would mistake the running members for stray
    /// tasks, and kill them.
    #[error(
        "Nothing was started: members run that the scheduler's state does not know. Follow the next step of `status`"
    )]
    OutdatedState,
    #[error("Nothing is released: {0}")]
    Release(#[from] ReleaseError),
    #[error("Nothing is saved: {0}")]
    Save(#[from] SaveError),
    /// The command needs running members, and a restore has stopped them or is about to.
    #[error("Cannot {command}: {restore}")]
    Restoring {
        command: String,
        restore: RunningRestore,
    },
    /// Wraps another refusal, together with the running operation that caused it.
    #[error("{refusal}. In the way: {operation}")]
    BlockedByOperation {
        refusal: Box<CommandRefusal>,
        operation: String,
    },
    /// The state store is unavailable, so the command could not be persisted.
    #[error("Cannot accept commands now: {0}")]
    StateStoreUnavailable(String),
    /// The members would not be able to get TLS certificates.
    #[error("No certificates: {0}")]
    CertificatesUnavailable(String),
    /// The reservation cannot be freed, because this service needs it.
    #[error("Reservation {0} stays: this service uses it, or may still take it over.")]
    ReservationInUse(ReservationId),
    #[error("The service is being uninstalled. This cannot be cancelled.")]
    Uninstalled,
    /// The command names another service than the one that this scheduler manages.
    #[error("This scheduler manages the service {0}. Give the name of that service.")]
    WrongServiceName(String),
    /// The command was based on a target configuration that has been replaced meanwhile.
    #[error(
        "The target has changed to {}. Compare it with `config diff`, then try again.",
        .0.0
    )]
    TargetChanged(TargetId),
}

impl CommandRefusal {
    /// Returns the underlying refusal, without the operation that caused it.
    #[must_use]
    pub fn inner(&self) -> &CommandRefusal {
        match self {
            CommandRefusal::BlockedByOperation { refusal, .. } => refusal,
            refusal => refusal,
        }
    }
}

/// Returns a hint about `stop` if a pause is refused for the quorum's sake, since an operator who
/// pauses a second member may really want to stop them all.
fn shutdown_hint(refusal: &PauseRefusal) -> &'static str {
    match refusal {
        PauseRefusal::WouldLoseQuorum(_) => ". To stop all members, run `stop`",
        PauseRefusal::NotFormed | PauseRefusal::Leaving => "",
    }
}
