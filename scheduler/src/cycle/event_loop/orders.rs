//! Commands of operators. Each is judged with all that came before it, is stored with the next
//! decision, and is answered then.

use etcd_launch::{SlotName, TlsStage};
use etcd_planner::Event;
use etcd_planner::commands::{judging, operations, plan_commands};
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

/// An operation reaches the loop within milliseconds of its start, in which only a few restores can end.
const PREFIX_RESULTS_KEPT: usize = 8;

/// An answer that waits until the command is stored.
pub(super) struct Answer {
    by: Actor,
    request: String,
    about: Option<SlotName>,
    /// Whether later events are attributed to the command, if it is accepted.
    has_consequences: bool,
    said: Taken,
    operation: Option<OperationId>,
    reply: Reply,
}

impl EventLoop {
    /// Takes in a command. Returns whether the next one has to be judged by a new plan.
    pub(super) fn take_command(&mut self, command: LoopCommand) -> bool {
        match command {
            LoopCommand::Operator(order) => self.take_order(order),
            LoopCommand::StartOperation(start) => {
                self.start_operation(start);
                false
            }
        }
    }

    fn take_order(&mut self, order: Order) -> bool {
        let Order {
            by,
            command,
            mode,
            reply,
        } = order;
        // The command is validated with what is current now.
        self.apply(Event::Tick);
        // In all cases, the client may have disconnected. The command stays valid.
        if mode == Mode::Preview {
            // Its dry run waits for reports of the free disk space.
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
            let _ = reply.send(Err(CommandRefusal::NoStore(error.to_string())));
            return true;
        }
        let about = command.pod();
        let is_of_plan = matches!(command, Command::TellPlan { .. });
        // A save changes no member, so the events of members do not follow from it.
        let has_consequences =
            !is_dry_run && !matches!(command, Command::SaveVolumes { .. });
        let newest = self.newest_operation();
        let said = if is_dry_run {
            self.dry_run(command, &by)
        } else {
            self.note_wish(command, &by)
        };
        self.answers.push(Answer {
            said,
            operation: self.newest_operation().filter(|id| Some(*id) != newest),
            by,
            request,
            about,
            has_consequences,
            reply,
        });
        is_of_plan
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
        if self.prefix_results.len() > PREFIX_RESULTS_KEPT {
            self.prefix_results.pop_first();
        }
    }

    /// Answers the commands that are stored.
    pub(super) fn answer(&mut self) {
        for (reply, id) in self.started_jobs.drain(..) {
            let _ = reply.send(id);
        }
        for answer in std::mem::take(&mut self.answers) {
            let Answer {
                by,
                request,
                about,
                has_consequences,
                said,
                operation,
                reply,
            } = answer;
            let journal = &mut self.wiring.journal;
            let noted = journal.note_request(&by, &request, about, &said, clock::now());
            if said.is_ok() && has_consequences {
                journal.note_begun(noted, about, by);
            }
            let _ = reply.send(said.map(|remarks| Accepted { remarks, operation }));
        }
    }

    /// A command that has no text of its own gets that of its preview.
    fn dry_run(&self, command: Command, by: &Actor) -> Taken {
        if let Command::SaveVolumes { pod } = command {
            return judging::preview_save(&self.model, pod).map(Some);
        }
        let (event, said) = self.judge(command.clone(), by)?;
        // For a plan, that could create a CA.
        if !matches!(command, Command::TellPlan { .. }) {
            self.open_for(&event)?;
        }
        match said {
            Some(said) => Ok(Some(said)),
            None => self.preview(command, by),
        }
    }

    fn note_wish(&mut self, command: Command, by: &Actor) -> Taken {
        let (event, said) = self.judge(command, by)?;
        self.open_for(&event)?;
        self.apply(event);
        Ok(said)
    }

    pub(super) fn judge(
        &self,
        command: Command,
        by: &Actor,
    ) -> Result<(Event, Option<String>), CommandRefusal> {
        let is_uninstalled = self.model.state.uninstall().is_some();
        if let Command::TellPlan { part, .. } = &command
            && part.plan == PlanName::RotateCa
            && !self.wiring.certificates.are_own()
            && !is_uninstalled
        {
            let why = "only the scheduler's own CAs can be rotated. See \
                       etcd.tls_ca";
            return Err(CommandRefusal::NoAuthorities(why.to_owned()));
        }
        command.judge(&self.model, by.to_string())
    }

    /// Members that start for a command need certificates.
    fn open_for(&self, event: &Event) -> Result<(), CommandRefusal> {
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
        let next = match command {
            Command::TellPlan { verb, part } => {
                let command = PlanCommand {
                    verb: *verb,
                    part: part.clone(),
                    by: by.clone(),
                };
                plan_commands::next_authorities(&self.model, &command)
            }
            _ if tls.has_certificates() && !certificates.are_open() => {
                Some(self.model.state.authority().clone())
            }
            _ => None,
        };
        let opened = next.map_or(Ok(()), |numbers| certificates.open(&numbers));
        opened.map_err(|error| CommandRefusal::NoAuthorities(error.to_string()))
    }
}
