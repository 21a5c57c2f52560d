//! One turn after the other: events come in, the planner decides, the record is stored,
//! effects go out.

pub mod effects;
pub mod event_loop;
pub mod failpoint;

pub use crate::state::{clock, commands, published};
