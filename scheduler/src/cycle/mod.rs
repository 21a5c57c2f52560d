//! One turn after the other: events come in, the planner decides, the state is stored,
//! effects go out.

pub(crate) mod effects;
pub(crate) mod event_loop;
pub(crate) mod failpoint;
