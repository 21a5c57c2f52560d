//! What operators see: plans, and why pods wait.

pub(crate) mod explain;
pub mod notes;
pub mod plans;
mod risks;
