//! Handles operators' commands. Each command is validated against a model that includes all earlier
//! events, is persisted with the planner's next decision, and is answered after that.

use etcd_launch::{SlotName, TlsStage};
use etcd_planner::Event;
use etcd_planner::commands::{operations, plan_commands, validation};
use etcd_planner::model::overrides::PlanName;
use etcd_planner::model::plan_command::PlanCommand;
use etcd_planner::model::state::{Goal, OperationId, OperationResult};
use tracing::info;

use super::EventLoop;
use crate::state::clock;
use crate::state::commands::{
    Accepted, Actor, Command, CommandRefusal, LoopCommand, Mode, OperationStart, Order,
    Reply, Taken,
};

/// How many results of prefix restores are kept, in case a restore ends before its operation has
/// reached the event loop. That takes only milliseconds, in which only a few restores can end.
const MAX_PREFIX_RESTORE_RESULTS: usize = 8;

/// The response to a command, which is sent only after the command has been persisted.
pub(super) struct PendingResponse {
    actor: Actor,
    request: String,
    pod: Option<SlotName>,
    /// Whether the event log attributes later events to this command, if the command is accepted.
    has_consequences: bool,
    outcome: Taken,
    operation: Option<OperationId>,
    reply: Reply,
}

impl EventLoop {
    /// Handles a command. Returns whether the planner has to run before the next command is
    /// validated.
    pub(super) fn handle_command(&mut self, command: LoopCommand) -> bool {
        match command {
            LoopCommand::Operator(order) => self.handle_operator_command(order),
            LoopCommand::StartOperation(start) => {
                self.start_operation(start);
                false
            }
        }
    }

    fn handle_operator_command(&mut self, order: Order) -> bool {
        let Order {
            by,
            command,
            mode,
            reply,
        } = order;
        // Advances the model's clock, so that the command is validated at the current time.
        self.apply(Event::Tick);
        // Errors of `reply.send` are ignored throughout: the client may have disconnected, and the
        // command stays valid anyway.
        if mode == Mode::Preview {
            // The dry run of a restore waits for the executors to report their free disk space.
            if let (Command::Restore { .. }, Some(session)) =
                (&command, self.model.session())
            {
                self.request_health_reports(super::Epoch(session.epoch));
            }
            let _ =
                reply.send(self.preview(command, &by).map(Accepted::without_operation));
            return false;
        }
        let is_dry_run = mode == Mode::DryRun;
        let request = if is_dry_run {
            format!("dry run: {command}")
        } else {
            command.to_string()
        };
        info!(%by, command = %request, "an operator sent a command");
        if self.has_left {
            let _ = reply.send(Err(CommandRefusal::Uninstalled));
            return false;
        }
        if let Err(error) = self.store.confirm(self.version) {
            let _ = reply.send(Err(CommandRefusal::StateStoreUnavailable(
                error.to_string(),
            )));
            return true;
        }
        let pod = command.pod();
        let is_plan_command = matches!(command, Command::TellPlan { .. });
        // Saving volumes changes no member, so later member events are not attributed to that
        // command.
        let has_consequences =
            !is_dry_run && !matches!(command, Command::SaveVolumes { .. });
        let newest_before = self.newest_operation();
        let outcome = if is_dry_run {
            self.dry_run(command, &by)
        } else {
            self.apply_command(command, &by)
        };
        let newest_after = self.newest_operation();
        let has_started_operation = newest_after != newest_before;
        let operation = if has_started_operation {
            newest_after
        } else {
            None
        };
        self.answers.push(PendingResponse {
            outcome,
            operation,
            actor: by,
            request,
            pod,
            has_consequences,
            reply,
        });
        is_plan_command
    }

    fn newest_operation(&self) -> Option<OperationId> {
        Some(self.model.state.operations().all().last()?.id)
    }

    fn start_operation(&mut self, start: OperationStart) {
        let OperationStart {
            by,
            request,
            goal,
            reply,
        } = start;
        self.apply(Event::Tick);
        let id = operations::add(&mut self.model, request, &by.to_string(), goal.clone());
        if let Goal::PrefixRestore {
            begun_at_ms: Some(begun_at_ms),
        } = goal
            && let Some(result) = self.prefix_results.get(&begun_at_ms)
        {
            operations::finish_prefix_restore(&mut self.model, Some(begun_at_ms), result);
        }
        self.started_jobs.push((reply, id));
    }

    pub(super) fn end_prefix_restore(
        &mut self,
        begun_at_ms: Option<u64>,
        result: OperationResult,
    ) {
        operations::finish_prefix_restore(&mut self.model, begun_at_ms, &result);
        if let Some(begun_at_ms) = begun_at_ms {
            self.prefix_results.insert(begun_at_ms, result);
        }
        if self.prefix_results.len() > MAX_PREFIX_RESTORE_RESULTS {
            self.prefix_results.pop_first();
        }
    }

    /// Sends the responses to the commands that have been persisted, and records them in the event
    /// log.
    pub(super) fn send_responses(&mut self) {
        for (reply, id) in self.started_jobs.drain(..) {
            let _ = reply.send(id);
        }
        for response in std::mem::take(&mut self.answers) {
            let PendingResponse {
                actor: by,
                request,
                pod,
                has_consequences,
                outcome,
                operation,
                reply,
            } = response;
            let journal = &mut self.wiring.journal;
            let request_sequence =
                journal.note_request(&by, &request, pod, &outcome, clock::now());
            if outcome.is_ok() && has_consequences {
                journal.note_begun(request_sequence, pod, by);
            }
            let _ = reply.send(outcome.map(|remarks| Accepted { remarks, operation }));
        }
    }

    /// Validates a command without applying it. If the validation returns no message, the text of
    /// the command's preview is returned instead.
    fn dry_run(&self, command: Command, actor: &Actor) -> Taken {
        if let Command::SaveVolumes { pod } = command {
            return validation::preview_save(&self.model, pod).map(Some);
        }
        let (event, message) = self.validate_command(command.clone(), actor)?;
        // A dry run of a plan command does not open the CAs, because that could create a new CA.
        if !matches!(command, Command::TellPlan { .. }) {
            self.open_cas_for(&event)?;
        }
        match message {
            Some(message) => Ok(Some(message)),
            None => self.preview(command, actor),
        }
    }

    fn apply_command(&mut self, command: Command, actor: &Actor) -> Taken {
        let (event, message) = self.validate_command(command, actor)?;
        self.open_cas_for(&event)?;
        self.apply(event);
        Ok(message)
    }

    pub(super) fn validate_command(
        &self,
        command: Command,
        actor: &Actor,
    ) -> Result<(Event, Option<String>), CommandRefusal> {
        let is_uninstalled = self.model.state.uninstall().is_some();
        if let Command::TellPlan { part, .. } = &command
            && part.plan == PlanName::RotateCa
            && !self.wiring.certificates.are_own()
            && !is_uninstalled
        {
            let why = "only the scheduler's own CAs can be rotated. See \
                       etcd.tls_ca";
            return Err(CommandRefusal::CertificatesUnavailable(why.to_owned()));
        }
        command.validate(&self.model, actor.to_string())
    }

    /// Opens or creates the CAs that the command in `event` needs, so that the command is refused
    /// if members could not get certificates.
    fn open_cas_for(&self, event: &Event) -> Result<(), CommandRefusal> {
        let certificates = &self.wiring.certificates;
        let Event::Command { command, by } = event else {
            return Ok(());
        };
        let tls = match command {
            Command::RestartPod { .. }
            | Command::ForceRestartPod { .. }
            | Command::ReplacePod { .. }
            | Command::ReplacePodOn { .. }
            | Command::PausePod { .. }
            | Command::StartCluster
            | Command::Restore { .. }
            | Command::Reseed { .. } => self.model.target.tls,
            Command::ChangeTarget { target, .. } => target.tls,
            _ => TlsStage::Off,
        };
        let cas_to_open = match command {
            Command::TellPlan { verb, part } => {
                let command = PlanCommand {
                    verb: *verb,
                    part: part.clone(),
                    by: by.clone(),
                };
                plan_commands::next_authorities(&self.model, &command)
            }
            _ if tls.has_certificates() && !certificates.are_open() => {
                Some(self.model.state.ca_state().clone())
            }
            _ => None,
        };
        let opened = cas_to_open
            .map_or(Ok(()), |ca_generations| certificates.open(&ca_generations));
        opened.map_err(|error| CommandRefusal::CertificatesUnavailable(error.to_string()))
    }
}
