//! The commands that operators give to plans.

pub(crate) mod client_impact;
pub(crate) mod finished;
pub mod operations;
pub mod plan_commands;
pub mod validation;
