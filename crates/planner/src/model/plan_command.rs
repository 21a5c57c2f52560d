//! The commands that operators can give to plans.

use std::fmt;

use crate::model::overrides::{PhaseName, PlanPart};

named! {
    /// A command to a plan, a phase or a step.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub PlanVerb {
        /// Begin, again if it was complete.
        Start = "start",
        /// Begin nothing new, and begin from the start when continued.
        Stop = "stop",
        /// Continue, or approve the next stage of a canary.
        Continue = "continue",
        /// Begin nothing new.
        Interrupt = "interrupt",
        /// Treat the steps as complete.
        ForceComplete = "forceComplete",
        /// Do the steps again.
        Restart = "restart",
    }
}

/// An operator's command to a plan, a phase or a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanCommand {
    /// The command.
    pub verb: PlanVerb,
    /// The part of the plan.
    pub part: PlanPart,
    /// The operator.
    pub by: String,
}

impl fmt::Display for PlanCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verb.as_str(), self.part)
    }
}

/// Why a plan command changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanRefusal {
    /// The plan has no such phase now.
    #[error("Phase {0} not found")]
    UnknownPhase(PhaseName),
    /// The phase has no such step.
    #[error("Step {0} not found")]
    UnknownStep(String),
    /// There are no certificates to renew.
    #[error("The members do not all use TLS. Set etcd.tls_enabled first.")]
    NoTls,
    /// Members that were left out could not call the others.
    #[error("No member can be left out of this plan. Repair or replace the pod.")]
    NeedsAll,
    /// Only a restore command names a backup.
    #[error("Name the backup, as in `restore latest`")]
    NeedsBackup,
    /// The plan is already in the state that the command asks for.
    #[error("Command has already been reported or completed")]
    NothingToDo,
}
