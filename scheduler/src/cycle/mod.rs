//! The scheduler's main cycle: events update the model, the planner decides, the state is
//! persisted, and then the effects are issued.

pub(crate) mod effects;
pub(crate) mod event_loop;
pub(crate) mod failpoint;
