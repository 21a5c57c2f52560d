//! What every layer shares: the clock, the command queue and the published state.

pub mod clock;
pub mod commands;
pub(crate) mod freshness;
pub(crate) mod observer;
pub mod published;
pub(crate) mod task;
