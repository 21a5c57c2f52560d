//! Stopping members, and the order and pauses that keep pods waiting.

pub(crate) mod draining;
pub(crate) mod guard;
pub(crate) mod plan_order;
pub(crate) mod priority;
pub(crate) mod relaunch;
pub(crate) mod stopping;
