//! What every layer shares: the clock, the queues of commands and facts, and the published state.

pub(crate) mod clock;
pub(crate) mod commands;
pub(crate) mod facts;
pub(crate) mod freshness;
pub(crate) mod published;
pub(crate) mod task;
