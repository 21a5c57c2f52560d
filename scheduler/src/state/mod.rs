//! What every layer shares: the clock, the command queue and the published state.

pub(crate) mod clock;
pub(crate) mod commands;
pub(crate) mod freshness;
pub(crate) mod observer;
pub(crate) mod published;
pub(crate) mod task;
