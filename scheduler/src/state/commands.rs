//! How commands of operators reach the event loop, each with a way to answer.

use std::fmt;
use std::sync::Arc;

pub(crate) use etcd_planner::commands::validation::{Command, CommandRefusal};
use etcd_planner::model::state::{Goal, OperationId};
use tokio::sync::oneshot;

/// Commands that may wait for the event loop. It takes one within milliseconds, so a full
/// queue means that the loop hangs, and the operator should know.
pub(crate) const QUEUE_LENGTH: usize = 32;

/// An entry of the event loop's command queue. Unlike a fact, it is answered.
#[derive(Debug)]
pub(crate) enum LoopCommand {
    Operator(Order),
    StartOperation(OperationStart),
}

/// A command, and who gave it.
#[derive(Debug)]
pub(crate) struct Order {
    /// Who.
    pub(crate) by: Actor,
    /// What.
    pub(crate) command: Command,
    /// Whether it is carried out.
    pub(crate) mode: Mode,
    /// For the answer.
    pub(crate) reply: Reply,
}

/// What the event loop does with a command that it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// It is carried out.
    Run,
    /// It gets the answer of a real run, and an event. Nothing else changes.
    DryRun,
    /// A question of the web UI or of a check. It leaves no event, and the answer also says what would be waited for.
    Preview,
}

/// The start of a change that a controller carries out. The event loop stores it as an operation.
#[derive(Debug)]
pub(crate) struct OperationStart {
    pub(crate) by: Actor,
    pub(crate) request: String,
    pub(crate) goal: Goal,
    /// It gets the operation's ID once that is stored.
    pub(crate) reply: oneshot::Sender<OperationId>,
}

/// Who asks through the API: the name of a token, never the token itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Actor(Arc<str>);

impl Actor {
    /// The holder of the token with this name.
    pub(crate) fn named(name: &str) -> Self {
        Actor(name.into())
    }

    /// Any client: the API requires no token.
    pub(crate) fn anonymous() -> Self {
        Actor::named("anonymous")
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Where the answer goes: after the command is stored, and before it is carried out.
pub(crate) type Reply = oneshot::Sender<Result<Accepted, CommandRefusal>>;

/// The answer to a command that the event loop accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Accepted {
    /// What the operator should know.
    pub(crate) remarks: Option<String>,
    /// `None` if nothing has changed, as in a dry run.
    pub(crate) operation: Option<OperationId>,
}

impl Accepted {
    pub(crate) fn without_operation(remarks: Option<String>) -> Self {
        Accepted {
            remarks,
            operation: None,
        }
    }
}

/// An accepted command, perhaps with a text for the operator, or a refusal.
pub(crate) type Taken = Result<Option<String>, CommandRefusal>;
