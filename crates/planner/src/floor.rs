//! Stopping members, and the order and pauses that keep pods waiting.

pub(crate) mod draining;
pub(crate) mod plan_order;
pub(crate) mod stopping;
